"""A transactional producer by hand, in either version of the protocol: 1 adds its partitions itself, 2 has an epoch for each transaction."""

from batches import TRANSACTIONAL
from brokers import Broker, Connection

from .setup import batch, produce_body

PROTOCOLS = (1, 2)
# No transaction ends by itself while the scenarios run.
TIMEOUT_MS = 900_000
# The id of no producer.
FOREIGN = 1 << 40
SET_UP = "set up"


class Producer:
    """Each request is a step. `more` overrules its fields; an answer that brings a new epoch is taken up."""

    def __init__(self, broker: Broker, name: str, protocol: int = 2, connection: Connection | None = None):
        self.broker, self.name, self.protocol, self.connection = broker, name, protocol, connection or broker.main
        self.id, self.epoch, self.sequences = -1, -1, {}

    @property
    def identity(self) -> dict:
        return {"transactional_id": self.name, "producer_id": self.id, "producer_epoch": self.epoch}

    def _take(self, answer: dict) -> None:
        if answer.get("error_code") == 0 and answer.get("producer_id", -1) >= 0:
            self.id, self.epoch, self.sequences = answer["producer_id"], answer["producer_epoch"], {}
        self.settled()

    def init(self, label: str = SET_UP, version: int = 5, **more) -> Producer:
        body = {"transactional_id": self.name, "transaction_timeout_ms": TIMEOUT_MS} | more
        self._take(self.connection.ask("InitProducerId", version, body, label))
        return self

    def add(self, topics: dict[str, list[int]], label: str = SET_UP, version: int = 3, verify_only: bool = False, **more) -> None:
        fields = self.identity | {"topics": [{"name": name, "partitions": numbers} for name, numbers in topics.items()]} | more
        body = {f"v3_and_below_{name}": value for name, value in fields.items()}
        body["transactions"] = [fields | {"verify_only": verify_only}]
        self.connection.ask("AddPartitionsToTxn", version, body, label)

    def add_offsets(self, group: str, label: str = SET_UP, version: int = 4, **more) -> None:
        self.connection.ask("AddOffsetsToTxn", version, self.identity | {"group_id": group} | more, label)

    def produce(self, topic: str, label: str = SET_UP, version: int | None = None, partition: int = 0, **more) -> None:
        """One record, whether the partition was added or not."""
        fields = self.identity | {"sequence": self.sequences.get((topic, partition), 0), "topic_id": None} | more
        data = batch(
            b"x", attributes=TRANSACTIONAL, producer=(fields["producer_id"], fields["producer_epoch"], fields["sequence"])
        )
        version = version or 10 + self.protocol
        body = produce_body(topic, data, partition, topic_id=fields["topic_id"] if version >= 13 else None)
        answer = self.connection.ask("Produce", version, body | {"transactional_id": fields["transactional_id"]}, label)
        if answer and answer["responses"][0]["partition_responses"][0]["error_code"] == 0:
            self.sequences[topic, partition] = fields["sequence"] + 1

    def write(self, topic: str, label: str = SET_UP, partition: int = 0) -> None:
        """One record, as the protocol wants it."""
        if self.protocol == 1:
            self.add({topic: [partition]}, label)
        self.produce(topic, label, partition=partition)

    def commit_offset(
        self, group: str, topic: dict, offset: int, label: str = SET_UP, version: int | None = None, **more
    ) -> None:
        """`topic` has a name and an id."""
        topics = [topic | {"partitions": [{"partition_index": 0, "committed_offset": offset, "committed_metadata": "m"}]}]
        body = self.identity | {"group_id": group, "topics": topics} | more
        self.connection.ask("TxnOffsetCommit", 3 + self.protocol if version is None else version, body, label)

    def end(self, commit: bool, label: str = SET_UP, version: int | None = None, **more) -> None:
        body = self.identity | {"committed": commit} | more
        self._take(self.connection.ask("EndTxn", 3 + self.protocol if version is None else version, body, label))

    def mark(self, topic: str, label: str, version: int | None = None, **more) -> None:
        """An abort marker for partition 0, past the coordinator."""
        marker = {"producer_id": self.id, "producer_epoch": self.epoch, "topics": [{"name": topic, "partition_indexes": [0]}]}
        self.connection.ask("WriteTxnMarkers", version, {"markers": [marker | more]}, label)

    def describe(self, label: str) -> None:
        self.connection.ask("DescribeTransactions", 0, {"transactional_ids": [self.name]}, label)

    def state(self) -> str:
        """No step."""
        answer = self.broker.main.exchange("DescribeTransactions", 0, {"transactional_ids": [self.name]})
        return answer["transaction_states"][0]["transaction_state"]

    def settled(self) -> None:
        """Until the markers of an end are out: the client is answered before."""
        self.broker.until(lambda: not self.state().startswith("Prepare"), f"the end of {self.name}")


def producers_of(broker: Broker, topic: str, label: str) -> None:
    broker.ask("DescribeProducers", 0, {"topics": [{"name": topic, "partition_indexes": [0]}]}, label)
