"""Small requests that expand enormously in memory, each of which crashed Apache Kafka before 4.4. Ottla runs with a memory
limit here, and must survive them.
"""

import gzip
import socket
import struct
from concurrent.futures import ThreadPoolExecutor

import apache
import batches
import codec
import nodes
import pytest
import raw
import wire
from nodes import CLUSTER_ID

pytestmark = [pytest.mark.fast, pytest.mark.ours]
CAP = 512 << 20
MANY = 20_000_000
INVALID_REQUEST, MESSAGE_TOO_LARGE = 42, 10


class Capped(nodes.Ottla):
    """Whoever takes more memory than the cap is refused it, and ends."""

    def command(self) -> list[str]:
        return ["prlimit", f"--data={CAP}", *super().command()]

    def peak(self) -> int:
        return self.status_kib("VmHWM") << 10


@pytest.fixture(scope="module")
def capped(tmp_path_factory):
    node = Capped(tmp_path_factory.mktemp("capped"))
    # The broker does not derive it from an rlimit.
    node.properties["queued.max.request.bytes"] = str(CAP // 4)
    node.format("--standalone", "-t", CLUSTER_ID)
    node.start()
    yield node
    node.stop()


@pytest.fixture(autouse=True)
def still_well(capped):
    yield
    assert capped.is_running(), capped.tail()
    assert wire.ask(("127.0.0.1", capped.port), "Metadata", 12, {"topics": []})["brokers"]


def refused(port: int, request: bytes) -> bool:
    """Whether the connection ends without an answer."""
    try:
        with socket.create_connection(("127.0.0.1", port), 30) as connection:
            connection.settimeout(60)
            connection.sendall(struct.pack(">i", len(request)) + request)
            return connection.recv(1) == b""
    except ConnectionError:
        return True


def produced(port: int, topic: str, records: bytes) -> int:
    """The error code; decompressing takes its time."""
    with socket.create_connection(("127.0.0.1", port), 30) as connection:
        connection.settimeout(300)
        answer = nodes.exchange(connection, raw.produce_request(topic, records))
    at = 4 + 4 + 2 + len(topic) + 4 + 4  # correlation, topics, name, partitions, index
    return struct.unpack(">h", answer[at : at + 2])[0]


@pytest.mark.parametrize(
    "head",
    [
        # CVE-2026-111115
        pytest.param(struct.pack(">hhih", 18, 3, 1, -1), id="tagged fields of a header"),
        pytest.param(struct.pack(">hhih", 18, 3, 1, -1) + b"\0" + b"\2a\2a", id="tagged fields of a body"),
        # CVE-2026-111108
        pytest.param(struct.pack(">hhih", 3, 9, 1, -1) + b"\0", id="elements of an array"),
    ],
)
def test_a_request_with_twenty_million_two_byte_entries(capped, head):
    request = head + codec.uvarint(MANY) + bytes(2 * MANY)
    with ThreadPoolExecutor(4) as clients:
        assert all(clients.map(lambda _: refused(capped.port, request), range(4)))


def test_fetch_snapshot_without_a_topic_or_partition(capped):
    """CVE-2026-83525: the controller ended."""
    controller = ("127.0.0.1", capped.controller_port)
    for topics in ([], [{"name": "__cluster_metadata", "partitions": []}]):
        answer = wire.ask(controller, "FetchSnapshot", 1, {"max_bytes": 1, "topics": topics})
        assert answer["error_code"] == INVALID_REQUEST, answer


def test_records_that_decompress_to_a_gigabyte(capped):
    """CVE-2026-114349; a topic with a codec of its own has them written anew."""
    for name, codec_of_topic in {"kept": "producer", "written-anew": "lz4"}.items():
        configs = [{"name": "compression.type", "value": codec_of_topic}]
        topic = {"name": name, "num_partitions": 1, "replication_factor": 1, "configs": configs}
        wire.ask(("127.0.0.1", capped.port), "CreateTopics", 7, {"topics": [topic], "timeout_ms": 20000}, 30)
    record = batches.record(bytes(900 << 20))
    bomb = batches.batch(records=gzip.compress(record, 6), count=1, attributes=batches.CODECS["gzip"])
    assert len(bomb) < 1 << 20
    for topic in ("kept", "written-anew"):
        with ThreadPoolExecutor(4) as clients:
            told = list(clients.map(lambda _: produced(capped.port, topic, bomb), range(4)))
        assert told == [MESSAGE_TOO_LARGE] * 4, topic


def test_client_metrics_are_decompressed_only_up_to_their_limit(capped):
    """CVE-2026-111073."""
    apache.tool(
        "org.apache.kafka.tools.ClientMetricsCommand",
        "--bootstrap-server",
        capped.bootstrap,
        "--alter",
        "--name",
        "all",
        "--metrics",
        "*",
    )
    asked = wire.ask(("127.0.0.1", capped.port), "GetTelemetrySubscriptions", 0, {}, 30)
    assert asked["requested_metrics"] == ["*"]
    pushed = {key: asked[key] for key in ("client_instance_id", "subscription_id")}
    pushed |= {"compression_type": 1, "metrics": gzip.compress(bytes(200 << 20))}
    assert wire.ask(("127.0.0.1", capped.port), "PushTelemetry", 0, pushed, 30)["error_code"] == 118  # TELEMETRY_TOO_LARGE


def test_peak_memory_stayed_below_the_limit(capped):
    assert capped.peak() < CAP, capped.peak()
