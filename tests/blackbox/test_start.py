"""How fast a node starts, and what it takes when idle. The memory bound is five times what is aimed at: CI's machine is shared."""

import statistics
import time

import pytest
import raw
from confluent_kafka.admin import AdminClient, NewTopic
from nodes import first_node

pytestmark = pytest.mark.full

AIM_MS, AIM_MIB = 100, 30
STARTS = 20


@pytest.mark.ours
def test_start_to_first_acked_produce_and_idle_memory(tmp_path, report, record_property):
    node = first_node(tmp_path / "node")
    node.start()
    create_topic(node)
    time.sleep(3)
    idle_mib = node.rss_kib() / 1024
    node.stop()

    record = raw.batch(b"x")
    taken = []
    for _ in range(STARTS):
        started = time.perf_counter()
        node.start(wait=False)
        while not acked(node, record):
            assert time.perf_counter() - started < 20, node.tail()
            time.sleep(0.001)
        taken.append((time.perf_counter() - started) * 1000)
        node.stop()

    p50 = statistics.median(taken)
    report(f"start to first acked produce: p50 {p50:.0f} ms of {STARTS} (aim {AIM_MS}), most {max(taken):.0f} ms")
    report(f"resident memory when idle: {idle_mib:.1f} MiB (aim {AIM_MIB})")
    record_property("speed.start.first_ack.p50_ms", p50)
    assert idle_mib <= 5 * AIM_MIB


def create_topic(node):
    admin = AdminClient({"bootstrap.servers": node.bootstrap, "log_level": "0"})
    admin.create_topics([NewTopic("t", 1, 1)])["t"].result(20)


def acked(node, record) -> bool:
    try:
        return raw.produce(node.port, "t", record)[0] == 0
    except OSError:
        return False
