"""Share and streams groups at work, for a client that lacks one right."""

from brokers import Broker

from .access import CLUSTER, GROUP, OPERATIONS, PREFIXED, TOPIC, _entry, _only
from .any_group import emptied
from .setup import coordinators, settled
from .share_consumer import ACCEPT, ShareGroup
from .streams_member import HEARTBEAT, StreamsGroup, join_body, subtopology, topology

READ, CREATE, DELETE, DESCRIBE = (OPERATIONS[name] for name in ("READ", "CREATE", "DELETE", "DESCRIBE"))


@emptied
def a_share_consumer_loses_a_right(broker: Broker) -> None:
    group = ShareGroup(broker, "guarded-share").start_at(0)
    of_group, of_topic = _entry(GROUP, group.name, READ), _entry(TOPIC, group.name, READ)
    _only(broker, [of_group, of_topic])
    with group.consumer(connection=broker.user("ada", "a")) as consumer:
        group.write(9)
        consumer.fetch("with both rights")
        for offset, (label, entries) in enumerate({
            "the topic is only seen": [of_group, _entry(TOPIC, group.name, DESCRIBE)],
            "without the topic": [of_group],
            "without the group": [of_topic],
            "with both again": [of_group, of_topic],
        }.items()):  # fmt: skip
            _only(broker, entries)
            joining = group.body("a", 0, subscribed_topic_names=[group.name])
            consumer.connection.ask("ShareGroupHeartbeat", None, joining, label)
            consumer.connection.ask(
                "ShareGroupDescribe", None, {"group_ids": [group.name], "include_authorized_operations": True}, label
            )
            consumer.acknowledge(label, (2 * offset, 2 * offset, ACCEPT))
            consumer.fetch_nothing(label, (2 * offset + 1, 2 * offset + 1, ACCEPT))
            consumer.fetch_nothing(f"{label}, by the session alone", topics=[])


def offsets_of_a_share_group_with_a_secret_topic(broker: Broker) -> None:
    group, secret = ShareGroup(broker, "guarded-offsets"), ShareGroup(broker, "guarded-secret")
    names = (group.name, secret.name, "nowhere")
    altered = [{"topic_name": name, "partitions": [{"partition_index": 0, "start_offset": 0}]} for name in names]
    for of_group, of_topic in ((DESCRIBE, DESCRIBE), (READ, DESCRIBE), (READ, READ), (DELETE, DESCRIBE), (DELETE, READ)):
        label = f"with {of_group} of the group and {of_topic} of one topic"
        broker.ask("AlterShareGroupOffsets", None, {"group_id": group.name, "topics": altered[:2]}, "set up")
        _only(broker, [_entry(GROUP, group.name, of_group), _entry(TOPIC, group.name, of_topic)])
        with broker.user("ada", "a") as ada:
            for topics in (None, [{"topic_name": name, "partitions": [0]} for name in names]):
                groups = [{"group_id": name, "topics": topics} for name in (group.name, "of another")]
                ada.ask("DescribeShareGroupOffsets", None, {"groups": groups}, label)
            ada.ask("AlterShareGroupOffsets", None, {"group_id": group.name, "topics": altered}, label)
            ada.ask(
                "DeleteShareGroupOffsets",
                None,
                {"group_id": group.name, "topics": [{"topic_name": name} for name in names]},
                label,
            )
        group.offsets(label)


def only_brokers_find_a_share_coordinator(broker: Broker) -> None:
    coordinators(broker)
    for entry in (_entry(GROUP, "*", OPERATIONS["ALL"]), _entry(CLUSTER, "kafka-cluster", OPERATIONS["CLUSTER_ACTION"])):
        _only(broker, [entry])
        with broker.user("ada", "a") as ada:
            ada.ask("FindCoordinator", None, {"key_type": 2, "coordinator_keys": ["g:CQkJCQkJCQkJCQkJCQkJCQ:0", "g"]}, f"{entry}")


@emptied
def internal_topics_are_made_in_the_name_of_the_client(broker: Broker) -> None:
    group = StreamsGroup(broker, "guarded-streams")
    store = "guarded-store"
    shape = topology(subtopology("0", group.name, state_changelog_topics=[{"name": store}]))
    reading = [_entry(GROUP, group.name, READ), _entry(TOPIC, group.name, READ)]
    with broker.user("ada", "a") as ada:
        for label, entries in {
            "the changelog is secret": reading,
            "the changelog is seen": [*reading, _entry(TOPIC, store, DESCRIBE)],
            "the changelog is secret again": reading,
            "it may be made": [*reading, _entry(TOPIC, store, DESCRIBE), _entry(TOPIC, "guarded-", CREATE, pattern=PREFIXED)],
        }.items():
            _only(broker, entries)
            ada.ask("StreamsGroupDescribe", None, {"group_ids": [group.name], "include_authorized_operations": True}, label)
            broker.ask("Metadata", None, {"topics": [{"name": store}]}, f"before {label}")
            ada.ask(HEARTBEAT, None, join_body(group.name, "a", shape), label)
    settled(broker, store, 1)
