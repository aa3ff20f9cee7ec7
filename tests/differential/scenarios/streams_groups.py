"""Members of streams groups: StreamsGroupHeartbeat, StreamsGroupDescribe, and offsets by epoch (KIP-1071).

Which of two equal tasks a member keeps is each broker's own choice. Scenarios leave it none, or rename the tasks."""

from typing import Any

from brokers import Broker

from .any_group import emptied
from .groups import _leave
from .producer import Producer
from .setup import coordinators
from .streams_member import HEARTBEAT, StreamsGroup, holding, join_body, subtopology, topology


@emptied
def heartbeats_refused(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-refused")
    task = holding([0])["active_tasks"]
    for wrong in (
        {"group_id": ""}, {"group_id": " "}, {"member_id": ""}, {"instance_id": ""}, {"rack_id": ""}, {"topology": None},
        {"rebalance_timeout_ms": -1}, *({role: tasks} for role in holding([]) for tasks in (None, task)),
    ):  # fmt: skip
        broker.each(HEARTBEAT, join_body(group.name, "a", group.topology) | wrong, f"a join with {wrong}")
    for epoch in (1, -1, -2, -3):
        group.beat("a", epoch)
        group.beat("a", epoch, instance_id="i")
    group.look("nothing was made")
    broker.each("StreamsGroupDescribe", {"group_ids": ["", "nothing", "nothing"]}, "of nothing")
    epoch = group.join("a")
    for wrong in (
        {"topology": group.topology},
        {"active_tasks": task},
        holding([1]),
        holding([-1]),
        holding([0], of="1"),
        holding([], [1]),
    ):
        group.beat("a", epoch, **wrong)


@emptied
def a_member_in_every_version(broker: Broker) -> None:
    for version in broker.versions(HEARTBEAT):
        group = StreamsGroup(broker, f"streams-{version}", 2, stateful=True)
        group.version = version
        epoch = group.join("a", rack_id="here", client_tags=[{"key": "zone", "value": "1"}])
        group.beat("a", epoch, **holding([0, 1]))
        offsets = [{"subtopology_id": "0", "partition": partition, "offset": 5 + partition} for partition in (0, 1)]
        for change in (
            {}, {"task_offsets": offsets}, {"task_end_offsets": offsets[:1]}, {"rack_id": "there"}, {"process_id": "another"},
            {"client_tags": []}, {"rebalance_timeout_ms": 20000},
        ):  # fmt: skip
            epoch = group.beat("a", epoch, **change)["member_epoch"]
            group.look(f"after {change}")
        group.beat("a", -1)
        group.look("empty")


@emptied
def tasks_change_hands(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-hands", 2)
    first, second = group.join("a"), group.join("b")
    (kept,) = group.beat("a", first, "is told to give up one")["active_tasks"][0]["partitions"]
    given = 1 - kept
    group.look("revoking")
    (revoking,) = (member for member in group.described()["members"] if member["member_id"] == "a")
    assert broker.is_apache or revoking["assignment"]["active_tasks"][0]["partitions"] == [0, 1]
    group.commit("a", first, given, label="what it gives up")
    group.beat("b", second, "waits", **holding([]))
    group.beat("a", first, "still holds both", **holding([0, 1]))
    group.beat("a", first, "has let go", **holding([kept]))
    group.look("free")
    group.beat("b", second, "takes it")
    group.look("stable")
    for epoch, label, tasks in (
        (first, "kept", [kept]),
        (first, "both", [0, 1]),
        (first - 1, "kept", [kept]),
        (9, "kept", [kept]),
    ):
        group.beat("a", epoch, f"with {label}", **holding(tasks))
    group.beat("a", first, "without tasks")
    for member, epoch in (("a", first), ("a", second), ("a", first - 1), ("a", 9), ("b", first), ("nobody", second), ("", -1)):
        for label, partition in (("kept", kept), ("given", given)):
            group.commit(member, epoch, partition, (8, 9, 10), label)
    group.beat("a", -1)
    group.beat("b", second, "takes both")
    if kept:
        for step in broker.steps:
            step.outcome = _swapped(step.outcome)


def _swapped(value: Any, name: str = "") -> Any:
    """Partitions 0 and 1 by each other's number."""
    if isinstance(value, dict):
        return {key: _swapped(inner, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [_swapped(inner, name) for inner in value]
    return 1 - value if name in ("partitions", "partition_index") else value


@emptied
def offsets_of_members(broker: Broker) -> None:
    coordinators(broker)
    group = StreamsGroup(broker, "streams-offsets")
    other = StreamsGroup(broker, "streams-not-read")
    first = group.join("a")
    now = group.join("b")
    group.beat("a", first, **holding([0]))
    producer = Producer(broker, group.name).init()
    for member, epoch in (("a", now), ("a", first), ("a", first - 1), ("a", now + 1), ("b", first), ("nobody", now), ("", -1)):
        for topic in (group, other):
            named = {"name": topic.name, "topic_id": topic.topic_id}
            label, fields = f"{member} at {epoch} for {topic.name}", {"member_id": member, "generation_id_or_member_epoch": epoch}
            producer.commit_offset(group.name, named, 1, label, **fields)
            topics = [named | {"partitions": [{"partition_index": 0, "committed_offset": 2}]}]
            broker.ask("OffsetCommit", None, {"group_id": group.name, "topics": topics} | fields, label)
        asked = {"group_id": group.name, "member_id": member, "member_epoch": epoch, "topics": None}
        broker.each("OffsetFetch", {"groups": [asked]}, f"fetched by {member} at {epoch}", range(9, 99))
    producer.end(False)


@emptied
def standbys_lie_in_other_processes(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-standby", stateful=True)
    epochs = {"a": group.join("a"), "b": group.join("b", process_id="process of a")}

    def all_beat(label: str, **tasks: dict) -> None:
        for member, epoch in epochs.items():
            epochs[member] = group.beat(member, epoch, label, **tasks.get(member, {}))["member_epoch"]
        group.look(label)

    group.configure("one standby", streams_num_standby_replicas="1")
    all_beat("no other process")
    epochs["c"] = group.join("c")
    all_beat("another process")
    for member in "ba":
        group.beat(member, -1)
        del epochs[member]
    all_beat("the standby is to be active", c=holding([], [0]))
    all_beat("it has given up the standby", c=holding([]))


@emptied
def static_members(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-static")
    now = group.join("a", instance_id="i")
    group.join("b", instance_id="i")
    for member, epoch, instance in (
        ("b", now, "i"),
        ("a", now, "j"),
        ("b", -2, "i"),
        ("a", -2, "j"),
        ("a", -2, "i"),
        ("a", now, "i"),
    ):
        group.beat(member, epoch, instance_id=instance)
    group.look("away")
    now = group.join("b", instance_id="i", process_id="process of a")
    group.commit("b", now, 0, [9])
    group.look("back")
    group.beat("b", -2, instance_id="i")
    group.join("c", instance_id="i")
    group.look("back in another process")
    broker.ask("LeaveGroup", None, _leave(group.name, ("", "i")), "by its instance id")
    group.beat("c", -1, instance_id="i")
    group.look("gone")


@emptied
def a_static_member_drops_its_rack(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-rackless")
    group.join("a", instance_id="i", rack_id="here")
    group.beat("a", -2, instance_id="i")
    # The new process changes the epoch on both brokers.
    group.join("b", instance_id="i")
    group.look("back without its rack")


@emptied
def endpoints(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-endpoints", stateful=True)
    group.configure("one standby", streams_num_standby_replicas="1")
    epochs = {member: group.join(member, user_endpoint={"host": member, "port": 80}) for member in "ab"}
    epochs["c"] = group.join("c", process_id="process of a")

    def beat(member: str, label: str, known: int, **more) -> int:
        """The epoch of the endpoints, which each broker counts in its own way."""
        answer = group.beat(member, epochs[member], label, endpoint_information_epoch=known, **more)
        epochs[member] = answer["member_epoch"]
        return answer["endpoint_information_epoch"]

    known = beat("a", "knows none", -1)
    for member in "ab":
        beat(member, "knows them", known)
    beat("c", "is ahead", known + 9)
    beat("b", "moves", known, user_endpoint={"host": "moved", "port": 65535})
    known = beat("a", "knows the old ones", known)
    group.look("with endpoints")
    group.beat("b", -1)
    beat("a", "knows one that has left", known)
    group.join("a", "without its endpoint", endpoint_information_epoch=-1)


@emptied
def an_application_shuts_down(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-down")
    for how in ("staying", "leaving"):
        epochs = {member: group.join(member, how) for member in "ab"}
        group.beat("b", epochs["b"] if how == "staying" else -1, shutdown_application=True)
        group.beat("a", epochs["a"], f"hears of it, {how}")
        group.join("c", f"hears of it, {how}")
        for member in "cba":
            group.beat(member, -1)
    group.join("a", "an empty group has forgotten it")


@emptied
def topology_epochs(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-epochs")
    same, other = group.topology["subtopologies"][0], subtopology("1", group.name)
    group.join("a", topology=topology(same, epoch=1))
    for shape, epoch in ((other, 1), (same, 2), (other, 2), (same, 0), (other, 0)):
        group.join("b", topology=topology(shape, epoch=epoch))
    group.look("one is behind")
    for member in "ab":
        group.beat(member, -1)
    group.join("a", "an empty group, with another topology", topology=topology(other, epoch=2))


@emptied
def the_assignment_is_delayed(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-delayed")
    group.configure("for long", streams_initial_rebalance_delay_ms="600000")
    group.beat("a", group.join("a"))
    group.look("before the first assignment")
    group = StreamsGroup(broker, "streams-delayed-briefly")
    group.configure("briefly", streams_initial_rebalance_delay_ms="100")
    epoch = group.join("a")
    beat = {"group_id": group.name, "member_id": "a", "member_epoch": epoch}
    broker.eventually(HEARTBEAT, beat, lambda answer: answer["active_tasks"], "the first assignment")
    group.configure("a rest between assignments", streams_assignment_interval_ms="15000")
    group.join("b")
    group.look("the assignor rests")


@emptied
def configs_reach_the_members(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-told")
    epoch = group.join("a", client_tags=[{"key": "zone", "value": "1"}])
    for configs in (
        {"streams_task_offset_interval_ms": "20000", "streams_acceptable_recovery_lag": "5"}, {"streams_num_warmup_replicas": "1"},
        {"streams_rack_aware_assignment_tags": "zone"}, {"streams_rack_aware_assignment_tags": "zone,rack"},
    ):  # fmt: skip
        group.configure(f"{configs}", **configs)
        for group.version in broker.versions(HEARTBEAT):
            epoch = group.beat("a", epoch, f"after {configs}")["member_epoch"]


@emptied
def too_many_and_too_late(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-late")
    epochs = {member: group.join(member) for member in ("a", "b", "c", "too many", "c")}
    for member in "bc":
        group.beat(member, -1)
    group.configure("short sessions", streams_session_timeout_ms="1000", streams_heartbeat_interval_ms="100")
    epoch = group.beat("a", epochs["a"])["member_epoch"]
    broker.until(lambda: not group.described()["members"], "the end of the session")
    group.beat("a", epoch)
    group.look("fenced")


@emptied
def a_member_that_keeps_its_task_is_removed(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-stubborn", 2)
    first, second = group.join("a", rebalance_timeout_ms=200), group.join("b")
    broker.main.exchange(HEARTBEAT, 1, {"group_id": group.name, "member_id": "a", "member_epoch": first})
    broker.until(lambda: len(group.described()["members"]) == 1, "the end of the rebalance timeout")
    group.beat("a", first)
    group.beat("b", second)


@emptied
def descriptions_of_topologies_need_a_plugin(broker: Broker) -> None:
    group = StreamsGroup(broker, "streams-drawn")
    group.join("a")
    node = {"name": "source", "node_type": 1, "source_topics": [group.name]}
    drawn = {"subtopologies": [{"subtopology_id": "0", "nodes": [node]}]}
    broker.each(
        "StreamsGroupTopologyDescriptionUpdate", {"group_id": group.name, "member_id": "a", "topology_description": drawn}
    )
    everything = {"include_topology_description": True, "include_authorized_operations": True}
    broker.each("StreamsGroupDescribe", {"group_ids": [group.name, "nothing"]} | everything, "with everything")
