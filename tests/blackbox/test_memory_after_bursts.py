"""The memory of large buffers returns to the kernel, so that a broker does not grow with each backlog."""

import time

import backups
import pytest
from confluent_kafka import Producer

pytestmark = [pytest.mark.fast, pytest.mark.ours]

BURSTS = 12
MB_PER_BURST = 14
MAX_GROWTH_MIB = 20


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

    deadline = time.monotonic() + 15
    while (growth := node.anonymous_mib() - idle) >= MAX_GROWTH_MIB and time.monotonic() < deadline:
        time.sleep(0.2)

    report(f"anonymous memory after {BURSTS} uploads of {MB_PER_BURST} MB: {growth} MiB more")
    assert growth < MAX_GROWTH_MIB
    node.stop()
