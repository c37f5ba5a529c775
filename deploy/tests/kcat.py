"""A real client of Kafka on a machine, with TLS and a token."""

from support import attempt, output_of, until


class Kcat:
    """`brokers` are the addresses at which the client begins."""

    def __init__(self, test, machine, *brokers):
        test.need("kcat")
        self.machine, self.brokers = machine, ",".join(brokers)
        (machine.root / "ca.pem").write_text(test.shell("tercet ca --config tercet.toml"))
        properties = test.token("--format=librdkafka")
        (machine.root / "kcat.properties").write_text(f"{properties}\n")
        self.settings = ["-F/kcat.properties", "-Xssl.endpoint.identification.algorithm=https"]

    def attempt(self, *arguments, **options):
        command = ["kcat", *self.settings, "-b", self.brokers, *arguments]
        return attempt(*self.machine.contain(command), **options)

    def await_brokers(self, addresses):
        """Waits until the client is given these addresses."""

        def are_given():
            said = self.attempt("-L").stdout
            return all(f" at {address}" in said for address in addresses)

        until(f"{self.machine.name} is given {addresses}", are_given)

    def produce(self, value):
        output_of(self.attempt("-P", "-torders", input=f"{value}\n"))

    def consume(self, count):
        """Returns the next values of the topic, as a member of a group that all clients share."""
        member = ["-Xauto.offset.reset=earliest", f"-c{count}", "-G", "billing", "orders"]
        return output_of(self.attempt(*member)).splitlines()


def exchange(test, inside, outside, leaders):
    """Lets each client read what the other wrote, while each node leads in turn."""
    for leader in leaders:
        until(f"n{leader} leads", lambda it=leader: test.attempt("transfer", it).returncode == 0)
        for producer, consumer in ((inside, outside), (outside, inside)):
            value = f"{producer.machine.name} to n{leader}"
            producer.produce(value)
            test.assertEqual(consumer.consume(1), [value])
