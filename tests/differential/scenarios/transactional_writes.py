"""What a partition takes of a transaction: batches that its coordinator vouches for, and markers."""

from batches import TRANSACTIONAL
from brokers import Broker

from .producer import FOREIGN, PROTOCOLS, Producer, producers_of
from .setup import batch, coordinators, create, gone, holds, produce_body


def a_partition_that_was_not_added(broker: Broker) -> None:
    """Up to version 11 the leader verifies, from 12 on it adds."""
    coordinators(broker)
    made = create(broker, "not-added", 2)
    for version in broker.versions("Produce"):
        producer = Producer(broker, f"not added in {version}").init().init()
        for label, more in {
            "an old epoch": {"producer_epoch": 0},
            "an epoch ahead": {"producer_epoch": 2},
            "a foreign producer": {"producer_id": FOREIGN + version},
            "an unknown id": {"transactional_id": "never seen"},
            "an empty id": {"transactional_id": ""},
            "no id": {"transactional_id": None},
            "without a transaction": {},
        }.items():
            producer.produce("not-added", label, version, topic_id=made, **more)
        producer.add({"not-added": [0]})
        producer.produce("not-added", "added", version, topic_id=made)
        producer.produce("not-added", "another was added", version, 1, topic_id=made)
        producer.describe(f"after v{version}")
    producers_of(broker, "not-added", "afterwards")
    holds(broker, "not-added")


def _sequences(protocol: int):
    def scenario(broker: Broker) -> None:
        coordinators(broker)
        topic = f"sequences-{protocol}"
        create(broker, topic, 2)
        producer = Producer(broker, topic, protocol).init()
        if protocol == 1:
            producer.add({topic: [0, 1]})
        producer.produce(topic, "begins at 5", partition=1, sequence=5)
        for label, sequence in (("first", 0), ("again", 0), ("a gap", 2), ("second", 1)):
            producer.produce(topic, label, sequence=sequence)
        plain = batch(b"x", producer=(producer.id, producer.epoch, 2))
        broker.ask("Produce", 10 + protocol, produce_body(topic, plain), "outside of its open transaction")
        before = producer.identity
        producer.end(True)
        producer.produce(topic, "late", **before, sequence=2)
        producer.describe("after a late one")
        if protocol == 1:
            producer.add({topic: [0]})
        for sequence in (7, 2, 0):
            producer.produce(topic, f"the next one begins at {sequence}", sequence=sequence)
        producer.end(False)
        # Last, because Apache Kafka would expect the next transaction to begin with this sequence (decision 14).
        producer.produce(topic, "late and again", **before, sequence=1)
        producers_of(broker, topic, "afterwards")
        holds(broker, topic)

    return scenario


def _fenced(protocol: int, by_time: bool):
    """A client that sleeps, or is replaced, and writes on."""

    def scenario(broker: Broker) -> None:
        coordinators(broker)
        topic = f"fenced-{protocol}-{by_time}"
        named = {"name": topic, "topic_id": create(broker, topic, 2)}
        producer = Producer(broker, topic, protocol).init(transaction_timeout_ms=1500 if by_time else 900_000)
        producer.write(topic)
        if not by_time:
            Producer(broker, topic, protocol).init("the successor").init("the successor again")
        broker.until(lambda: producer.state() in ("CompleteAbort", "Empty"), "the abort")
        producer.describe("aborted")
        producer.write(topic, "writes on")
        producer.write(topic, "writes elsewhere", 1)
        producer.add_offsets(topic, "adds offsets")
        producer.commit_offset(topic, named, 1, "commits an offset")
        producer.end(True, "commits")
        producers_of(broker, topic, "afterwards")
        holds(broker, topic)
        before = producer.identity
        producer.end(False, "aborts")
        producer.init("begins anew", **before).describe("begun anew")

    return scenario


MADE = {f"sequences, protocol {protocol}": _sequences(protocol) for protocol in PROTOCOLS}
MADE |= {f"replaced, protocol {protocol}": _fenced(protocol, False) for protocol in PROTOCOLS}
MADE |= {f"timed out, protocol {protocol}": _fenced(protocol, True) for protocol in PROTOCOLS}


def several_partitions_at_once(broker: Broker) -> None:
    coordinators(broker)
    create(broker, "at-once", 3)
    for protocol in PROTOCOLS:
        one, other = (Producer(broker, f"{name} at once, {protocol}", protocol).init() for name in ("one", "another"))
        one.add({"at-once": [0]})
        for label, senders in (("one producer", {0: one, 1: one, 9: one}), ("two producers", {2: one, 1: other})):
            body = produce_body("at-once", None) | {"transactional_id": one.name}
            body["topic_data"][0]["partition_data"] = [
                {"index": index, "records": batch(b"x", attributes=TRANSACTIONAL, producer=(it.id, it.epoch, 0))}
                for index, it in senders.items()
            ]
            broker.ask("Produce", 10 + protocol, body, label)
            one.describe(f"after {label}")


def batches_behind_the_first_keep_their_order(broker: Broker) -> None:
    """The first one waits for the coordinator, and the others are under way already."""
    coordinators(broker)
    create(broker, "pipelined")
    for protocol in PROTOCOLS:
        producer = Producer(broker, f"pipelined {protocol}", protocol).init()
        if protocol == 1:
            producer.add({"pipelined": [0]})
        batches = [batch(b"x", attributes=TRANSACTIONAL, producer=(producer.id, producer.epoch, at)) for at in range(5)]
        bodies = [produce_body("pipelined", data) | {"transactional_id": producer.name} for data in batches]
        for at, sent in enumerate([broker.main.send("Produce", 10 + protocol, body) for body in bodies]):
            broker.main.receive(sent, f"batch {at}")
        producer.end(True)
    holds(broker, "pipelined")


def a_topic_that_is_deleted_meanwhile(broker: Broker) -> None:
    coordinators(broker)
    create(broker, "stays")
    for protocol in PROTOCOLS:
        topic = f"goes-{protocol}"
        create(broker, topic)
        producer = Producer(broker, topic, protocol).init()
        producer.write(topic)
        producer.write("stays")
        broker.ask("DeleteTopics", 5, {"topic_names": [topic], "timeout_ms": 5000}, "set up")
        gone(broker, topic)
        producer.write(topic, "into a deleted topic")
        producer.end(True, "with a deleted topic")
        producer.describe("ended")
    holds(broker, "stays")


def markers(broker: Broker) -> None:
    """Each kind of marker for a transaction of its own, which is open with epoch 1 and has seen coordinator 5."""
    coordinators(broker)
    kinds = {
        "abort": {},
        "commit": {"transaction_result": True},
        "an old epoch": {"producer_epoch": 0},
        "the next epoch": {"producer_epoch": 2},
        "a former coordinator": {"coordinator_epoch": 4},
        "a later coordinator": {"coordinator_epoch": 6},
        "a foreign producer": {"producer_id": FOREIGN},
    }
    for version, protocol in ((1, 0), (2, 1), (2, 2)):
        topic = f"marked-{version}-{protocol}"
        create(broker, topic)
        for kind, more in kinds.items():
            producer = Producer(broker, f"{topic}: {kind}", 1).init().init()
            producer.mark(topic, "without a transaction", version, coordinator_epoch=5)
            producer.write(topic)
            for label in (f"{kind}, protocol {protocol}", f"{kind}, protocol {protocol}, again"):
                producer.mark(topic, label, version, **{"coordinator_epoch": 5, "transaction_version": protocol} | more)
        producers_of(broker, topic, f"after markers of protocol {protocol}")
        holds(broker, topic)
        topics = [{"name": topic, "partition_indexes": [0, 1]}, {"name": "nowhere", "partition_indexes": [0]}]
        several = [{"producer_id": FOREIGN + more, "topics": topics} for more in (1, 2)]
        broker.ask("WriteTxnMarkers", version, {"markers": several}, "several, and unknown partitions")
