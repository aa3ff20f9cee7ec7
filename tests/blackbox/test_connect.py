"""Distributed Kafka Connect copies a file through a topic into another file. A restarted worker resumes from its offsets."""

import json
import urllib.error
import urllib.request
from pathlib import Path

import nodes
import pytest
import transactions
from confluent_kafka.admin import ConfigResource, ResourceType
from programs import Program

pytestmark = pytest.mark.full

INTERNAL = ("config", "offset", "status")
CONNECTORS = "org.apache.kafka.connect.file.FileStream"
# A worker that replaces a killed one can wait 70 s for the broker to abort that worker's transaction.
# This limit also outlasts Connect's own of 90 s, because an abandoned request delays a worker's shutdown by up to 60 s.
REQUEST_TIMEOUT = 100


class Worker(Program):
    def __init__(self, home: Path, bootstrap: str, name: str, security: dict[str, str] | None = None, more=None):
        self.address = f"http://127.0.0.1:{nodes.free_port()}"
        internal = {f"{what}.storage.topic": f"{name}-{what}" for what in INTERNAL}
        internal |= {f"{what}.storage.replication.factor": str(nodes.REPLICAS) for what in INTERNAL}
        internal |= {of + key: value for key, value in (security or {}).items() for of in ("", "producer.", "consumer.")}
        super().__init__(
            home,
            "org.apache.kafka.connect.cli.ConnectDistributed",
            internal
            | (more or {})
            | {
                "bootstrap.servers": bootstrap,
                "group.id": name,
                "offset.storage.partitions": "3",
                "status.storage.partitions": "2",
                "offset.flush.interval.ms": "500",
                "key.converter": "org.apache.kafka.connect.storage.StringConverter",
                "value.converter": "org.apache.kafka.connect.storage.StringConverter",
                "listeners": self.address,
                "plugin.discovery": "service_load",
            },
            earlier=True,
        )

    def call(self, method: str, path: str, body: dict | None = None) -> tuple[int, object]:
        """Status and answer; 0 while nobody listens."""
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(self.address + path, data, {"Content-Type": "application/json"}, method=method)
        try:
            with urllib.request.urlopen(request, timeout=REQUEST_TIMEOUT) as answer:
                return answer.status, json.loads(answer.read() or "null")
        except urllib.error.HTTPError as refused:
            error = refused.read().decode()
            assert "Request timed out" not in error, f"{method} {path}: {error}\n{self.tail()}\n{self.thread_dump()}"
            return refused.code, error
        except OSError:
            return 0, None

    def serves(self) -> None:
        self.until("answer over HTTP", lambda: self.call("GET", "/connectors")[0] == 200)

    def create(self, connector: str, kind: str, **config: str) -> None:
        config |= {"connector.class": f"{CONNECTORS}{kind}Connector", "tasks.max": "1"}
        status, answer = self.call("POST", "/connectors", {"name": connector, "config": config})
        assert status == 201, answer

    def becomes(self, connector: str, state: str) -> None:
        """The connector and its one task."""

        def is_so() -> bool:
            status, answer = self.call("GET", f"/connectors/{connector}/status")
            return status == 200 and [answer["connector"]["state"], *(task["state"] for task in answer["tasks"])] == [state] * 2

        self.until(f"{state} {connector}", is_so)


@pytest.fixture
def files(tmp_path) -> tuple[Path, Path]:
    return tmp_path / "source.txt", tmp_path / "sink.txt"


def append(path: Path, first: int, end: int) -> None:
    with path.open("a") as file:
        file.writelines(f"line {number}\n" for number in range(first, end))


@pytest.mark.fast
def test_a_file_is_copied_through_a_topic_across_a_worker_restart(bootstrap, admin, name, tmp_path, files):
    source, sink = files
    append(source, 0, 1000)
    with Worker(tmp_path, bootstrap, name) as worker:
        worker.serves()
        worker.create("in", "Source", file=str(source), topic=name)
        worker.create("out", "Sink", file=str(sink), topics=name)
        worker.becomes("in", "RUNNING")
        worker.becomes("out", "RUNNING")
        copied(worker, files)

        assert worker.call("PUT", "/connectors/out/pause")[0] == 202
        worker.becomes("out", "PAUSED")
        append(source, 1000, 1100)
        worker.until("offset of the source", lambda: source_offset(worker) == source.stat().st_size)
        assert len(sink.read_text().splitlines()) == 1000, "a paused sink wrote"
        assert worker.call("PUT", "/connectors/out/resume")[0] == 202
        copied(worker, files)
    assert cleanup_policies(admin, name) == {f"{name}-{what}": "compact" for what in INTERNAL}

    append(source, 1100, 1200)
    with Worker(tmp_path, bootstrap, name) as worker:
        worker.serves()
        copied(worker, files)
        for connector in ("in", "out"):
            worker.becomes(connector, "RUNNING")
            assert worker.call("DELETE", f"/connectors/{connector}")[0] == 204
        worker.until("empty list", lambda: worker.call("GET", "/connectors") == (200, []))
    assert sink.read_text() == source.read_text(), "something came twice"


def test_a_source_writes_each_line_once_though_its_worker_is_killed(bootstrap, name, tmp_path, files):
    source, _ = files
    exactly_once = {"exactly.once.source.support": "enabled", "scheduled.rebalance.max.delay.ms": "0"}
    append(source, 0, 1000)
    with Worker(tmp_path, bootstrap, name, more=exactly_once) as worker:
        worker.serves()
        worker.create("in", "Source", file=str(source), topic=name)
        worker.until("offset of the source", lambda: source_offset(worker) == source.stat().st_size)
        (end,) = transactions.end_offsets(bootstrap, name, 1, "read_uncommitted")
        append(source, 1000, 20_000)
        worker.until("more lines", lambda: transactions.end_offsets(bootstrap, name, 1, "read_uncommitted")[0] > end)
        worker.kill()
    with Worker(tmp_path, bootstrap, name, more=exactly_once) as worker:
        worker.serves()
        worker.until("offset of the source", lambda: source_offset(worker) == source.stat().st_size)
    assert transactions.read(bootstrap, name) == source.read_text().splitlines()


def copied(worker: Worker, files: tuple[Path, Path]) -> None:
    source, sink = files
    worker.until("copy", lambda: sink.exists() and sink.read_text() == source.read_text())


def source_offset(worker: Worker) -> int | None:
    """How far into its file the source has stored that it came."""
    status, answer = worker.call("GET", "/connectors/in/offsets")
    return answer["offsets"][0]["offset"]["position"] if status == 200 and answer["offsets"] else None


def cleanup_policies(admin, name: str) -> dict[str, str]:
    asked = [ConfigResource(ResourceType.TOPIC, f"{name}-{what}") for what in INTERNAL]
    return {topic.name: config.result(20)["cleanup.policy"].value for topic, config in admin.describe_configs(asked).items()}
