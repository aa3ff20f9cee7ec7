"""Share and streams groups among the others: one name has one kind. Their configs, and the features that switch them on."""

from brokers import Broker

from .any_group import GROUP, AnyGroup, configure, emptied
from .dead_letters import arrived, dead_letters_of
from .groups import _heartbeat, _join, _leave, _stable, _sync
from .mutations import requests
from .producer import Producer
from .setup import coordinators
from .share_consumer import REJECT, ShareGroup
from .streams_member import HEARTBEAT, StreamsGroup, join_body, subtopology, topology

UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE = 1, 2, 3
DEFAULT_LEVELS = {"share.version": 2, "streams.version": 1}


def _joins(name: str, member: str) -> dict[str, dict]:
    """By API. Share groups subscribe to no topic that is there, so nothing goes on behind the answer."""
    named = {"group_id": name, "member_id": member, "member_epoch": 0}
    return {
        "ShareGroupHeartbeat": named | {"subscribed_topic_names": ["nowhere"]},
        HEARTBEAT: join_body(name, member, topology(subtopology("0", name))),
        "ConsumerGroupHeartbeat": named
        | {"rebalance_timeout_ms": 30000, "subscribed_topic_names": [name], "topic_partitions": []},
    }


def _looked_at(group: AnyGroup, label: str) -> None:
    broker, name = group.broker, group.name
    for kind in ("Consumer", "Share", "Streams"):
        broker.each(f"{kind}GroupDescribe", {"group_ids": [name]}, label)
    broker.each("DescribeGroups", {"groups": [name]}, label, (0, 5, 6))
    broker.each("DescribeShareGroupOffsets", {"groups": [{"group_id": name, "topics": None}]}, label)
    broker.each(
        "OffsetFetch", {"group_id": name, "topics": None, "groups": [{"group_id": name, "topics": None}]}, label, (2, 8, 10)
    )


def _by_the_classic_protocol(group: AnyGroup, epoch: int, label: str) -> None:
    """Joins have a scenario of their own."""
    broker, name = group.broker, group.name
    broker.ask("SyncGroup", None, _sync(name, "m", epoch), label)
    broker.ask("Heartbeat", None, _heartbeat(name, "m", epoch), label)
    broker.each("LeaveGroup", _leave(name, ("m", None)), label, (0, 5))


def _offsets_changed(group: AnyGroup, epoch: int, label: str) -> None:
    broker, name = group.broker, group.name
    producer = Producer(broker, name).init()
    for member, at in (("m", epoch), ("", -1)):
        group.commit(member, at, 0, (2, 8, 10), label)
        fields = {"member_id": member, "generation_id_or_member_epoch": at}
        producer.commit_offset(name, {"name": name, "topic_id": group.topic_id}, 1, f"{label}, by {member!r}", **fields)
    producer.end(False)
    broker.each("OffsetDelete", {"group_id": name, "topics": [{"name": name, "partitions": [{"partition_index": 0}]}]}, label)
    broker.each("DeleteShareGroupOffsets", {"group_id": name, "topics": [{"topic_name": name}]}, label)
    broker.each("AlterShareGroupOffsets", {"group_id": name, "topics": []}, label)


def _met_by_the_others(api: str):
    """A group that `api` has made, first with a member and then empty."""

    @emptied
    def scenario(broker: Broker) -> None:
        coordinators(broker)
        group = AnyGroup(broker, f"kind-{api}")
        epoch = broker.ask(api, None, _joins(group.name, "m")[api], "the founder")["member_epoch"]
        for state in ("with a member", "empty"):
            label = f"{group.name} {state}"
            _looked_at(group, label)
            _offsets_changed(group, epoch, label)
            for other, body in _joins(group.name, "m").items():
                if other != api:
                    for asked in (body, *({"group_id": group.name, "member_id": "m", "member_epoch": at} for at in (epoch, -1))):
                        broker.ask(other, None, asked, f"{label} at {asked['member_epoch']}")
            if api != "ConsumerGroupHeartbeat":
                _by_the_classic_protocol(group, epoch, label)
            broker.each("DeleteGroups", {"groups_names": [group.name]}, label)
            broker.ask(api, None, {"group_id": group.name, "member_id": "m", "member_epoch": -1}, label)

    return scenario


MADE = {f"a group of {api} meets the other APIs": _met_by_the_others(api) for api in _joins("", "")}


@emptied
def classic_groups_meet_the_new_kinds(broker: Broker) -> None:
    for api in ("ShareGroupHeartbeat", HEARTBEAT):
        group = AnyGroup(broker, f"classic-then-{api}")
        member = _stable(broker, group.name)
        group.commit(member, 1, 0, [9])
        for state in ("with a member", "empty"):
            broker.ask(api, None, _joins(group.name, "m")[api], f"a classic group {state}")
            _looked_at(group, f"{group.name} {state}")
            broker.ask("LeaveGroup", None, _leave(group.name, (member, None)), state)


@emptied
def a_classic_member_meets_an_empty_group(broker: Broker) -> None:
    for api in ("ShareGroupHeartbeat", HEARTBEAT):
        group = AnyGroup(broker, f"{api}-then-classic")
        epoch = broker.ask(api, None, _joins(group.name, "m")[api], "the founder")["member_epoch"]
        group.commit("m", epoch, 0, [9])
        for state in ("with a member", "empty"):
            broker.ask("JoinGroup", 3, _join(group.name), f"{group.name} {state}")
            broker.ask(api, None, {"group_id": group.name, "member_id": "m", "member_epoch": -1}, state)
        _looked_at(group, group.name)


@emptied
def listed(broker: Broker) -> None:
    share, streams = ShareGroup(broker, "listed-share"), StreamsGroup(broker, "listed-streams")
    share.assigned("a", share.join("a"))
    streams.join("a")
    broker.ask(HEARTBEAT, None, join_body("listed-not-ready", "a", topology(subtopology("0", "nowhere"))))
    ShareGroup(broker, "listed-empty").start_at(0)
    for filters in (
        {}, {"types_filter": ["share"]}, {"types_filter": ["STREAMS", "Share"]}, {"states_filter": ["stable"]},
        {"states_filter": ["NotReady"]}, {"states_filter": ["not_ready"]}, {"states_filter": ["Empty"], "types_filter": ["share"]},
    ):  # fmt: skip
        for answer in broker.each("ListGroups", filters, f"new kinds, {filters}", (0, 4, 5)):
            answer["groups"] = [group for group in answer["groups"] if group["group_id"].startswith("listed-")]


def configs(broker: Broker) -> None:
    numbers = {
        "session.timeout.ms": (999, 5000, 5001, 60000, 60001), "heartbeat.interval.ms": (99, 100, 15000, 15001),
        "assignment.interval.ms": (-1, 0, 15000, 15001),
    }  # fmt: skip
    values = {f"{kind}.{key}": tried for kind in ("share", "streams") for key, tried in numbers.items()} | {
        "share.record.lock.duration.ms": (999, 1000, 60000, 60001),
        "share.delivery.count.limit": (1, 2, 10, 11),
        "share.partition.max.record.locks": (99, 100, 4000, 4001),
        "share.auto.offset.reset": ("none", "EARLIEST", "by_duration", "by_duration:", "by_duration:1h", "by_duration:-PT1H",
                                    "by_duration:P1M", "by_duration:pt1.5s", "by_duration:P1DT2H3M", "earliest"),
        "share.isolation.level": ("READ_COMMITTED", "read_committed"),
        "share.renew.acknowledge.enable": ("FALSE",),
        "share.assignor.offload.enable": ("false",),
        "errors.deadletterqueue.topic.name": ("__mine", "a/b", "dlq.mine"),
        "errors.deadletterqueue.copy.record.enable": ("true",),
        "streams.num.standby.replicas": (-1, 0, 2, 3),
        "streams.num.warmup.replicas": (-1, 0, 20, 21),
        "streams.initial.rebalance.delay.ms": (-1, 0, 1 << 31),
        "streams.task.offset.interval.ms": (0, 14999, 15000),
        "streams.acceptable.recovery.lag": (-1, 0, 1 << 40),
        "streams.rack.aware.assignment.tags": ("a,a", "a,,b", "a, b"),
        "streams.assignor.name": ("Sticky", "sticky"),
        "streams.assignor.offload.enable": ("false",),
    }  # fmt: skip
    for key, tried in values.items():
        for value in ("", "x", *map(str, tried)):
            configure(broker, "new-keys", f"{key}={value}", {key: value}, validate_only=True)
    taken = {
        "share.auto.offset.reset": "by_duration:PT1H",
        "streams.rack.aware.assignment.tags": "a, b",
        "share.delivery.count.limit": "3",
    }
    for changes in (taken, dict.fromkeys(taken)):
        configure(broker, "new-keys", f"{changes}", changes)
        broker.fence()
        resources = [{"resource_type": GROUP, "resource_name": "new-keys", "configuration_keys": None}]
        broker.ask("DescribeConfigs", None, {"resources": resources, "include_synonyms": True}, f"after {changes}")


def _update(broker: Broker, feature: str, level: int, kind: int, **more) -> None:
    body = {"feature_updates": [{"feature": feature, "max_version_level": level, "upgrade_type": kind}], "timeout_ms": 5000}
    broker.ask("UpdateFeatures", None, body | more, f"{feature} to {level}, kind {kind}")


def _at_level(broker: Broker, feature: str, level: int) -> None:
    _update(broker, feature, level, UPGRADE if level == DEFAULT_LEVELS[feature] else SAFE_DOWNGRADE)
    broker.fence()
    broker.ask("ApiVersions", None, {"client_software_name": "d", "client_software_version": "1"}, f"{feature} at {level}")


def levels_of_the_features(broker: Broker) -> None:
    for feature in DEFAULT_LEVELS:
        for level in range(-1, 4):
            for kind in (UPGRADE, SAFE_DOWNGRADE, UNSAFE_DOWNGRADE):
                _update(broker, feature, level, kind, validate_only=True)


def _all_asked(group: AnyGroup, word: str, label: str) -> None:
    for api, body in requests(group.name, group.topic_id, group.name).items():
        if word in api:
            group.broker.each(api, body, label)
    _looked_at(group, label)


@emptied
def share_groups_are_switched_off_and_on(broker: Broker) -> None:
    group = ShareGroup(broker, "switched-share").write(3).start_at(0)
    topic = dead_letters_of(group)
    epoch = group.join("a")
    with group.consumer() as consumer:
        consumer.fetch("at level 2")
        try:
            _at_level(broker, "share.version", 1)
            consumer.acknowledge("rejects at level 1, without a letter", (0, 0, REJECT))
            _at_level(broker, "share.version", 0)
            group.beat("a", epoch)
            consumer.fetch("at level 0")
            _all_asked(group, "Share", "share groups are off")
        finally:
            _at_level(broker, "share.version", 2)
        group.beat("a", epoch)
        consumer.fetch_nothing("in the session of before")
        consumer.fetch("in a new session", share_session_epoch=0)
        consumer.acknowledge("rejects at level 2", (1, 1, REJECT))
        arrived(broker, topic, 1)


@emptied
def streams_groups_are_switched_off_and_on(broker: Broker) -> None:
    group = StreamsGroup(broker, "switched-streams")
    epoch = group.join("a")
    try:
        _at_level(broker, "streams.version", 0)
        group.beat("a", epoch)
        group.commit("a", epoch, 0, [9])
        _all_asked(group, "Streams", "streams groups are off")
    finally:
        _at_level(broker, "streams.version", 1)
    group.beat("a", epoch)
    group.look("on again")
