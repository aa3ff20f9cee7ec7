"""TxnOffsetCommit, and OffsetFetch while offsets are pending."""

from brokers import UNKNOWN_ID, Broker

from .commits import _commit, _fetch
from .groups import _leave, _stable
from .producer import FOREIGN, PROTOCOLS, Producer
from .setup import coordinators, create

INVALID_COMMIT_OFFSET_SIZE = 28


def _topic(broker: Broker, name: str) -> dict:
    coordinators(broker)
    return {"name": name, "topic_id": create(broker, name, 2)}


def _fetched(broker: Broker, group: str, topic: dict, label: str, versions=(7,)) -> None:
    for stable in (False, True):
        said = f"{label}, stable {stable}"
        body = lambda v: _fetch(v, group, topic["topic_id"], 0, 1, topic=topic["name"], require_stable=stable)  # noqa: E731
        broker.each("OffsetFetch", body, said, versions)
        broker.ask("OffsetFetch", 7, {"group_id": group, "topics": None, "require_stable": stable}, f"all: {said}")


def offsets_in_each_version(broker: Broker) -> None:
    """Up to version 4 the group's coordinator verifies, from 5 on it adds."""
    topic = _topic(broker, "pending")
    for version in broker.versions("TxnOffsetCommit"):
        group = f"pending-{version}"
        producer = Producer(broker, group, 1 if version < 5 else 2).init().init()
        producer.commit_offset(group, topic, 1, "not added", version)
        producer.add_offsets(group)
        for label, more in {
            "an old epoch": {"producer_epoch": 0},
            "a foreign producer": {"producer_id": FOREIGN},
            "an unknown id": {"transactional_id": "never seen"},
        }.items():
            producer.commit_offset(group, topic, 2, label, version, **more)
        producer.commit_offset(group, {"name": "nowhere", "topic_id": UNKNOWN_ID}, 3, "an unknown topic", version)
        rows = [(0, "x" * 4097), (2, ""), (1, None)]
        rows = [{"partition_index": index, "committed_offset": 4, "committed_metadata": text} for index, text in rows]
        producer.commit_offset(group, topic, 4, "odd partitions", version, topics=[topic | {"partitions": rows}])
        producer.commit_offset(group, topic, 5, "right", version)
        producer.describe(f"with offsets of v{version}")
        _fetched(broker, group, topic, f"pending of v{version}")
        producer.end(True)
        _fetched(broker, group, topic, f"committed of v{version}")


def _pending(protocol: int):
    def scenario(broker: Broker) -> None:
        group = f"decided-{protocol}"
        topic = _topic(broker, group)
        one, other = (Producer(broker, f"{group} {name}", protocol).init() for name in ("one", "other"))

        def pend(producer: Producer, offset: int) -> None:
            if protocol == 1:
                producer.add_offsets(group)
            producer.commit_offset(group, topic, offset)

        def plain(offset: int) -> None:
            broker.ask("OffsetCommit", 9, _commit(9, group, "", (0, offset, "plain"), topic=group), "beside a transaction")

        plain(1)
        pend(one, 2)
        _fetched(broker, group, topic, "pending", None)
        one.end(False)
        _fetched(broker, group, topic, "aborted")
        pend(one, 3)
        plain(4)
        one.end(True)
        _fetched(broker, group, topic, "overtaken by a plain commit")
        pend(one, 5)
        pend(other, 6)
        other.end(True)
        _fetched(broker, group, topic, "one of two committed")
        one.end(True)
        _fetched(broker, group, topic, "the earlier one committed last")
        pend(one, 7)
        deleted = {"group_id": group, "topics": [{"name": group, "partitions": [{"partition_index": 0}]}]}
        broker.ask("OffsetDelete", 0, deleted, "while pending")
        _fetched(broker, group, topic, "deleted while pending")
        one.end(True)
        _fetched(broker, group, topic, "deleted, then committed")
        pend(one, 8)
        broker.ask("DeleteGroups", 2, {"groups_names": [group]}, "while pending")
        one.end(True)
        _fetched(broker, group, topic, "the group deleted, then committed")

    return scenario


MADE = {f"pending, protocol {protocol}": _pending(protocol) for protocol in PROTOCOLS}


def offsets_of_members(broker: Broker) -> None:
    topic = _topic(broker, "of-members")
    group = "transacting"
    member = _stable(broker, group, "static")
    producer = Producer(broker, group).init()
    for name in (group, "no-such-group", ""):
        producer.add_offsets(name, f"of group {name!r}")

    def ask(label: str, who: str = member, generation: int = 1, instance: str | None = None, to: str = group) -> None:
        fields = {"member_id": who, "generation_id_or_member_epoch": generation, "group_instance_id": instance}
        for version in broker.versions("TxnOffsetCommit")[2:]:
            producer.commit_offset(to, topic, 1, label, version, **fields)

    ask("a generation of no group", to="no-such-group")
    ask("a group without a name", "", -1, to="")
    ask("right")
    ask("right, with its instance", instance="static")
    for generation in (0, 2, -1):
        ask(f"generation {generation}", generation=generation)
    ask("a stranger", "nobody")
    ask("a stranger with the instance", "nobody", instance="static")
    ask("an unknown instance", instance="another")
    ask("no member", "")
    ask("neither member nor generation", "", -1)
    broker.ask("LeaveGroup", 5, _leave(group, (member, "static")), "leaves")
    ask("has left")
    producer.end(True)
    _fetched(broker, group, topic, "committed")


def commits_too_large_for_a_batch(broker: Broker) -> None:
    topic = _topic(broker, "oversized")
    group = topic["name"]
    producer = Producer(broker, group).init()
    producer.commit_offset(group, topic, 1)

    offset = {"partition_index": 0, "committed_offset": 2, "committed_metadata": "m" * 4000}
    body = {"group_id": group, "generation_id_or_member_epoch": -1, "topics": [topic | {"partitions": [offset] * 300}]}
    for api, fields in (("OffsetCommit", {}), ("TxnOffsetCommit", producer.identity)):
        (answered,) = broker.ask(api, None, body | fields, "too large for a batch")["topics"]
        assert broker.is_apache or {it["error_code"] for it in answered["partitions"]} == {INVALID_COMMIT_OFFSET_SIZE}
    producer.end(True)
    _fetched(broker, group, topic, "only the small commit")
