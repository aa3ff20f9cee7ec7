"""With thousands of waiting clients, the broker stays within its memory and keeps their connections."""

import contextlib
import resource
import socket
import ssl
import time

import pytest
from batches import batch
from certificates import SERVER, CertificateAuthority
from cluster import Cluster, Member
from disks import MIB
from nodes import Ottla, free_port
from traffic import connect, create, fetch_request, produce_batch, produce_errors, produce_request
from wire import send

pytestmark = pytest.mark.full


@pytest.fixture
def sockets():
    """An exit stack for more connections than the usual limit on open files allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    with contextlib.ExitStack() as stack:
        yield stack
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_tls_consumers_that_pause_keep_their_connections(tmp_path, sockets, monkeypatch):
    monkeypatch.setenv("TOKIO_WORKER_THREADS", "2")
    ca, port = CertificateAuthority(tmp_path / "ca"), free_port()
    ca.issue("broker", SERVER)
    # Small socket buffers let a small response block.
    buffer_bytes, records = 16_384, batch(bytes(200_000))
    settings = {
        "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": ca.home / "broker.pem",
        "socket.send.buffer.bytes": str(buffer_bytes),
        # The default with 1 GiB. The actual one follows the machine's memory.
        "queued.max.request.bytes": str(128 * MIB),
    }
    cluster = Cluster(tmp_path, [Member(1, Ottla)], settings, replication=1)
    node, context = cluster.nodes[1], ssl.create_default_context(cafile=ca.certificate)
    node.properties["listeners"] += f",SSL://{node.host}:{port}"
    create(cluster.start(), "t", [[1]])
    assert produce_batch(node, "t", [0], records) == [0]

    def consumer():
        connection = sockets.enter_context(context.wrap_socket(socket.socket(), server_hostname=node.host))
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
        # With loopback's 64 KiB segments, such buffers would wait for delayed ACKs.
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 4096)
        connection.settimeout(60)
        connection.connect((node.host, port))
        return connection

    # At 64 KiB each, their responses exceed half of the request memory.
    consumers, disconnected = [consumer() for _ in range(1200)], 0
    idle = node.anonymous_mib()
    pending = [send(it, *fetch_request("t", [0], partition_max_bytes=MIB)) for it in consumers]
    time.sleep(3)
    growth = node.anonymous_mib() - idle
    for response in pending:
        try:
            assert len(response()["responses"][0]["partitions"][0]["records"]) == len(records)
        except ConnectionError, ssl.SSLEOFError:
            disconnected += 1
    assert disconnected == 0
    assert growth < 64


@pytest.mark.parametrize("size", [30_000, 40_000])
def test_small_requests_count_toward_the_request_memory(tmp_path, disk, sockets, monkeypatch, size):
    # Each thread's allocator keeps some memory.
    monkeypatch.setenv("TOKIO_WORKER_THREADS", "2")
    settings = dict.fromkeys(("queued.max.request.bytes", "socket.request.max.bytes"), str(4 * MIB))
    cluster = Cluster(tmp_path, [Member(1, Ottla)], settings, replication=1, disks={1: disk.path / "data"}).start()
    create(cluster, "t", [[1]])
    node, request, producers = cluster.nodes[1], produce_request("t", [0], batch(bytes(size)), timeout_ms=60_000), []
    for _ in range(2000):
        producers.append(sockets.enter_context(connect(node)))
        send(producers[-1], "ApiVersions", 0, {})()
    idle = node.anonymous_mib()
    with disk.stalled():
        pending = [send(it, *request) for it in producers]
        time.sleep(2)
        growth = node.anonymous_mib() - idle
        assert send(sockets.enter_context(connect(node)), "ApiVersions", 0, {})()["error_code"] == 0
    assert {produce_errors(response())[0] for response in pending} == {0}
    assert cluster.offset("t", 0, -1) == len(producers)
    assert growth < 30, "the requests have at least 57 MiB, and the budget is 4 MiB"
    assert "slowing down clients" in node.log.read_text()
