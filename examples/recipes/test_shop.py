"""Tests a Kafka program through a failover."""

from confluent_kafka import Producer


class Shop:
    """The program under test."""

    def __init__(self, brokers):
        self.producer = Producer({"bootstrap.servers": brokers, "enable.idempotence": True})

    def order(self, item):
        self.producer.produce("orders", item)
        self.producer.flush()


def test_orders_survive_a_failover(tercet_cluster):
    shop = Shop(tercet_cluster.bootstrap_servers)
    shop.order("book")
    tercet_cluster.kill_leader()
    shop.order("lamp")
    assert [r.value for r in tercet_cluster.client().stream("orders").read()] == [b"book", b"lamp"]
