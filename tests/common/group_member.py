"""group_member.py LIBRARY BOOTSTRAP NAME: prints the values of the topic NAME as a member of the group NAME, with auto commit."""

import asyncio
import sys

from aiokafka import AIOKafkaConsumer
from confluent_kafka import Consumer
from kafka import KafkaConsumer


async def with_aiokafka(bootstrap: str, name: str) -> None:
    async with AIOKafkaConsumer(name, bootstrap_servers=bootstrap, group_id=name, auto_offset_reset="earliest") as consumer:
        async for record in consumer:
            print(record.value.decode(), flush=True)


def with_kafka_python(bootstrap: str, name: str) -> None:
    for record in KafkaConsumer(name, bootstrap_servers=bootstrap, group_id=name, auto_offset_reset="earliest"):
        print(record.value.decode(), flush=True)


def with_confluent_kafka(bootstrap: str, name: str) -> None:
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe([name])
    while True:
        record = consumer.poll(1)
        if record is not None and not record.error():
            print(record.value().decode(), flush=True)


if __name__ == "__main__":
    library, *arguments = sys.argv[1:]
    if library == "aiokafka":
        asyncio.run(with_aiokafka(*arguments))
    else:
        {"kafka-python": with_kafka_python, "confluent-kafka": with_confluent_kafka}[library](*arguments)
