"""The module as it starts by default, with a ZooKeeper, and with KRaft."""

import sys

from testcontainers.community.kafka import KafkaContainer

image, network = sys.argv[1:]
for container in (KafkaContainer(image), KafkaContainer(image).with_kraft()):
    with container.with_kwargs(network=network):
        print(container.get_bootstrap_server(), flush=True)
        input()
