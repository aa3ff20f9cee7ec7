"""The steps that write_release_fixture.py and write_release_incidents.py share."""

import shutil
from pathlib import Path

import nodes
from clients import idempotent_producer, produce
from readers import QUIET
from release_fixtures import ask
from transactions import CLIENT_TIMEOUT

SMALL_SEGMENTS = {"internal.segment.bytes": "1024", "index.interval.bytes": "128"}


def create_topic(node: nodes.Node, name: str, configs: dict[str, str] | None = None, partitions: int = 1) -> None:
    entries = [{"name": key, "value": value} for key, value in (configs or {}).items()]
    topic = {"name": name, "num_partitions": partitions, "replication_factor": 1, "configs": entries}
    ask(node, "CreateTopics", 7, {"topics": [topic], "timeout_ms": 30_000})


def values(prefix: str, count: int) -> list[str]:
    return [f"{prefix}-{it}" for it in range(count)]


def produce_keyed(node: nodes.Node, topic: str, records: list[str | None], codec: str = "none") -> None:
    """The key of each value is its index."""
    producer = idempotent_producer(node.bootstrap, {"compression.type": codec} | QUIET)
    produce(producer, topic, records, CLIENT_TIMEOUT, lambda index: {"key": str(index), "headers": {"codec": codec}})


def copy_files(node: nodes.Node, target: Path) -> None:
    for name in ("data", "tier", "backup"):
        if (node.home / name).exists():
            shutil.copytree(node.home / name, target / name)
