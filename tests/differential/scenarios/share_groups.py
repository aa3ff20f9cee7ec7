"""ShareGroupHeartbeat and ShareGroupDescribe (KIP-932).

Members that read the same topic share its only partition: who gets which of several is each broker's own choice."""

from brokers import Broker

from .any_group import emptied
from .setup import create
from .share_consumer import ShareGroup


@emptied
def heartbeats_refused(broker: Broker) -> None:
    group = ShareGroup(broker, "share-refused")
    for wrong in (
        {"group_id": ""}, {"group_id": " "}, {"member_id": ""}, {"member_id": " "}, {"rack_id": ""},
        {"subscribed_topic_names": None}, {"subscribed_topic_names": []},
    ):  # fmt: skip
        broker.each(
            "ShareGroupHeartbeat", group.body("a", 0, subscribed_topic_names=[group.name]) | wrong, f"a join with {wrong}"
        )
    for epoch in (1, -1, -2):
        group.beat("a", epoch)
    group.look("nothing was made")
    broker.each("ShareGroupDescribe", {"group_ids": ["", "nothing", "nothing"]}, "of nothing")


@emptied
def members_come_and_go(broker: Broker) -> None:
    group = ShareGroup(broker, "share-members")
    first = group.assigned("a", group.join("a", rack_id="here"))
    group.look("alone")
    group.beat("a", first)
    group.beat("a", first, subscribed_topic_names=[group.name], rack_id="there")
    group.join("b")
    group.look("one has yet to hear of the other")
    now = group.beat("a", first)["member_epoch"]
    for epoch in (first, first - 1, now + 1, now):
        group.beat("a", epoch)
    group.beat("nobody", now)
    for member in ("b", "c", "too many", "c"):
        group.join(member)
    broker.each("ShareGroupDescribe", {"group_ids": [group.name], "include_authorized_operations": True}, "full")
    for member in ("nobody", "a", "a", "b"):
        group.beat(member, -1)
    group.look("two have left")
    group.beat("c", -1)
    group.look("empty")
    group.join("a")


@emptied
def subscriptions_and_topics_change(broker: Broker) -> None:
    group = ShareGroup(broker, "share-changing")
    epoch = group.join("a", subscribed_topic_names=["share-later", "not/a/name"])
    group.look("no topic is there")
    create(broker, "share-later", 2)
    broker.fence()
    epoch = group.assigned("a", epoch, 2)
    epoch = group.beat("a", epoch, subscribed_topic_names=["share-later", group.name, group.name])["member_epoch"]
    epoch = group.assigned("a", epoch, 3)
    group.grow(3)
    epoch = group.assigned("a", epoch, 5)
    group.offsets("new partitions of a known topic begin at 0")
    epoch = group.beat("a", epoch, subscribed_topic_names=[group.name])["member_epoch"]
    group.look("one topic less")
    group.delete_topic()
    epoch = group.beat("a", epoch)["member_epoch"]
    group.offsets("its topic is deleted")
    group.beat("a", epoch, subscribed_topic_names=[])
    group.look("subscribed to nothing")


@emptied
def every_member_and_every_partition_is_used(broker: Broker) -> None:
    group = ShareGroup(broker, "share-spread", 6)
    epochs = {"a": group.assigned("a", group.join("a"), 6)}

    def beat(member: str) -> None:
        body = group.body(member, epochs.get(member, 0), subscribed_topic_names=[group.name])
        epochs[member] = broker.main.exchange("ShareGroupHeartbeat", 1, body)["member_epoch"]

    for new in "bc":
        for member in (new, *epochs):
            beat(member)
        shares = [member["assignment"]["topic_partitions"][0]["partitions"] for member in group.described()["members"]]
        broker.note(f"with {new}", epochs=dict(epochs), sizes=sorted(map(len, shares)), partitions=sum(shares, []))


@emptied
def a_silent_member_is_removed(broker: Broker) -> None:
    group = ShareGroup(broker, "share-silent")
    epoch = group.assigned("a", group.join("a"))
    group.configure("short sessions", share_session_timeout_ms="1000", share_heartbeat_interval_ms="100")
    group.beat("a", epoch)
    broker.until(lambda: not group.described()["members"], "the end of the session")
    group.beat("a", epoch)
    group.look("fenced")
