"""What a share group gives up on goes to its dead letter topic (KIP-1191)."""

from batches import batch, record, sized, varint
from brokers import Broker
from kafka.record import MemoryRecords

from .setup import create, fill
from .share_consumer import ACCEPT, CLOSE, GAP, REJECT, RELEASE, ShareGroup

OFFSET, MESSAGE = "__dlq.errors.offset", "__dlq.errors.message"
HEADER = varint(1) + sized(b"origin") + sized(b"test")


def dead_letters_of(group: ShareGroup, partitions: int = 1, **configs: str) -> str:
    """Gives the group a topic for them; its name."""
    topic = f"dlq.{group.name}"
    create(group.broker, topic, partitions, errors_deadletterqueue_group_enable="true")
    group.configure("dead letters", errors_deadletterqueue_topic_name=topic, **configs)
    return topic


def letters(broker: Broker, topic: str, partition: int = 0) -> list[dict]:
    """By the offset that they come from. The reason is a text for people."""
    wanted = [{"topic": topic, "partitions": [{"partition": partition, "partition_max_bytes": 1 << 20}]}]
    answer = broker.main.exchange("Fetch", 12, {"topics": wanted, "max_bytes": 1 << 20, "replica_id": -1, "session_epoch": -1})
    found, records = [], MemoryRecords(answer["responses"][0]["partitions"][0]["records"] or b"")
    while records.has_next():
        for one in records.next_batch():
            headers = {name: bool(value) if name == MESSAGE else value.decode() for name, value in one.headers}
            found.append({"record_key": one.key, "value": one.value, "time": one.timestamp, "headers": headers})
    return sorted(found, key=lambda letter: int(letter["headers"][OFFSET]))


def arrived(broker: Broker, topic: str, count: int, partition: int = 0) -> None:
    broker.until(lambda: len(letters(broker, topic, partition)) >= count, f"{count} dead letters")
    broker.note(f"{count} in {topic}", letters=letters(broker, topic, partition))


def rejected_records(broker: Broker) -> None:
    for copied in ("false", "true"):
        group = ShareGroup(broker, f"rejected-{copied}").start_at(0)
        topic = dead_letters_of(group, errors_deadletterqueue_copy_record_enable=copied)
        records = record(b"v", b"k", headers=HEADER) + record(None, b"k", delta=1) + record(b"no key", delta=2)
        fill(broker, group.name, batch(records=records, count=3))
        group.write(4)
        with group.consumer() as consumer:
            consumer.fetch("all")
            consumer.acknowledge("a batch", (0, 2, REJECT))
            arrived(broker, topic, 3)
            consumer.acknowledge("one among others", (3, 6, ACCEPT, GAP, RELEASE, REJECT))
            arrived(broker, topic, 4)
            consumer.fetch("only the released one")


def records_at_the_delivery_limit(broker: Broker) -> None:
    group = ShareGroup(broker, "given-up").start_at(0)
    topic = dead_letters_of(group, share_delivery_count_limit="2", errors_deadletterqueue_copy_record_enable="true")
    for offset, end in enumerate(("released", "left behind", "timed out")):
        group.write(1)
        with group.consumer(end) as consumer:
            consumer.fetch("once")
            consumer.acknowledge("releases", (offset, offset, RELEASE))
            if end == "timed out":
                group.configure("short locks", share_record_lock_duration_ms="1000")
            consumer.fetch("twice")
            if end == "released":
                consumer.acknowledge("releases", (offset, offset, RELEASE))
            if end == "left behind":
                consumer.acknowledge("closes", topics=[], share_session_epoch=CLOSE)
            arrived(broker, topic, offset + 1)


def the_partition_follows_from_that_of_the_record(broker: Broker) -> None:
    group = ShareGroup(broker, "letters-spread", 4).write(1, partition=3).start_at(0, 0, 0, 0)
    topic = dead_letters_of(group, 2)
    with group.consumer() as consumer:
        consumer.fetch("of 3", topics=consumer.topics(partitions=(3,)))
        consumer.acknowledge("rejects", topics=consumer.topics((0, 0, REJECT), partitions=(3,)))
        arrived(broker, topic, 1, 1)


def topics_that_take_no_letters(broker: Broker) -> None:
    """The record is given up all the same: it does not hold back the others."""
    group = ShareGroup(broker, "letters-lost").start_at(0)
    create(broker, "dlq.not-enabled")
    create(broker, "without-the-prefix", errors_deadletterqueue_group_enable="true")
    topics = ("dlq.not-enabled", "without-the-prefix", "dlq.not-there")
    with group.consumer() as consumer:
        for index, topic in enumerate(topics):
            group.configure(topic, errors_deadletterqueue_topic_name=topic, share_partition_max_record_locks="100")
            group.write(100)
            consumer.awaits(f"as many as may be in flight, for {topic}")
            consumer.acknowledge("rejects", (index * 100, index * 100 + 99, REJECT))
        group.write(1)
        consumer.awaits("goes on")
    broker.note("nothing was written", letters=[letters(broker, topic) for topic in topics[:2]])
    broker.ask("Metadata", None, {"topics": [{"name": topics[2]}]}, "nothing was made")
