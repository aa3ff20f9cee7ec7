"""A record's life in a share partition: acquired, acknowledged in every way, delivered again, archived."""

import time

import batches
from batches import batch
from brokers import Broker

from .any_group import emptied
from .producer import Producer
from .setup import coordinators, fill
from .share_consumer import (
    ACCEPT,
    GAP,
    RECORD_LIMIT,
    REJECT,
    RELEASE,
    RENEW,
    RENEWING,
    SHORT_MS,
    WHOLE_BATCHES,
    Consumer,
    ShareGroup,
    acquired,
)

INVALID_REQUEST = 42

# The same for both brokers.
NOW_MS = int(time.time() * 1000)
CONTROL = 0x20


def every_type_of_acknowledgement(broker: Broker) -> None:
    for version in broker.versions("ShareFetch"):
        group = ShareGroup(broker, f"acked-{version}").write(2, 2, 2, 2, 4).start_at(0)
        with group.consumer("a", version) as a, group.consumer("b", version) as b:
            a.fetch("all")
            b.fetch_nothing("all are held")
            a.acknowledge("by ranges", (0, 1, GAP), (2, 3, ACCEPT), (4, 5, RELEASE), (6, 7, REJECT))
            a.acknowledge("by offsets", (8, 11, RELEASE, ACCEPT, GAP, REJECT))
            b.fetch("what was released")
            group.write(1)
            b.fetch("acknowledges and fetches", (4, 5, ACCEPT), (8, 8, REJECT))
            a.fetch_nothing("nothing is left")


def acknowledgements_refused(broker: Broker) -> None:
    group = ShareGroup(broker, "acks-refused").write(4, 4, 4).start_at(2)
    for version in broker.versions("ShareFetch"):
        with group.consumer("a", version) as a:
            a.fetch_nothing("opens", topics=[])
            for acks in (
                [(3, 2, ACCEPT)], [(2, 3)], [(2, 4, ACCEPT, ACCEPT)], [(2, 2, ACCEPT, ACCEPT)], [(2, 2, 5)], [(2, 2, -1)],
                [(2, 2, RENEW)], [(4, 5, ACCEPT), (2, 3, ACCEPT)], [(2, 4, ACCEPT), (3, 5, ACCEPT)], [(-2, -2, ACCEPT)],
            ):  # fmt: skip
                a.acknowledge(f"{acks}", *acks)
                forgotten = [{"topic_id": group.topic_id, "partitions": [0]}]
                a.fetch(f"{acks}", *acks, forgotten_topics_data=forgotten, max_wait_ms=0)


def only_what_a_member_holds_is_acknowledged(broker: Broker) -> None:
    group = ShareGroup(broker, "acks-held").write(4, 4, 4, 4).start_at(2)
    with group.consumer("a") as a, group.consumer("b") as b:
        a.fetch("two batches", max_records=6)
        b.fetch("the third", max_records=4)
        for label, acks in {
            "below the start": [(0, 1, ACCEPT)],
            "of another": [(8, 11, ACCEPT)],
            "its own and of another": [(6, 9, ACCEPT)],
            "a right batch and a wrong one": [(4, 4, ACCEPT), (8, 8, ACCEPT)],
            "not given out": [(12, 13, ACCEPT)],
            "beyond the log": [(99, 99, ACCEPT)],
            "right": [(5, 5, ACCEPT)],
            "again": [(5, 5, ACCEPT)],
            "otherwise": [(5, 5, RELEASE)],
            "batches that touch": [(6, 6, ACCEPT), (6, 7, ACCEPT)],
            "across the start": [(0, 2, ACCEPT)],
        }.items():
            a.acknowledge(label, *acks)
        b.acknowledge("its own and more", (10, 13, ACCEPT))
        a.acknowledge("what was refused is still held", (4, 4, RELEASE))
        a.fetch("the rest")


def _modes(mode: int):
    def scenario(broker: Broker) -> None:
        group = ShareGroup(broker, f"mode-{mode}").write(5, 5, 5, 5, 5, 5).start_at(1)
        with group.consumer("a") as a, group.consumer("b") as b:
            for consumer, count in ((a, 1), (b, 3), (a, 7)):
                consumer.fetch(f"{count} records", max_records=count, batch_size=2, share_acquire_mode=mode)
            a.acknowledge("releases", (1, 1, RELEASE))
            b.fetch("one again and new ones", max_records=3, share_acquire_mode=mode)
            b.fetch("the rest, in the other mode", share_acquire_mode=1 - mode)

    return scenario


MADE = {"whole batches": _modes(WHOLE_BATCHES), "a limit of records": _modes(RECORD_LIMIT)}


def odd_limits_of_a_fetch(broker: Broker) -> None:
    group = ShareGroup(broker, "odd-limits").write(1, 3, 3).start_at(0)
    for index, odd in enumerate((
        {"max_bytes": 1}, {"max_bytes": 100}, {"max_bytes": 0}, {"max_bytes": -1}, {"min_bytes": 0}, {"min_bytes": -1},
        {"min_bytes": 1 << 20}, {"max_records": 0}, {"max_records": -1}, {"batch_size": 0}, {"batch_size": -1},
        {"share_acquire_mode": 2}, {"share_acquire_mode": -1}, {"max_wait_ms": -1},
    )):  # fmt: skip
        # A group of its own for each, whose partition is loaded by the first fetch.
        name = f"{group.name}-{index}"
        start = [{"topic_name": group.name, "partitions": [{"partition_index": 0, "start_offset": 0}]}]
        broker.ask("AlterShareGroupOffsets", None, {"group_id": name, "topics": start}, "set up")
        with Consumer(group, "a", None, broker.connection(), name) as consumer:
            consumer.fetch("loads", max_records=1)
            may_wait = odd.keys() & {"max_bytes", "min_bytes", "max_records"}
            answer = consumer.fetch(f"with {odd}", **({"max_wait_ms": 200} if may_wait else {}), **odd)
            if "max_records" in odd and not broker.is_apache:
                assert answer["error_code"] == (INVALID_REQUEST if odd["max_records"] < 0 else 0)


def renewal(broker: Broker) -> None:
    group = ShareGroup(broker, "renewed").write(4).start_at(0)
    with group.consumer("a") as a, group.consumer("b") as b:
        a.fetch("all")
        group.write(1)
        a.acknowledge("renews", (0, 3, RENEW), is_renew_ack=True)
        a.acknowledge("renews some", (0, 2, RENEW, ACCEPT, RENEW), is_renew_ack=True)
        a.acknowledge("renews what is finished", (1, 1, RENEW), is_renew_ack=True)
        a.acknowledge("says so and does not", (2, 2, ACCEPT), is_renew_ack=True)
        a.fetch("renews and gets nothing", (0, 0, RENEW), **RENEWING)
        for field in ("max_bytes", "min_bytes", "max_records", "max_wait_ms"):
            a.fetch(f"renews with {field}", (0, 0, RENEW), **(RENEWING | {field: 1}))
        b.fetch("only the new one")
        b.acknowledge("renews for another", (0, 0, RENEW), is_renew_ack=True)
        group.configure("a longer lock", share_record_lock_duration_ms="40000")
        a.acknowledge("is told the new duration", (0, 0, RENEW), is_renew_ack=True)
        group.configure("no renewal", share_renew_acknowledge_enable="false")
        a.acknowledge("may not renew", (0, 0, RENEW), is_renew_ack=True)
        a.fetch("may not renew", (0, 0, RENEW), **RENEWING)
        a.acknowledge("still holds them", (0, 0, ACCEPT), (3, 3, ACCEPT))


def the_delivery_limit(broker: Broker) -> None:
    """Near the limit fewer records are given at a time."""
    for limit, size in ((2, 3), (5, 8)):
        group = ShareGroup(broker, f"limit-{limit}").write(size).start_at(0)
        group.configure("the limit", share_delivery_count_limit=str(limit))
        with group.consumer() as consumer:
            left = set(range(size))
            while left:
                counts = acquired(consumer.fetch(f"with {sorted(left)} left"))
                consumer.acknowledge("releases", *((offset, offset, RELEASE) for offset in counts))
                left -= {offset for offset, count in counts.items() if count == limit}
            consumer.fetch_nothing("all are archived")


def a_lock_runs_out(broker: Broker) -> None:
    group = ShareGroup(broker, "lock-lost").write(2).start_at(0)
    group.configure("short locks", share_record_lock_duration_ms="1000")
    with group.consumer("a") as a, group.consumer("b") as b:
        a.fetch("and is silent")
        b.fetch("when the lock has run out")
        a.acknowledge("too late", (0, 1, ACCEPT))


def only_so_many_are_in_flight(broker: Broker) -> None:
    group = ShareGroup(broker, "in-flight").write(60, 60, 60, 60).start_at(0)
    group.configure("few locks", share_partition_max_record_locks="100")
    with group.consumer() as consumer:
        consumer.fetch("up to the limit")
        consumer.fetch_nothing("at the limit")
        consumer.fetch_nothing("the first is still held", (1, 119, ACCEPT))
        consumer.acknowledge("the first", (0, 0, ACCEPT))
        consumer.fetch("exactly up to the limit", share_acquire_mode=RECORD_LIMIT)


def the_start_of_the_log_moves(broker: Broker) -> None:
    group = ShareGroup(broker, "cut-short").write(2, 2, 2, 2).start_at(0)
    with group.consumer() as consumer:
        consumer.fetch("two batches", max_records=4)
        consumer.acknowledge("releases", (0, 1, RELEASE))
        topics = [{"name": group.name, "partitions": [{"partition_index": 0, "offset": 5}]}]
        broker.ask("DeleteRecords", None, {"topics": topics, "timeout_ms": 5000}, "up to 5")
        broker.note("what is left", delivered=_drained(consumer, 7))
        consumer.acknowledge("what it held below the start", (2, 3, ACCEPT))


@emptied
def where_a_new_group_begins(broker: Broker) -> None:
    for index, reset in enumerate((None, "latest", "earliest", "by_duration:PT5H", "by_duration:P9999D")):
        # One segment for old and recent records: a fetch need not read beyond a segment.
        group = ShareGroup(broker, f"reset-{index}", segment_ms=str(1 << 50)).write(2)
        fill(broker, group.name, batch(b"recent", timestamp=NOW_MS))
        group.configure(f"{reset}", share_auto_offset_reset=reset)
        group.assigned("a", group.join("a"))
        with group.consumer() as consumer:
            if reset in (None, "latest"):
                _until_loaded(consumer)
                group.write(1)
            consumer.fetch(f"by {reset}")


def _until_loaded(consumer: Consumer) -> None:
    """An acknowledgement below the start is passed over, as soon as the start is known."""

    def ready() -> bool:
        consumer.unnoted("ShareFetch", consumer.fetch_body(max_wait_ms=SHORT_MS))
        answer = consumer.unnoted("ShareAcknowledge", consumer.body(topics=consumer.topics((0, 0, ACCEPT))))
        return answer["responses"][0]["partitions"][0]["error_code"] == 0

    consumer.group.broker.until(ready, "the start of the share partition")


def _drained(consumer: Consumer, last: int) -> dict[str, int]:
    """Delivery counts of what an application would see, up to an offset: acquired records that are no markers."""
    seen: dict[int, int] = {}

    def ready() -> bool:
        answer = consumer.unnoted("ShareFetch", consumer.fetch_body(max_wait_ms=SHORT_MS))
        read = [
            one for topic in answer["responses"] for part in topic["partitions"] for one in batches.parse(part["records"] or b"")
        ]
        markers = {one["base_offset"] for one in read if one["attributes"] & CONTROL}
        seen.update({offset: count for offset, count in acquired(answer).items() if offset not in markers})
        return last in seen

    consumer.group.broker.until(ready, f"offset {last}")
    return {str(offset): count for offset, count in seen.items()}


def isolation(broker: Broker) -> None:
    coordinators(broker)
    for level, last_while_open in (("read_uncommitted", 6), ("read_committed", 4)):
        group = ShareGroup(broker, f"isolated-{level}").start_at(0)
        group.configure(level, share_isolation_level=level)
        producer = Producer(broker, group.name).init()
        for commit in (True, False):
            producer.write(group.name)
            producer.end(commit)
        group.write(1)
        producer.write(group.name)
        group.write(1)
        with group.consumer() as consumer:
            broker.note(f"{level} while a transaction is open", delivered=_drained(consumer, last_while_open))
            consumer.fetch_nothing("no further")
            producer.end(False)
            group.write(1)
            broker.note(f"{level} after its abort", delivered=_drained(consumer, 8))
