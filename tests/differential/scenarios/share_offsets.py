"""Describe-, Alter- and DeleteShareGroupOffsets, and what DeleteGroups does to a share group's state."""

from brokers import Broker

from .any_group import emptied
from .setup import create
from .share_consumer import ACCEPT, REJECT, RELEASE, ShareGroup


def _delete(group: ShareGroup, label: str, *topics: str) -> None:
    body = {"group_id": group.name, "topics": [{"topic_name": name} for name in topics]}
    group.broker.each("DeleteShareGroupOffsets", body, f"{group.name}: {label}")


def _stored(group: ShareGroup, label: str) -> None:
    body = {"group_id": group.name, "topics": [{"topic_id": group.topic_id, "partitions": [{"partition": 0}]}]}
    group.broker.ask("ReadShareGroupStateSummary", None, body, f"{group.name}: {label}")


def described(broker: Broker) -> None:
    group = ShareGroup(broker, "offsets-told", 3).write(5)

    def ask(label: str, *topics: tuple[str, list[int]], groups: tuple[str, ...] = (group.name,)) -> None:
        rows = [{"topic_name": name, "partitions": partitions} for name, partitions in topics]
        broker.each("DescribeShareGroupOffsets", {"groups": [{"group_id": name, "topics": rows} for name in groups]}, label)

    group.offsets("of no group")
    ask("of no group", (group.name, [0]))
    group.start_at(2, 0)
    group.offsets("all")
    ask("with and without state", (group.name, [0, 1, 2]))
    ask("no such topic", (group.name, [0]), ("nowhere", [0, 1]))
    ask("no topics")
    ask("several groups", (group.name, [0]), groups=(group.name, "nothing"))


def altered(broker: Broker) -> None:
    group = ShareGroup(broker, "offsets-set", 2).write(5)
    for offsets in ((3,), (1, 0), (99, -1), (4, 0, 7)):
        group.start_at(*offsets, label=f"to {offsets}")
        group.offsets(f"at {offsets}")
        _stored(group, f"at {offsets}")
    group.look("made by an administrator")
    topics = [{"topic_name": name, "partitions": [{"partition_index": 0, "start_offset": 2}]} for name in (group.name, "nowhere")]
    broker.each("AlterShareGroupOffsets", {"group_id": group.name, "topics": topics}, "right and wrong")
    group.offsets("the right one is taken")


@emptied
def only_an_empty_group_is_changed(broker: Broker) -> None:
    group = ShareGroup(broker, "offsets-busy").write(3)
    group.assigned("a", group.join("a"))
    group.offsets("nobody has fetched")
    for label in ("with a member", "empty"):
        group.start_at(1, label=label)
        _stored(group, label)
        _delete(group, label, group.name)
        group.offsets(label)
        group.beat("a", -1)
    group.assigned("a", group.join("a"))
    _stored(group, "begun anew")


def deleted(broker: Broker) -> None:
    group = ShareGroup(broker, "offsets-gone")
    create(broker, "offsets-unread")
    broker.fence()
    _delete(group, "of no group", group.name)
    group.start_at(0)
    _delete(group, "nothing")
    _delete(group, "wrong ones", "nowhere", "offsets-unread")
    _delete(group, "right and wrong", "nowhere", group.name, "offsets-unread")
    _delete(group, "again", group.name)
    _stored(group, "deleted")
    group.start_at(0)
    broker.ask("DeleteGroups", None, {"groups_names": [group.name]}, "with its state")
    _stored(group, "its group is deleted")
    group.offsets("its group is deleted")


def the_lag_counts_what_is_not_finished(broker: Broker) -> None:
    group = ShareGroup(broker, "offsets-lag").write(4, 4, 2).start_at(0)
    with group.consumer() as consumer:
        consumer.fetch("all")
        group.offsets("acquired")
        for ack in ((4, 7, ACCEPT), (1, 2, REJECT, RELEASE)):
            consumer.acknowledge(f"{ack}", ack)
            group.offsets(f"after {ack}")
        consumer.acknowledge("the first", (0, 0, ACCEPT))
        group.offsets("the start has moved")


@emptied
def records_come_again_after_a_reset(broker: Broker) -> None:
    group = ShareGroup(broker, "offsets-again").write(2, 2).start_at(0)
    for start in (1, 3):
        epoch = group.join("a")
        with group.consumer() as consumer:
            consumer.fetch(f"before the reset to {start}")
            consumer.acknowledge("all", (1, 3, ACCEPT))
        group.beat("a", epoch)
        group.beat("a", -1)
        group.start_at(start, label=f"reset to {start}")
