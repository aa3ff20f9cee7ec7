"""ConsumerGroupHeartbeat and ConsumerGroupDescribe, and the classic requests in a consumer group (KIP-848).

Members ask for `range`: what `uniform` gives to whom is each broker's own choice."""

import struct
import time

from brokers import Broker

from .any_group import GROUP, AnyGroup, emptied
from .groups import _heartbeat, _join, _leave, _sync
from .setup import create, gone, settled


class _Group(AnyGroup):
    """A group that reads a topic of its own name, with four partitions."""

    def __init__(self, broker: Broker, name: str):
        super().__init__(broker, name, 4)

    def body(self, member: str, epoch: int, owned: list[int] | None = None, **more) -> dict:
        reads = owned and [{"topic_id": self.topic_id, "partitions": owned}]
        return {"group_id": self.name, "member_id": member, "member_epoch": epoch, "topic_partitions": reads} | more

    def beat(self, member: str, epoch: int, owned: list[int] | None = None, version: int | None = None, **more) -> dict:
        label = f"{self.name}: {member} at {epoch} with {owned} {more}"
        return self.broker.ask("ConsumerGroupHeartbeat", version, self.body(member, epoch, owned, **more), label)

    def join(self, member: str, **more) -> dict:
        usual = {"rebalance_timeout_ms": 30000, "subscribed_topic_names": [self.name], "server_assignor": "range"}
        return self.beat(member, 0, [], **(usual | more))

    def two(self) -> _Group:
        """`a` reads 0 and 1 since epoch 2, `b` the others since 3."""
        self.join("a")
        self.join("b")
        self.beat("a", 2)
        self.beat("a", 2, [0, 1])
        self.beat("b", 3)
        return self

    def look(self, label: str) -> None:
        self.broker.each("ConsumerGroupDescribe", {"group_ids": [self.name]}, f"{self.name}: {label}")
        self.broker.ask("DescribeGroups", None, {"groups": [self.name]}, f"{self.name}: {label}")

    def described(self) -> dict:
        return self.broker.main.exchange("ConsumerGroupDescribe", 1, {"group_ids": [self.name]})["groups"][0]

    def topics(self, partitions: list[int] | None = None) -> bytes:
        """A list with the group's topic in the classic protocol; with its partitions, if given."""
        numbers = b"" if partitions is None else struct.pack(f">i{len(partitions)}i", len(partitions), *partitions)
        return struct.pack(">ih", 1, len(self.name)) + self.name.encode() + numbers

    def classic_join(self, member: str, owned: list[int], instance: str | None = None, **more) -> dict:
        subscription = b"\0\1" + self.topics() + b"\xff" * 4 + self.topics(owned)
        body = _join(self.name, member, instance) | {"protocols": [{"name": "range", "metadata": subscription}]} | more
        return self.broker.ask("JoinGroup", None, body, f"{self.name}: classic join with {owned} {instance} {more}")

    def classic(self, api: str, member: str, generation: int, **more) -> None:
        body = (_sync if api == "SyncGroup" else _heartbeat)(self.name, member, generation, **more)
        self.broker.each(api, body, f"{self.name}: classic at {generation} {more}")

    def classic_founder(self, user_data: bytes = b"") -> str:
        """The only member of a classic group, which reads everything."""
        member = self.classic_join("", [])["member_id"]
        self.classic_join(member, [])
        assignment = b"\0\1" + self.topics([0, 1, 2, 3]) + struct.pack(">i", len(user_data)) + user_data
        body = _sync(self.name, member, 1) | {"assignments": [{"member_id": member, "assignment": assignment}]}
        self.broker.ask("SyncGroup", None, body, f"{self.name}: founded")
        return member


@emptied
def heartbeats_refused(broker: Broker) -> None:
    group = _Group(broker, "beats-refused")
    for version in broker.versions("ConsumerGroupHeartbeat"):
        for wrong in (
            {"group_id": ""}, {"group_id": " "}, {"instance_id": ""}, {"rack_id": ""}, {"rebalance_timeout_ms": -1},
            {"topic_partitions": None}, {"topic_partitions": [{"topic_id": group.topic_id, "partitions": []}]},
            {"subscribed_topic_names": None}, {"server_assignor": "sticky"}, {"server_assignor": ""},
        ):  # fmt: skip
            body = group.body("a", 0, [], rebalance_timeout_ms=1, subscribed_topic_names=[]) | wrong
            broker.ask("ConsumerGroupHeartbeat", version, body, f"a join with {list(wrong)}")
        for member in ("", "a"):
            for epoch in (1, -1, -2, -3):
                group.beat(member, epoch, version=version)
                group.beat(member, epoch, version=version, instance_id="i")
    group.join("", version=1)
    for expression in ("[", "(?=a)", r"(a)\1", "a{2,1}", "*"):
        group.join("a", subscribed_topic_regex=expression)
    group.look("nothing was made")
    broker.each("ConsumerGroupDescribe", {"group_ids": ["", "nothing", "nothing"]}, "of nothing")


@emptied
def the_broker_names_a_member_of_version_0(broker: Broker) -> None:
    group = _Group(broker, "named")
    member = group.join("", version=0)["member_id"]
    broker.ask("ConsumerGroupHeartbeat", 0, group.body(member, 2), "named: it goes on")


@emptied
def partitions_change_hands(broker: Broker) -> None:
    group = _Group(broker, "hands")
    group.join("a", rack_id="here")
    group.look("alone")
    group.join("b")
    for member, epoch, owned in (("a", 2, None), ("b", 3, []), ("a", 2, [0, 1, 2]), ("a", 2, [0, 1]), ("b", 3, None)):
        group.beat(member, epoch, owned)
        group.look(f"after {member} with {owned}")
    for epoch, owned in ((2, [0]), (2, [0, 2]), (2, None), (1, [0]), (4, [0, 1])):
        group.beat("a", epoch, owned)
    group.beat("a", 3, [0, 1], rebalance_timeout_ms=30000, subscribed_topic_names=[group.name])
    group.join("b")
    group.beat("nobody", 3)
    for member in ("nobody", "a", "a"):
        group.beat(member, -1)
    group.look("one has left")
    group.beat("b", 3)
    group.beat("b", -1)
    group.look("empty")


@emptied
def subscriptions_and_topics_change(broker: Broker) -> None:
    group = _Group(broker, "changing")
    group.join("a", subscribed_topic_names=[])
    group.beat("a", 1, subscribed_topic_names=[group.name, "changing-later"])
    epoch = group.described()["members"][0]["member_epoch"]
    create(broker, "changing-later")
    epoch = group.beat("a", epoch)["member_epoch"]
    broker.ask("CreatePartitions", None, {"topics": [{"name": group.name, "count": 5, "assignments": None}], "timeout_ms": 9999})
    settled(broker, group.name, 5)
    broker.fence()
    epoch = group.beat("a", epoch)["member_epoch"]
    broker.ask("DeleteTopics", 5, {"topic_names": ["changing-later"], "timeout_ms": 9999})
    gone(broker, "changing-later")
    broker.fence()
    group.beat("a", epoch)
    epoch = group.beat("a", epoch, [0, 1, 2, 3, 4])["member_epoch"]
    epoch = group.beat("a", epoch, server_assignor="uniform")["member_epoch"]
    group.beat("a", epoch, subscribed_topic_names=[])
    group.look("subscribed to nothing")


@emptied
def expressions(broker: Broker) -> None:
    group = _Group(broker, "matched-one")
    create(broker, "matched-two")
    create(broker, "not-matched-one")
    broker.fence()
    epoch = group.join("a", subscribed_topic_names=None, subscribed_topic_regex=r"matched-\w{3}")["member_epoch"]
    before = group.described()["assignment_epoch"]
    broker.until(lambda: group.described()["group_epoch"] > before, "the expression's topics")
    epoch = group.beat("a", epoch)["member_epoch"]
    group.join("b", subscribed_topic_names=None, subscribed_topic_regex=r"matched-\w{3}")
    group.beat("a", epoch, subscribed_topic_regex="")
    group.look("by expression")


@emptied
def static_members(broker: Broker) -> None:
    group = _Group(broker, "static-consumers")
    group.join("a", instance_id="i")
    group.join("b", instance_id="i")
    for member, epoch, instance in (("b", 2, "i"), ("a", 2, "j"), ("b", -2, "i"), ("a", -2, "j"), ("a", -2, "i"), ("a", 2, "i")):
        group.beat(member, epoch, instance_id=instance)
    group.look("away")
    group.join("b", instance_id="i")
    group.commit("b", 1, 0, [9])
    group.look("back")
    group.join("c", instance_id="j")
    broker.each("LeaveGroup", _leave(group.name, ("a", "i"), ("", "nothing"), ("nobody", None)), "not removed", range(3, 99))
    broker.ask("LeaveGroup", None, _leave(group.name, ("", "j")), "removed by its instance id")
    group.beat("b", -1, instance_id="i")
    group.look("gone")


@emptied
def a_static_member_joins_again(broker: Broker) -> None:
    group = _Group(broker, "static-again")
    group.join("a", instance_id="i", rack_id="here")
    repeated = group.join("a", instance_id="i", rack_id="here")
    assert broker.is_apache or (repeated["error_code"], repeated["member_epoch"]) == (0, 2)
    group.beat("a", -2, instance_id="i")
    group.join("a", instance_id="i")
    group.look("back without its rack")
    group.join("a", instance_id="another")


@emptied
def offsets_by_member_epoch(broker: Broker) -> None:
    group = _Group(broker, "member-epochs").two()
    for member, epoch, partition in (("a", 3, 0), ("a", 3, 2), ("a", 2, 0), ("a", 2, 2), ("a", 1, 0), ("a", 4, 0), ("b", 2, 2)):
        group.commit(member, epoch, partition)
    group.commit("", -1, 0)
    group.commit("nobody", 3, 0)
    for member, epoch in ((None, -1), ("a", 3), ("a", 2), ("a", 4), ("a", -1), ("nobody", 3), ("", -1)):
        asked = {"group_id": group.name, "member_id": member, "member_epoch": epoch, "topics": None}
        broker.each("OffsetFetch", {"groups": [asked]}, f"fetched by {member} at {epoch}", range(9, 99))


@emptied
def administered(broker: Broker) -> None:
    group = _Group(broker, "run-by-admins").two()
    group.commit("a", 3, 0, [9])
    forgotten = {"group_id": group.name, "topics": [{"name": group.name, "partitions": [{"partition_index": 0}]}]}
    broker.each("ConsumerGroupDescribe", {"group_ids": [group.name], "include_authorized_operations": True}, "operations")
    for label in ("with members", "empty"):
        broker.each("DescribeGroups", {"groups": [group.name]}, label)
        broker.ask("ListGroups", None, {"types_filter": ["CONSUMER"], "states_filter": ["stable", "Reconciling"]}, label)
        broker.each("OffsetDelete", forgotten, label)
        group.commit("", -1, 1, [9])
        broker.each("DeleteGroups", {"groups_names": [group.name]}, label)
        group.beat("a", -1)
        group.beat("b", -1)


@emptied
def members_that_miss_their_time(broker: Broker) -> None:
    group = _Group(broker, "late")
    group.join("a", rebalance_timeout_ms=200)
    group.join("b")
    group.beat("a", 2)
    broker.until(lambda: len(group.described()["members"]) == 1, "the end of the rebalance timeout")
    group.beat("a", 2, [0, 1])
    group.configure("short sessions", consumer_session_timeout_ms="1000", consumer_heartbeat_interval_ms="100")
    group.beat("b", 3)
    began = time.monotonic()
    broker.until(lambda: not group.described()["members"], "the end of the session")
    assert time.monotonic() - began < 15
    group.look("all are fenced")


@emptied
def configs_of_a_group(broker: Broker) -> None:
    group = _Group(broker, "configured")
    resource = {"resource_type": GROUP, "resource_name": group.name}
    for configs in (
        {"consumer_session_timeout_ms": "50000"}, {"consumer_session_timeout_ms": "60001"}, {"consumer_session_timeout_ms": "999"},
        {"consumer_session_timeout_ms": "5000"}, {"consumer_heartbeat_interval_ms": "15001"}, {"consumer_heartbeat_interval_ms": "x"},
        {"consumer_assignment_interval_ms": "15001"}, {"consumer_assignor_offload_enable": "false"}, {"nothing": "1"},
        {"share_isolation_level": "read_committed"}, {"share_session_timeout_ms": "1"}, {"consumer_session_timeout_ms": None},
    ):  # fmt: skip
        group.configure(f"{configs}", **configs)
        broker.ask("DescribeConfigs", None, {"resources": [resource], "include_synonyms": True}, f"after {configs}")
    whole = resource | {"configs": [{"name": "consumer.heartbeat.interval.ms", "value": "7000"}]}
    broker.each("AlterConfigs", {"resources": [whole]}, "all of a group's")
    broker.fence()
    broker.each("DescribeConfigs", {"resources": [resource]}, "replaced")


@emptied
def a_classic_group_goes_up_and_down(broker: Broker) -> None:
    group = _Group(broker, "up-and-down")
    member = group.classic_founder()
    group.beat("a", 1)
    group.join("a")
    group.look("upgraded")
    for api, generation in (("Heartbeat", 1), ("Heartbeat", 2), ("SyncGroup", 1), ("SyncGroup", 2)):
        group.classic(api, member, generation)
    group.classic("Heartbeat", "a", 2)
    group.classic_join(member, [0, 1, 2, 3])
    group.classic("SyncGroup", member, 1)
    group.commit(member, 1, 0)
    group.classic_join(member, [2, 3])
    group.classic("SyncGroup", member, 2, protocol_name="other")
    group.classic("SyncGroup", member, 2)
    group.classic("Heartbeat", member, 2)
    group.commit(member, 1, 0)
    group.beat("a", 2)
    group.look("together")
    group.beat("a", -1)
    group.classic("Heartbeat", member, 2)
    group.classic_join(member, [2, 3])
    group.look("downgraded")


@emptied
def classic_members_join_a_consumer_group(broker: Broker) -> None:
    group = _Group(broker, "joined-late")
    group.join("a")
    group.classic_join("k", [], protocol_type="connect")
    group.classic_join("k", [], protocols=[{"name": "range", "metadata": b"\0"}])
    group.classic_join("k", [], "unknown")
    group.classic_join("k", [])
    group.classic_join("l", [], protocols=[{"name": "other", "metadata": b""}])
    group.classic("SyncGroup", "k", 3)
    group.classic("Heartbeat", "k", 3)
    group.beat("a", 2, [0, 1])
    group.classic("Heartbeat", "k", 3)
    group.classic_join("k", [])
    group.classic("SyncGroup", "k", 3)
    broker.ask("LeaveGroup", None, _leave(group.name, ("k", None)), "the classic member leaves")
    group.beat("a", -1)
    group.classic_join("nobody", [])
    group.classic_founder()
    group.look("classic again")


@emptied
def groups_that_stay_classic(broker: Broker) -> None:
    group = _Group(broker, "with-user-data")
    group.classic_founder(b"tasks")
    group.join("a")
    group.look("user data")
    other = _Group(broker, "of-workers")
    other.classic_join(other.classic_join("", [], protocol_type="connect")["member_id"], [], protocol_type="connect")
    other.join("a")


@emptied
def joins_and_full_heartbeats_again_in_every_state(broker: Broker) -> None:
    group = _Group(broker, "repeated")
    full = {"rebalance_timeout_ms": 30000, "subscribed_topic_names": [group.name]}
    group.join("b")
    group.join("c")
    for member, epoch, owned in (("b", 2, [0, 1, 2, 3]), ("c", 3, [])):
        group.beat(member, epoch, owned, **full)
        group.beat(member, epoch, owned, **full)
    group.join("c")
    # While `b` gives up two partitions, its target changes again: it gets one of them back and loses the others.
    group.join("a")
    group.beat("b", 2, [0, 1])
    group.look("revoking again")
    group.join("b")
    group.beat("a", 4)
    group.beat("c", 3)
    group.look("all have joined again")


@emptied
def a_static_member_changes_its_protocol(broker: Broker) -> None:
    group = _Group(broker, "static-both")
    group.join("a", instance_id="i")
    group.classic_join("k", [])
    group.beat("a", 2, [0, 1], instance_id="i")
    group.classic_join("k", [])
    group.classic("SyncGroup", "k", 3)
    group.classic_join("nobody", [], "i")
    member = group.classic_join("", [], "i")["member_id"]
    broker.ask("SyncGroup", None, _sync(group.name, member, 3, group_instance_id="i"), "downgraded without a rebalance")
    group.classic("Heartbeat", "k", 3)
    group.join("b", instance_id="i")
    group.look("the new protocol replaces a classic member at once")


@emptied
def a_group_goes_up_while_it_rebalances(broker: Broker) -> None:
    group = _Group(broker, "up-in-a-rebalance")
    member = group.classic_founder()
    group.classic_join(member, [0, 1, 2, 3])
    group.join("a")
    group.classic("SyncGroup", member, 2)
    group.look("the leader's assignment comes too late")
