"""A plug-in of pytest, with the modules by which the suites would start Kafka itself."""

import sys
import types


def no_kafka(*_, **__):
    raise RuntimeError("this test starts a broker of its own")


def provide(name, **members):
    sys.modules[name] = types.ModuleType(name)
    vars(sys.modules[name]).update(members)


# kafka-python's source package lacks this file.
provide("test.service", ExternalService=lambda host, port: None, SpawnedService=no_kafka)
provide("trivup.clusters.KafkaCluster", KafkaCluster=no_kafka)
