"""Freed memory returns to the kernel, so that a broker does not grow with each burst or backlog."""

import contextlib
import socket
import time

import backups
import pytest
import raw
from batches import batch
from confluent_kafka import Producer
from nodes import first_node

pytestmark = [pytest.mark.fast, pytest.mark.ours]

BURSTS = 12
MB_PER_BURST = 14
CONNECTIONS = 100
MAX_GROWTH_MIB = 4 * 6  # what the manual allows four arenas to keep


@pytest.fixture(autouse=True)
def two_workers(monkeypatch):
    """The number of arenas follows the number of workers."""
    monkeypatch.setenv("TOKIO_WORKER_THREADS", "2")


def test_a_broker_keeps_little_memory_after_large_uploads(tmp_path, report):
    # Only the requested points upload, so that each has a whole burst.
    node = backups.start(tmp_path / "node", {"ottla.backup.interval.ms": "3600000"})
    backups.take_point(node)
    idle = node.anonymous_mib()

    producer = Producer({"bootstrap.servers": node.bootstrap, "batch.size": "100000"})
    for _ in range(BURSTS):
        for _ in range(MB_PER_BURST * 100):
            producer.produce("bursts", bytes(10_000))
        assert producer.flush(60) == 0
        backups.take_point(node)
    assert node.stored_bytes("bursts") > BURSTS * MB_PER_BURST * 1_000_000

    assert_memory_returns(node, idle, report)


def test_a_broker_keeps_little_memory_after_many_requests_at_once(tmp_path, report):
    node = first_node(tmp_path / "node").start()
    producer = Producer({"bootstrap.servers": node.bootstrap})
    producer.produce("bursts", b"first")
    assert producer.flush(60) == 0
    idle = node.anonymous_mib()

    request = raw.produce_request("bursts", batch(bytes(900_000)))
    frame = len(request).to_bytes(4, "big") + request
    with contextlib.ExitStack() as stack:
        # The connections stay open, so that their own memory lies between the freed requests.
        links = []
        for _ in range(CONNECTIONS):
            links.append(stack.enter_context(socket.create_connection((node.host, node.port), 60)))
            links[-1].sendall(frame[:-1])
        backups.until("the requests in memory", lambda: node.anonymous_mib() - idle > 2 * MAX_GROWTH_MIB, 60)

        for link in links:
            link.sendall(frame[-1:])
        assert all(link.recv(1) for link in links)

        assert_memory_returns(node, idle, report)


def assert_memory_returns(node, idle, report):
    deadline = time.monotonic() + 30
    while (growth := node.anonymous_mib() - idle) >= MAX_GROWTH_MIB and time.monotonic() < deadline:
        time.sleep(0.2)

    report(f"anonymous memory after a burst: {growth} MiB more")
    assert growth < MAX_GROWTH_MIB
    node.stop()
