"""A tiered topic (KIP-405) with small segments, and the broker properties that it needs."""

import nodes
from apache import PEERS
from batches import TIMESTAMP, batch, record
from brokers import Broker

from .configs import DELETE, SET, TOPIC
from .fetch import FAR, _body
from .remote_log_metadata import PARTITIONS, states
from .setup import create, fill

SETTINGS = {
    "remote.log.storage.system.enable": "true",
    "remote.log.metadata.manager.listener.name": "PLAINTEXT",
    "rlmm.config.remote.log.metadata.topic.num.partitions": str(PARTITIONS),
    "rlmm.config.remote.log.metadata.topic.replication.factor": "1",
    "rlmm.config.remote.log.metadata.topic.min.isr": "1",
    "remote.log.manager.task.interval.ms": "300",
    "remote.fetch.max.wait.ms": "4000",
    "log.retention.check.interval.ms": "300",
    "log.initial.task.delay.ms": "300",
}
LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = SPECIAL = range(-1, -7, -1)
TIMEOUT = 60


def numbered(number: int, start: int = TIMESTAMP) -> bytes:
    """A batch of two records, 10 ms apart. The batches are a second apart."""
    value, timestamp = b"%0120d" % number, start + 1000 * number
    records = record(value) + record(value, delta=1, time=10)
    return batch(records=records, count=2, timestamp=timestamp, max_timestamp=timestamp + 10)


BATCH_BYTES = len(numbered(0))
SEGMENT_BYTES = 3 * BATCH_BYTES
CONFIGS = {
    "remote_storage_enable": "true",
    "internal_segment_bytes": "1024",
    "local_retention_bytes": "1000",
    "index_interval_bytes": "100",
    # Transaction markers are much younger than the batches, which would roll a segment.
    "segment_ms": str(FAR),
}


def add_store(node: nodes.Node) -> None:
    root = node.home / "store"
    root.mkdir()
    if isinstance(node, nodes.Apache):
        node.properties |= {
            "remote.log.storage.manager.class.name": "org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
            "remote.log.storage.manager.class.path": f"{PEERS}/local-tiered-storage/*",
            "rsm.config.dir": str(root),
        }
    else:
        node.properties |= {"rsm.config.storage.backend.class": "directory", "rsm.config.storage.root": str(root)}


def config_rows(configs: dict[str, str | None]) -> list[dict]:
    return [{"name": key.replace("_", "."), "value": value} for key, value in configs.items()]


def alter_body(name: str, configs: dict[str, str | None], kind: int = TOPIC) -> dict:
    """None removes a config."""
    rows = [row | {"config_operation": DELETE if row["value"] is None else SET} for row in config_rows(configs)]
    return {"resources": [{"resource_type": kind, "resource_name": name, "configs": rows}]}


def alter(broker: Broker, name: str, configs: dict[str, str | None], kind: int = TOPIC, **more) -> dict:
    body = alter_body(name, configs, kind) | more
    return broker.ask("IncrementalAlterConfigs", None, body, f"{name}: {configs}")["responses"][0]


class TieredTopic:
    def __init__(self, broker: Broker, name: str):
        self.broker, self.name = broker, name
        self.id = broker.main.exchange("Metadata", 12, {"topics": [{"name": name}]})["topics"][0]["topic_id"]

    @classmethod
    def create(cls, broker: Broker, name: str, partitions: int = 1, **configs: str) -> TieredTopic:
        create(broker, name, partitions, **(CONFIGS | configs))
        return cls(broker, name)

    def write(self, numbers: range, partition: int = 0, start: int = TIMESTAMP) -> None:
        fill(self.broker, self.name, *(numbered(it, start) for it in numbers), partition=partition)

    def fill(self, partition: int = 0) -> TieredTopic:
        """Segments 0, 6 and 12 are only remote, 18 is remote and local, and 24 is active. The log ends at 28."""
        self.write(range(14), partition)
        self.until_tiered(18, 23, partition)
        return self

    def alter(self, **configs: str | None) -> None:
        response = alter(self.broker, self.name, configs)
        assert response["error_code"] == 0, response
        self.broker.fence()

    def lookup_body(self, timestamp: int, partition: int = 0, **more) -> dict:
        topic = {"name": self.name, "partitions": [{"partition_index": partition, "timestamp": timestamp}]}
        return {"replica_id": -1, "topics": [topic], "timeout_ms": 4000} | more

    def offset(self, timestamp: int, partition: int = 0) -> int:
        """Not a step."""
        response = self.broker.main.exchange("ListOffsets", 11, self.lookup_body(timestamp, partition), TIMEOUT)
        return response["topics"][0]["partitions"][0]["offset"]

    def until(self, timestamp: int, offset: int, partition: int = 0) -> None:
        what = f"offset {offset} for timestamp {timestamp} of {self.name}"
        self.broker.until(lambda: self.offset(timestamp, partition) == offset, what, TIMEOUT)

    def until_tiered(self, local_start: int, highest_remote: int, partition: int = 0) -> None:
        self.until(LATEST_TIERED, highest_remote, partition)
        self.until(EARLIEST_LOCAL, local_start, partition)

    def until_segments(self, count: int, state: int) -> None:
        what = f"state {state} for {count} segments of {self.name}"
        self.broker.until(lambda: states(self.broker, self.id).count(state) >= count, what, TIMEOUT)

    def fetch_body(self, version: int, *partitions: dict, **more) -> dict:
        return _body(version, self.name, self.id, *partitions, **more)

    def fetch(self, label: str, *partitions: dict, versions=None, **more) -> list[dict]:
        return self.broker.each("Fetch", lambda it: self.fetch_body(it, *partitions, **more), f"{self.name}: {label}", versions)

    def look(self, label: str, *offsets: int) -> None:
        """Compares the log's bounds, a timestamp lookup, the first epoch and the records at these offsets."""
        for timestamp in (*SPECIAL, TIMESTAMP):
            self.broker.ask("ListOffsets", None, self.lookup_body(timestamp), f"{self.name}: {label}, timestamp {timestamp}")
        self.end_of_epoch(label, 0)
        for offset in offsets:
            self.fetch(f"{label}, offset {offset}", {"fetch_offset": offset}, versions=(17,))

    def end_of_epoch(self, label: str, epoch: int) -> None:
        body = {"topics": [{"topic": self.name, "partitions": [{"leader_epoch": epoch}]}]}
        self.broker.each("OffsetForLeaderEpoch", body, f"{self.name}: {label}, epoch {epoch}")
