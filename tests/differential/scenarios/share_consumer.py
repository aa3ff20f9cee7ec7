"""A share group and its consumers by hand (KIP-932)."""

from batches import batch
from brokers import Broker, Connection, Step

from .any_group import AnyGroup
from .setup import fill, share_coordinators

GAP, ACCEPT, RELEASE, REJECT, RENEW = range(5)
WHOLE_BATCHES, RECORD_LIMIT = 0, 1
OPEN, CLOSE = 0, -1
# What a fetch with IsRenewAck must ask for.
RENEWING = {"is_renew_ack": True, "max_bytes": 0, "min_bytes": 0, "max_records": 0, "max_wait_ms": 0}
# A fetch that expects records ends when they come; one that expects none gives the broker a moment to be wrong.
LONG_MS, SHORT_MS = 4000, 30


class ShareGroup(AnyGroup):
    def __init__(self, broker: Broker, name: str, partitions: int = 1, **topic_configs: str):
        share_coordinators(broker)
        super().__init__(broker, name, partitions, **topic_configs)

    def body(self, member: str, epoch: int, **more) -> dict:
        return {"group_id": self.name, "member_id": member, "member_epoch": epoch} | more

    def beat(self, member: str, epoch: int, **more) -> dict:
        label = f"{self.name}: {member} at {epoch} {more}"
        return self.broker.ask("ShareGroupHeartbeat", None, self.body(member, epoch, **more), label)

    def join(self, member: str, **more) -> int:
        """Its epoch."""
        return self.beat(member, 0, **({"subscribed_topic_names": [self.name]} | more))["member_epoch"]

    def assigned(self, member: str, epoch: int, partitions: int = 1) -> int:
        """Until the member has so many partitions, whose state has to be written first. Its epoch then."""
        body = self.body(member, epoch)

        def ready(answer: dict) -> bool:
            body["member_epoch"] = answer["member_epoch"]
            topics = (answer["assignment"] or {}).get("topic_partitions", [])
            return sum(len(topic["partitions"]) for topic in topics) == partitions

        label = f"{self.name}: {partitions} partitions for {member}"
        return self.broker.eventually("ShareGroupHeartbeat", body, ready, label)["member_epoch"]

    def look(self, label: str) -> None:
        self.broker.each("ShareGroupDescribe", {"group_ids": [self.name]}, f"{self.name}: {label}")

    def described(self) -> dict:
        return self.broker.main.exchange("ShareGroupDescribe", 1, {"group_ids": [self.name]})["groups"][0]

    def start_at(self, *offsets: int, label: str = "set up") -> ShareGroup:
        """Of the partitions from 0 on. It makes the group, too."""
        partitions = [{"partition_index": index, "start_offset": offset} for index, offset in enumerate(offsets)]
        body = {"group_id": self.name, "topics": [{"topic_name": self.name, "partitions": partitions}]}
        self.broker.ask("AlterShareGroupOffsets", None, body, f"{self.name}: {label}")
        return self

    def offsets(self, label: str) -> None:
        self.broker.each(
            "DescribeShareGroupOffsets", {"groups": [{"group_id": self.name, "topics": None}]}, f"{self.name}: {label}"
        )

    def write(self, *sizes: int, partition: int = 0) -> ShareGroup:
        """A batch of so many records for each size."""
        fill(self.broker, self.name, *(batch(*[b"%d" % index for index in range(size)]) for size in sizes), partition=partition)
        return self

    def consumer(self, member: str = "a", version: int | None = None, connection: Connection | None = None) -> Consumer:
        return Consumer(self, member, version, connection or self.broker.connection())


class Consumer:
    """A share session on a connection of its own. An acknowledgement is (first offset, last offset, types…).

    `more` overrules the fields of a request; the session's epoch goes on wherever the request as a whole was taken."""

    def __init__(self, group: ShareGroup, member: str, version: int | None, connection: Connection, group_id: str = ""):
        self.group, self.member, self.connection, self.epoch = group, member, connection, OPEN
        self.group_id = group_id or group.name
        self.version = version or group.broker.versions("ShareFetch")[-1]

    def __enter__(self) -> Consumer:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.exchange("ShareAcknowledge", self.version, self.body(share_session_epoch=CLOSE))
        self.connection.close()

    def topics(self, *acks: tuple, partitions: tuple[int, ...] = (0,)) -> list[dict]:
        batches = [{"first_offset": first, "last_offset": last, "acknowledge_types": list(types)} for first, last, *types in acks]
        rows = [{"partition_index": index, "acknowledgement_batches": batches} for index in partitions]
        return [{"topic_id": self.group.topic_id, "partitions": rows}]

    def body(self, **more) -> dict:
        return {"group_id": self.group_id, "member_id": self.member, "share_session_epoch": self.epoch} | more

    def fetch_body(self, *acks: tuple, **more) -> dict:
        usual = {"max_wait_ms": LONG_MS, "min_bytes": 1, "max_bytes": 1 << 20, "max_records": 500, "batch_size": 500}
        return self.body(**(usual | {"topics": self.topics(*acks)} | more))

    def fetch(self, label: str, *acks: tuple, **more) -> dict:
        """Expects records, or an error."""
        return self._ask("ShareFetch", self.fetch_body(*acks, **more), label)

    def fetch_nothing(self, label: str, *acks: tuple, **more) -> dict:
        return self.fetch(label, *acks, **({"max_wait_ms": SHORT_MS} | more))

    def awaits(self, label: str) -> None:
        """Fetches until records come; only that is a step. Apache Kafka does not wake a fetch for all that is released."""
        answers = []

        def came() -> bool:
            answers.append(self.unnoted("ShareFetch", self.fetch_body(max_wait_ms=SHORT_MS)))
            return bool(acquired(answers[-1]))

        self.group.broker.until(came, label)
        self.group.broker.steps.append(Step("ShareFetch", self.version, f"{self.group.name}: {self.member} {label}", answers[-1]))

    def acknowledge(self, label: str, *acks: tuple, **more) -> dict:
        return self._ask("ShareAcknowledge", self.body(**({"topics": self.topics(*acks)} | more)), label)

    def unnoted(self, api: str, body: dict) -> dict:
        """No step."""
        return self._taken(body, self.connection.exchange(api, self.version, body))

    def _ask(self, api: str, body: dict, label: str) -> dict:
        return self._taken(body, self.connection.ask(api, self.version, body, f"{self.group.name}: {self.member} {label}"))

    def _taken(self, body: dict, answer: dict) -> dict:
        if answer.get("error_code") == 0:
            self.epoch = body["share_session_epoch"] + 1
        return answer


def acquired(answer: dict) -> dict[int, int]:
    """Delivery counts by offset."""
    ranges = [one for topic in answer["responses"] for part in topic["partitions"] for one in part["acquired_records"]]
    return {offset: one["delivery_count"] for one in ranges for offset in range(one["first_offset"], one["last_offset"] + 1)}
