"""A streams group and its members by hand (KIP-1071)."""

from brokers import Broker

from .any_group import AnyGroup
from .setup import create

HEARTBEAT = "StreamsGroupHeartbeat"


def subtopology(name: str, *sources: str, **more) -> dict:
    return {"subtopology_id": name, "source_topics": list(sources)} | more


def topology(*subtopologies: dict, epoch: int = 0) -> dict:
    return {"epoch": epoch, "subtopologies": list(subtopologies)}


def holding(active: list[int], standby: list[int] | None = None, of: str = "0") -> dict:
    """The three lists of a member's tasks."""
    roles = {"active_tasks": active, "standby_tasks": standby, "warmup_tasks": None}
    return {role: [{"subtopology_id": of, "partitions": tasks}] if tasks else [] for role, tasks in roles.items()}


def join_body(group: str, member: str, shape: dict | None, **more) -> dict:
    usual = {"rebalance_timeout_ms": 30000, "topology": shape, "process_id": f"process of {member}", "client_tags": []}
    return {"group_id": group, "member_id": member, "member_epoch": 0} | usual | holding([]) | more


class StreamsGroup(AnyGroup):
    """Its topology reads the group's topic, and has a store if it is `stateful`."""

    def __init__(self, broker: Broker, name: str, partitions: int = 1, stateful: bool = False):
        stores = [{"name": f"{name}-changelog"}] if stateful else []
        for store in stores:
            create(broker, store["name"], partitions)
        super().__init__(broker, name, partitions)
        self.topology = topology(subtopology("0", name, state_changelog_topics=stores))
        self.version: int | None = None

    def beat(self, member: str, epoch: int, label: str = "", **more) -> dict:
        body = {"group_id": self.name, "member_id": member, "member_epoch": epoch} | more
        return self.broker.ask(HEARTBEAT, self.version, body, f"{self.name}: {member} at {epoch} {label or more}")

    def join(self, member: str, label: str = "", **more) -> int:
        """Its epoch."""
        body = join_body(self.name, member, self.topology) | more
        return self.broker.ask(HEARTBEAT, self.version, body, f"{self.name}: {member} joins {label or more}")["member_epoch"]

    def look(self, label: str) -> None:
        self.broker.each("StreamsGroupDescribe", {"group_ids": [self.name]}, f"{self.name}: {label}")

    def described(self) -> dict:
        return self.broker.main.exchange("StreamsGroupDescribe", 1, {"group_ids": [self.name]})["groups"][0]
