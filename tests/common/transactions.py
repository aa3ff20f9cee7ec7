"""Transactions as librdkafka's clients write and read them.

As a program, `BOOTSTRAP ID TOPIC` leaves a transaction with one record open in partition 0. With `late` the record comes after the transaction's end.
"""

import os
import sys
import time

import batches
import wire
from confluent_kafka import OFFSET_BEGINNING, Consumer, IsolationLevel, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec
from wait import until

CLIENT_TIMEOUT = 60


def producer(bootstrap: str, id: str, timeout_ms: int = 600_000, settings: dict | None = None) -> Producer:
    made = Producer(
        {"bootstrap.servers": bootstrap, "transactional.id": id, "transaction.timeout.ms": timeout_ms, "log_level": 0}
        | (settings or {})
    )
    made.init_transactions(CLIENT_TIMEOUT)
    return made


def begin(writer: Producer, topic: str, *values: str) -> None:
    """A transaction whose records are in partition 0."""
    writer.begin_transaction()
    # Else librdkafka looks for the topic at its next tick, a second later.
    writer.list_topics(topic, CLIENT_TIMEOUT)
    for value in values:
        writer.produce(topic, value, partition=0)
    assert writer.flush(CLIENT_TIMEOUT) == 0


def read(bootstrap: str, topic: str, partitions: int = 1, isolation: str = "read_committed") -> list[str]:
    """All that such a consumer gets now."""
    settings = {"isolation.level": isolation, "enable.partition.eof": True, "fetch.wait.max.ms": 10, "log_level": 0}
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "nobody", "enable.auto.commit": False} | settings)
    consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(partitions)])
    values, ended = [], set()
    while len(ended) < partitions:
        record = consumer.poll(CLIENT_TIMEOUT)
        assert record is not None, f"{topic} has no end"
        if record.error():
            assert record.error().code() == KafkaError._PARTITION_EOF, record.error()
            ended.add(record.partition())
        else:
            values.append(record.value().decode())
    consumer.close()
    return values


def end_offsets(bootstrap: str, topic: str, partitions: int, isolation: str) -> list[int]:
    """The last stable offsets, or the high watermarks."""
    admin = AdminClient({"bootstrap.servers": bootstrap, "log_level": 0})
    asked = {TopicPartition(topic, partition): OffsetSpec.latest() for partition in range(partitions)}
    found = admin.list_offsets(asked, isolation_level=IsolationLevel[isolation.upper()], request_timeout=CLIENT_TIMEOUT)
    return [found[partition].result().offset for partition in asked]


def until_none_is_open(bootstrap: str, topic: str, partitions: int = 1, seconds: float = CLIENT_TIMEOUT) -> None:
    """A commit or abort is acknowledged before its markers are written."""

    def none_is_open() -> bool:
        stable = end_offsets(bootstrap, topic, partitions, "read_committed")
        return stable == end_offsets(bootstrap, topic, partitions, "read_uncommitted")

    until(f"no transaction in {topic} is open", none_is_open, seconds)


def _write_late(bootstrap: str, topic: str) -> None:
    """Once more as the last producer of partition 0, which the broker at `bootstrap` leads."""
    host, port = bootstrap.split(":")
    answer = wire.ask((host, int(port)), "DescribeProducers", 0, {"topics": [{"name": topic, "partition_indexes": [0]}]})
    last = max(answer["topics"][0]["partitions"][0]["active_producers"], key=lambda it: it["last_timestamp"])
    sender = (last["producer_id"], last["producer_epoch"], last["last_sequence"] + 1)
    data = batches.batch(b"late", attributes=batches.TRANSACTIONAL, producer=sender, timestamp=int(time.time() * 1000))
    topics = [{"name": topic, "partition_data": [{"index": 0, "records": data}]}]
    answer = wire.ask(
        (host, int(port)), "Produce", 11, {"transactional_id": "any", "acks": -1, "timeout_ms": 9000, "topic_data": topics}
    )
    assert answer["responses"][0]["partition_responses"][0]["error_code"] == 0, answer


if __name__ == "__main__":
    bootstrap, id, topic, *late = sys.argv[1:]
    writer = producer(bootstrap, id)
    begin(writer, topic, id)
    if late:
        writer.commit_transaction(CLIENT_TIMEOUT)
        until_none_is_open(bootstrap, topic)
        _write_late(bootstrap, topic)
    os._exit(0)
