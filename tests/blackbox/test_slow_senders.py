"""Clients that send 1 MB requests at 100 kB/s do not delay a fast producer, and memory stays bounded."""

import contextlib
import socket
import struct
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from clients import produce
from confluent_kafka import Producer
from nodes import first_node

pytestmark = [pytest.mark.full, pytest.mark.ours]

SECONDS = 9


def trickle(links, piece):
    """Sends the first 900 kB of a Produce request on each link."""
    for link in links:
        link.sendall(struct.pack(">ihhih", 1_000_000, 0, 7, 1, -1))
    began = time.monotonic()
    for sent in range(piece, SECONDS * 100_000 + 1, piece):
        for link in links:
            link.sendall(bytes(piece))
        time.sleep(max(0, began + sent / 100_000 - time.monotonic()))


@pytest.mark.parametrize(("senders", "piece"), [(40, 10_000), (400, 10_000), (400, 100_000)])
def test_a_fast_producer_waits_less_than_a_second(tmp_path, report, senders, piece):
    node = first_node(tmp_path / "node")
    # The default with 1 GiB. The actual one follows the machine's memory.
    node.properties["queued.max.request.bytes"] = str(128 << 20)
    node.start()
    producer = Producer({"bootstrap.servers": node.bootstrap, "linger.ms": "0", "log_level": "0"})

    def timed_produce():
        began = time.monotonic()
        produce(producer, "fast", [bytes(900_000)], 60)
        return time.monotonic() - began

    timed_produce()
    longest, rss = 0, 0
    with contextlib.ExitStack() as stack, ThreadPoolExecutor(1) as threads:
        links = [stack.enter_context(socket.create_connection((node.host, node.port), 30)) for _ in range(senders)]
        sending = threads.submit(trickle, links, piece)
        while not sending.done():
            longest, rss = max(longest, timed_produce()), max(rss, node.rss_kib() // 1024)
            time.sleep(0.05)
        sending.result()
    report(f"{senders} slow senders, {piece} bytes at a time: a fast producer waited {longest:.2f} s, RSS {rss} MiB")
    assert longest < 1
    assert rss < 128 + 64
    node.stop()
