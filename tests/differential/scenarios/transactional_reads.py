"""What consumers and administrators see of transactions."""

from time import sleep

from batches import TIMESTAMP
from brokers import Broker

from .producer import FOREIGN, PROTOCOLS, Producer, producers_of
from .setup import coordinators, create, fill

UNCOMMITTED, COMMITTED = 0, 1


def _fetch(topic: str, made: str, offset: int, isolation: int, **more) -> dict:
    partition = {"partition": 0, "fetch_offset": offset, "partition_max_bytes": 1 << 20}
    topics = [{"topic": topic, "topic_id": made, "partitions": [partition]}]
    return {"replica_id": -1, "max_bytes": 1 << 20, "session_epoch": -1, "isolation_level": isolation, "topics": topics} | more


def _look(broker: Broker, topic: str, made: str, label: str, offsets=(0,), versions=(12,)) -> None:
    for isolation in (UNCOMMITTED, COMMITTED):
        for offset in offsets:
            broker.each(
                "Fetch", _fetch(topic, made, offset, isolation), f"{label}, from {offset}, isolation {isolation}", versions
            )
        for time in (-1, -2, TIMESTAMP):
            topics = [{"name": topic, "partitions": [{"partition_index": 0, "timestamp": time}]}]
            body = {"replica_id": -1, "isolation_level": isolation, "topics": topics}
            broker.each("ListOffsets", body, f"{label}, at {time}, isolation {isolation}", versions and (7,))


def interleaved(broker: Broker) -> None:
    coordinators(broker)
    topic = "interleaved"
    made = create(broker, topic)
    long, short, kept = (
        Producer(broker, f"{topic} {name}", protocol).init() for name, protocol in (("a", 1), ("b", 2), ("c", 2))
    )
    long.write(topic)
    _look(broker, topic, made, "open from the start")
    short.write(topic)
    kept.write(topic)
    fill(broker, topic)
    short.end(False)
    _look(broker, topic, made, "aborted behind an open one")
    short.write(topic)
    long.end(False)
    _look(broker, topic, made, "the first one aborted")
    kept.end(True)
    short.end(False)
    kept.write(topic)
    _look(broker, topic, made, "one open at the end", range(14))
    _look(broker, topic, made, "in each version", versions=None)
    producers_of(broker, topic, "afterwards")


def a_fetch_waits_for_the_end(broker: Broker) -> None:
    coordinators(broker)
    for protocol in PROTOCOLS:
        topic = f"awaited-{protocol}"
        made = create(broker, topic)
        producer = Producer(broker, topic, protocol).init()
        producer.write(topic)
        broker.ask("Fetch", 12, _fetch(topic, made, 0, COMMITTED, min_bytes=1, max_wait_ms=100), "in vain")
        with broker.connection() as waiting:
            sent = waiting.send("Fetch", 12, _fetch(topic, made, 0, COMMITTED, min_bytes=1, max_wait_ms=60_000))
            producer.write(topic)
            producer.end(False)
            waiting.receive(sent, "woken by the marker")


def records_deleted_under_an_open_one(broker: Broker) -> None:
    coordinators(broker)
    topic = "beheaded"
    made = create(broker, topic)
    producer = Producer(broker, topic).init()
    for _ in range(3):
        producer.write(topic)
    body = {"topics": [{"name": topic, "partitions": [{"partition_index": 0, "offset": 2}]}], "timeout_ms": 5000}
    broker.ask("DeleteRecords", None, body, "into the transaction")
    _look(broker, topic, made, "open", (2,))
    producers_of(broker, topic, "open")
    producer.end(False)
    _look(broker, topic, made, "aborted", (2,))


def listed_and_described(broker: Broker) -> None:
    coordinators(broker)
    create(broker, "transacted", 3)
    producers = [Producer(broker, f"listed-{name}").init() for name in ("empty", "open", "committed", "aborted")]
    for producer in producers[1:]:
        for partition in (2, 0):
            producer.write("transacted", partition=partition)
    producers[2].end(True)
    producers[3].end(False)
    sleep(0.5)  # a transaction gets older while its coordinator is idle
    ours = {"producer_id_filters": [it.id for it in producers]}
    filters = {
        "by producers": ours,
        "by a foreign producer": {"producer_id_filters": [FOREIGN]},
        **{f"by states {it}": ours | {"state_filters": it} for it in (["Ongoing", "Empty"], ["ongoing"], ["Dead", "", "CompleteAbort"])},
        **{f"longer than {it}": ours | {"duration_filter": it} for it in (-5, 400, 3_600_000, (1 << 63) - 1)},
        **{f"like {it!r}": ours | {"transactional_id_pattern": it} for it in ("listed-.*ted", "listed", "", "(", "(?i)LISTED-OPEN", r"(l)\1")},
    }  # fmt: skip
    for label, body in filters.items():
        broker.each("ListTransactions", body, label)
    broker.each("ListTransactions", {"transactional_id_pattern": "listed-.*"}, "by name alone", range(2, 99))
    names = [it.name for it in producers]
    for label, ids in {"all": names, "unknown": ["never seen", ""], "twice": names[:1] * 2, "none": []}.items():
        broker.each("DescribeTransactions", {"transactional_ids": ids}, label)
    broker.each(
        "FindCoordinator", {"key_type": 1, "key": names[0], "coordinator_keys": [*names, ""]}, "of transactions", range(1, 99)
    )
    broker.ask("Metadata", 12, {"topics": [{"name": "__transaction_state"}]}, "the coordinators' topic")
    keys = ["cleanup.policy", "compression.type", "min.insync.replicas", "segment.bytes", "unclean.leader.election.enable"]
    resource = {"resource_type": 2, "resource_name": "__transaction_state", "configuration_keys": keys}
    broker.ask("DescribeConfigs", 4, {"resources": [resource]}, "the coordinators' topic")
