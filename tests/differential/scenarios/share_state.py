"""The share coordinator: FindCoordinator for a share partition, and the five APIs by which brokers keep its state."""

from brokers import UNKNOWN_ID, Broker

from .any_group import AnyGroup
from .setup import share_coordinators

AVAILABLE, ACKNOWLEDGED, ARCHIVING, ARCHIVED = 0, 2, 3, 4
INITIALIZE, READ, WRITE, DELETE = (f"{verb}ShareGroupState" for verb in ("Initialize", "Read", "Write", "Delete"))
SUMMARY = "ReadShareGroupStateSummary"


class _State(AnyGroup):
    def __init__(self, broker: Broker, name: str):
        share_coordinators(broker)
        super().__init__(broker, name, 3)

    def ask(self, api: str, label: str, **fields) -> None:
        body = {"group_id": self.name, "topics": [{"topic_id": self.topic_id, "partitions": [{"partition": 0} | fields]}]}
        self.broker.each(api, body, f"{self.name}: {label}")

    def write(self, start: int, *batches: tuple[int, int, int, int], **more) -> None:
        """A batch is (first offset, last offset, state, delivery count)."""
        rows = [dict(zip(("first_offset", "last_offset", "delivery_state", "delivery_count"), one)) for one in batches]
        self.ask(WRITE, f"from {start} {batches} {more}", start_offset=start, state_batches=rows, **more)

    def look(self, label: str, leader_epoch: int = 0) -> None:
        for api in (SUMMARY, READ, SUMMARY):
            self.ask(api, label, leader_epoch=leader_epoch)


def coordinators_by_key(broker: Broker) -> None:
    share_coordinators(broker)
    made = UNKNOWN_ID
    keys = (f"g:{made}:0", f"g:with:colons:{made}:1", f":{made}:0", f" :{made}:0", f"g:{made}:-1", f"g:{made}:x", f"g:{made}:",
            f"g:{made}", f"g:{made}:2147483648", "g:short:0", f"g:{made}AAAA:0", "g::0", "g", "")  # fmt: skip
    for key in keys:
        broker.each("FindCoordinator", {"key_type": 2, "key": key, "coordinator_keys": [key]}, f"share key {key!r}", (3, 5, 6))
    broker.ask(
        "FindCoordinator", None, {"key_type": 2, "coordinator_keys": [keys[0], "g", keys[0]]}, "right and wrong share keys"
    )


def the_topic_of_the_state(broker: Broker) -> None:
    share_coordinators(broker)
    name = "__share_group_state"
    broker.ask("Metadata", None, {"topics": [{"name": name}]}, name)
    broker.ask(
        "DescribeConfigs", None, {"resources": [{"resource_type": 2, "resource_name": name, "configuration_keys": None}]}, name
    )


def from_nothing_to_nothing(broker: Broker) -> None:
    state = _State(broker, "state-life")
    state.look("never initialised")
    state.write(0, (0, 1, ACKNOWLEDGED, 1))
    state.ask(DELETE, "never initialised")
    for start in (-1, 5, 2):
        state.ask(INITIALIZE, f"at {start}", state_epoch=0, start_offset=start)
        state.look(f"initialised at {start}")
        state.write(7, (8, 9, ARCHIVED, 1), delivery_complete_count=2)
        state.look(f"written after {start}")
    state.ask(DELETE, "there")
    state.look("deleted")
    state.write(0)


def epochs_fence(broker: Broker) -> None:
    state = _State(broker, "state-epochs")
    for epoch in (5, 4, 5):
        state.ask(INITIALIZE, f"state epoch {epoch}", state_epoch=epoch, start_offset=0)
    for leader_epoch in (3, 2, 3):
        state.look(f"read by leader {leader_epoch}", leader_epoch)
    for start, (leader_epoch, state_epoch) in enumerate(((2, 5), (3, 4), (2, 4), (3, 5), (4, 5), (3, 5), (4, 6), (4, 5))):
        state.write(start, leader_epoch=leader_epoch, state_epoch=state_epoch)
        state.ask(SUMMARY, f"after {leader_epoch} and {state_epoch}")
    state.ask(INITIALIZE, "again", state_epoch=7, start_offset=1)
    state.look("an old leader after a new beginning", 1)
    state.ask(DELETE, "with its epochs")
    state.ask(INITIALIZE, "after the end", state_epoch=1, start_offset=1)
    state.look("the epochs are forgotten")


def batches_are_merged(broker: Broker) -> None:
    state = _State(broker, "state-merged")
    state.ask(INITIALIZE, "set up", start_offset=100)
    for done, (start, *batches) in enumerate((
        (100, (100, 109, AVAILABLE, 1)),
        (100, (110, 119, AVAILABLE, 1), (130, 139, AVAILABLE, 2)),
        (100, (103, 105, ACKNOWLEDGED, 1)),
        (100, (100, 119, AVAILABLE, 1)),
        (100, (105, 134, AVAILABLE, 2)),
        (100, (108, 108, ARCHIVING, 2), (107, 110, ACKNOWLEDGED, 2), (110, 112, ARCHIVED, 2)),
        (104,),
        (-1, (150, 150, ARCHIVED, 0)),
        (109, (90, 95, ARCHIVED, 5), (100, 109, ARCHIVED, 5)),
        (105, (105, 106, AVAILABLE, 3)),
        (200,),
    )):  # fmt: skip
        state.write(start, *batches, delivery_complete_count=done)
        state.look(f"after {start} {batches}")


def many_partitions_at_once(broker: Broker) -> None:
    state = _State(broker, "state-many")
    known, unknown = (
        {"topic_id": made, "partitions": [{"partition": index} for index in indexes]}
        for made, indexes in ((state.topic_id, (0, 1, 2, 3, -1)), (UNKNOWN_ID, (0,)))
    )
    for api in (INITIALIZE, WRITE, READ, SUMMARY, DELETE):
        broker.each(api, {"group_id": state.name, "topics": [known, unknown]}, "right and wrong")
        broker.each(api, {"group_id": state.name, "topics": [known, unknown | {"partitions": []}]}, "one topic is empty")


def the_topic_is_deleted(broker: Broker) -> None:
    state = _State(broker, "state-orphan")
    state.ask(INITIALIZE, "set up", start_offset=0)
    state.delete_topic()
    state.look("of no topic")
    state.write(1)
    state.ask(DELETE, "of no topic")
