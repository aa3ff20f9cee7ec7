"""What the scenarios of consumer, share and streams groups have in common."""

import functools

from brokers import Broker

from .groups import _leave
from .setup import coordinator, create, gone, settled

GROUP, SET, DELETE = 32, 0, 1


def emptied(scenario):
    """Removes the members that a scenario leaves. Their sessions would end during a later one, on each broker at another step."""

    def listed(broker: Broker) -> dict[str, str]:
        return {it["group_id"]: it["group_type"].title() for it in broker.main.exchange("ListGroups", 5, {})["groups"]}

    @functools.wraps(scenario)
    def run(broker: Broker) -> None:
        coordinator(broker)
        before = listed(broker)
        scenario(broker)
        for name, kind in listed(broker).items():
            if name not in before:
                _remove_members(broker, name, kind)

    return run


def _remove_members(broker: Broker, name: str, kind: str) -> None:
    asked = ("DescribeGroups", 5, {"groups": [name]}) if kind == "Classic" else (f"{kind}GroupDescribe", 1, {"group_ids": [name]})
    members = [member["member_id"] for member in broker.main.exchange(*asked)["groups"][0]["members"]]
    if kind in ("Share", "Streams"):
        for member in members:
            broker.main.exchange(f"{kind}GroupHeartbeat", 1, {"group_id": name, "member_id": member, "member_epoch": -1})
    elif members:
        # All at once: one by one, their order would decide whether the group turns classic.
        broker.main.exchange("LeaveGroup", 5, _leave(name, *((member, None) for member in members)))


def configure(broker: Broker, group: str, label: str, configs: dict[str, str | None], **more) -> None:
    """None removes a key."""
    rows = [{"name": key, "value": value, "config_operation": DELETE if value is None else SET} for key, value in configs.items()]
    resource = {"resource_type": GROUP, "resource_name": group, "configs": rows}
    broker.ask("IncrementalAlterConfigs", None, {"resources": [resource]} | more, label)


class AnyGroup:
    """A group that reads a topic of its own name."""

    def __init__(self, broker: Broker, name: str, partitions: int = 1, **topic_configs: str):
        coordinator(broker)
        self.broker, self.name, self.topic_id = broker, name, create(broker, name, partitions, **topic_configs)
        broker.fence()  # Apache Kafka's coordinators hear of a topic after its partitions.

    def configure(self, label: str, **configs: str | None) -> None:
        configure(self.broker, self.name, label, {key.replace("_", "."): value for key, value in configs.items()})
        self.broker.fence()

    def commit(self, member: str, epoch: int, partition: int, versions=None, label: str = "") -> None:
        topic = {
            "name": self.name,
            "topic_id": self.topic_id,
            "partitions": [{"partition_index": partition, "committed_offset": 1}],
        }
        body = {"group_id": self.name, "member_id": member, "generation_id_or_member_epoch": epoch, "topics": [topic]}
        self.broker.each("OffsetCommit", body, f"{self.name}: {member[:6]} at {epoch} for {label or partition}", versions)

    def grow(self, partitions: int) -> None:
        topics = [{"name": self.name, "count": partitions, "assignments": None}]
        self.broker.ask("CreatePartitions", None, {"topics": topics, "timeout_ms": 9999}, f"{self.name} grows")
        settled(self.broker, self.name, partitions)
        self.broker.fence()

    def delete_topic(self) -> None:
        self.broker.ask("DeleteTopics", 5, {"topic_names": [self.name], "timeout_ms": 9999}, f"without topic {self.name}")
        gone(self.broker, self.name)
        self.broker.fence()
