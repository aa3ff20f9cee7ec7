"""Topologies of streams groups, right and wrong: their statuses, and the internal topics that the broker makes."""

import codec
from brokers import Broker

from .any_group import emptied
from .mutations import _mutations
from .setup import create, settled
from .streams_member import HEARTBEAT, StreamsGroup, join_body, subtopology, topology


def _tried(broker: Broker, group: str, label: str, body: dict) -> None:
    """In a group of its own, so that no earlier topology stands in the way.

    Twice: Apache Kafka forgets the task offsets of the heartbeat that founds a group."""
    for _ in range(2):
        broker.ask(HEARTBEAT, None, body | {"group_id": group}, label)
    broker.ask("StreamsGroupDescribe", None, {"group_ids": [group]}, label)
    # Where only one broker has made the group, later lists would differ.
    broker.main.exchange(HEARTBEAT, 1, {"group_id": group, "member_id": body["member_id"] or "a", "member_epoch": -1})
    broker.main.exchange("DeleteGroups", 2, {"groups_names": [group]})


def _internal(*names: str, **more) -> list[dict]:
    return [{"name": name} | more for name in names]


def _together(sources: list[int], repartitioned: list[int] | None = None) -> list[dict]:
    return [{"source_topics": sources, "repartition_source_topics": repartitioned or []}]


@emptied
def right_and_wrong(broker: Broker) -> None:
    """The internal topics are there, or cannot be made: nothing changes while these are judged."""
    two, also_two, three = names = ("shape-two", "shape-also-two", "shape-three")
    for name, partitions in zip(names, (2, 2, 3)):
        create(broker, name, partitions)
    broker.fence()

    def through(name: str, **more) -> list[dict]:
        writer = subtopology("0", two, repartition_sink_topics=[name])
        return [writer, subtopology("1", repartition_source_topics=_internal(name, **more))]

    def joined(source: str, name: str, **more) -> list[dict]:
        writer, reader = through(name, **more)
        return [writer, reader | {"source_topics": [source], "copartition_groups": _together([0], [0])}]

    circle = [subtopology(a, repartition_source_topics=_internal(a), repartition_sink_topics=[b]) for a, b in ("xy", "yx")]
    for index, (label, subtopologies) in enumerate({
        "nothing": [],
        "no sources": [subtopology("0")],
        "no name": [subtopology("", two)],
        "a name twice": [subtopology("0", two), subtopology("0", three)],
        "a source twice": [subtopology("0", two, two)],
        "a source in two subtopologies": [subtopology("0", two), subtopology("1", two)],
        "the largest source counts": [subtopology("0", two, three)],
        "a missing source": [subtopology("0", two, "shape-missing")],
        "an expression": [subtopology("0", source_topic_regex=["shape-.*"])],
        "an invalid source": [subtopology("0", "a/b")],
        "Kafka's own source": [subtopology("0", "__consumer_offsets")],
        "Kafka's own sink": [subtopology("0", two, repartition_sink_topics=["__share_group_state"])],
        "Kafka's own changelog": [subtopology("0", two, state_changelog_topics=_internal("__transaction_state"))],
        "copartitioned": [subtopology("0", two, also_two, copartition_groups=_together([0, 1]))],
        "not copartitioned": [subtopology("0", two, three, copartition_groups=_together([0, 1]))],
        "copartitioned with nothing": [subtopology("0", two, copartition_groups=_together([]))],
        "copartitioned beyond the list": [subtopology("0", two, copartition_groups=_together([0, 1]))],
        "a changelog": [subtopology("0", two, state_changelog_topics=_internal(also_two))],
        "a source as changelog": [subtopology("0", two, state_changelog_topics=_internal(two))],
        "a changelog of another size": [subtopology("0", two, state_changelog_topics=_internal(three))],
        "a changelog with a size": [subtopology("0", two, state_changelog_topics=_internal(also_two, partitions=2))],
        "a changelog without sources": [subtopology("0", state_changelog_topics=_internal(two))],
        "a changelog of too many replicas": [subtopology("0", two, state_changelog_topics=_internal("shape-never", replication_factor=3))],
        "repartitioned": through(also_two),
        "repartitioned into another size": through(three),
        "repartitioned into a fixed size": through(three, partitions=3),
        "repartitioned by nobody": through(also_two)[1:],
        "repartitioned by nobody, with a size": through(also_two, partitions=2)[1:],
        "repartitioned for nobody": through(also_two)[:1],
        "a circle": circle,
        "a join follows its source": joined(three, also_two),
        "a join of a fixed size": joined(also_two, three, partitions=3),
        "a missing source and a wrong size": [subtopology("0", two, three, copartition_groups=_together([0, 1])), subtopology("1", "shape-missing")],
    }.items()):  # fmt: skip
        _tried(broker, f"shape-{index}", label, join_body("", "a", topology(*subtopologies)))


@emptied
def copartitioned_topics_in_another_order(broker: Broker) -> None:
    group = StreamsGroup(broker, "reordered")
    create(broker, "reordered-too")
    broker.fence()
    for label, indexes in (("in order", [0, 1]), ("in reverse order", [1, 0])):
        shape = subtopology("0", group.name, "reordered-too", copartition_groups=_together(indexes))
        group.join("a", label, topology=topology(shape))


@emptied
def internal_topics_are_made(broker: Broker) -> None:
    group = StreamsGroup(broker, "made", 2)
    create(broker, "made-table", 3)
    broker.fence()
    compacted = [{"key": "cleanup.policy", "value": "compact"}, {"key": "retention.ms", "value": "7"}]
    first = subtopology("0", group.name, repartition_sink_topics=["made-free", "made-fixed", "made-joined"])
    group.topology = topology(
        first | {"state_changelog_topics": _internal("made-store", topic_configs=compacted, replication_factor=1)},
        subtopology("1", repartition_source_topics=_internal("made-free")),
        subtopology(
            "2", repartition_source_topics=_internal("made-fixed", partitions=4), repartition_sink_topics=["made-second"]
        ),
        subtopology("3", repartition_source_topics=_internal("made-second"), state_changelog_topics=_internal("made-late-store")),
        subtopology(
            "4", "made-table", repartition_source_topics=_internal("made-joined"), copartition_groups=_together([0], [0])
        ),
    )
    epoch = group.join("a")
    sizes = {"made-store": 2, "made-free": 2, "made-fixed": 4, "made-second": 4, "made-late-store": 4, "made-joined": 3}
    for name, partitions in sizes.items():
        settled(broker, name, partitions)
    broker.fence()
    broker.ask("Metadata", None, {"topics": [{"name": name} for name in sizes]}, "internal topics")
    resources = [{"resource_type": 2, "resource_name": name, "configuration_keys": None} for name in ("made-store", "made-free")]
    broker.ask("DescribeConfigs", None, {"resources": resources}, "internal topics")
    group.beat("a", epoch)
    group.look("ready")


@emptied
def an_internal_topic_that_cannot_be_made(broker: Broker) -> None:
    group = StreamsGroup(broker, "unmade")
    store = _internal("unmade-store", topic_configs=[{"key": "cleanup.policy", "value": "nonsense"}])
    epoch = group.join("a", topology=topology(subtopology("0", group.name, state_changelog_topics=store)))

    def says_why(answer: dict) -> bool:
        return any("cleanup.policy" in status["status_detail"] for status in answer["status"])

    broker.eventually(HEARTBEAT, {"group_id": group.name, "member_id": "a", "member_epoch": epoch}, says_why, "the reason")
    group.look("not ready")


@emptied
def sources_come_grow_and_go(broker: Broker) -> None:
    group = StreamsGroup(broker, "sources")
    epoch = group.join("a", topology=topology(subtopology("0", group.name, "sources-later")))
    for label, change in (
        ("nothing", lambda: None),
        ("the source has come", lambda: (create(broker, "sources-later"), broker.fence())),
        ("a source has grown", lambda: group.grow(3)),
        ("a source has gone", group.delete_topic),
    ):
        change()
        epoch = group.beat("a", epoch, label)["member_epoch"]
        group.look(label)


@emptied
def a_source_outgrows_its_changelog(broker: Broker) -> None:
    group = StreamsGroup(broker, "outgrown", stateful=True)
    epoch = group.join("a")
    group.grow(2)
    group.beat("a", epoch)
    group.look("the sizes differ")


@emptied
def a_join_with_one_field_odd(broker: Broker) -> None:
    group = StreamsGroup(broker, "odd-join", 2, stateful=True)
    (shape,) = group.topology["subtopologies"]
    shape["copartition_groups"] = _together([0])
    offsets = [{"subtopology_id": "0", "partition": 0, "offset": 1}]
    more = {"user_endpoint": {"host": "h", "port": 80}, "client_tags": [{"key": "k", "value": "v"}], "task_offsets": offsets}
    right = join_body(group.name, "a", group.topology, endpoint_information_epoch=-1, **more)
    for index, (path, odd) in enumerate(_mutations(codec.request(HEARTBEAT).fields, right, broker.versions(HEARTBEAT)[-1])):
        # Other scenarios count on there being no topic `nowhere`. Each broker counts the epochs of endpoints in its own way.
        if (
            not path.startswith(("group_id", "endpoint_information_epoch"))
            and "xff" not in path
            and not path.endswith("name='nowhere'")
        ):
            _tried(broker, f"odd-join-{index}", path, odd)
