"""A failure soon after another. A client whose connection to a node broke tries again after pauses that grow up to `reconnect.backoff.max.ms`
(10 s in librdkafka), and nobody tells it that the node is back: leadership that goes there has to wait for it.

`OTTLA_FAILURES` failures each, 30 by default. What is measured is the longest time without an
acknowledgement after each, over all partitions, of librdkafka as it comes.

Each victim is away for some seconds, in which a client's pauses grow. Where every node dies and returns within a second or two, one after
the other, the client itself is the limit: it never begins anew with short pauses to a node that it connected to less than 10 s ago, whoever leads.

librdkafka is connected to leaders only, and the only one has just died: it needs a connection to ask who leads now, and another to that one. With
`enable.sparse.connections=false` it takes some tenths of a second less. It asks only once per second, which adds half a second on average.
"""

import os
import statistics
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest
from cluster import Cluster
from probes import Librdkafka

pytestmark = [pytest.mark.full, pytest.mark.alone]

FAILURES = int(os.environ.get("OTTLA_FAILURES", "30"))
PARTITIONS = 6
# Seconds that a victim is away, and those from the moment at which it is in sync again to what comes next.
AWAY, PAUSE = 10, 0.3
# Seconds. A longer gap means that the client waited for its reconnect backoff or for the broker's session timeout.
LONGEST = 4.0
# Seconds to wait for every partition to acknowledge writes again before the next failure.
RECOVERY_TIMEOUT = 20


@pytest.mark.timeout(3600)
def test_leaders_are_killed_as_soon_as_the_last_victim_is_back(cluster, tmp_path, report, record_property, kind):
    def fail() -> float:
        victim = cluster.leaders("t")[0]
        at = cluster.kill(victim)
        cluster.until("others lead", lambda: victim not in cluster.leaders("t").values())
        time.sleep(AWAY)
        cluster.restart(victim)
        cluster.until_in_sync("t")
        return at

    seconds = gaps(cluster, tmp_path, fail)
    if kind.startswith("ottla"):
        record_property("speed.failures_in_a_row.kill.p50_s", statistics.median(seconds))
    judge(report, f"{kind}: leaders killed {PAUSE} s after the last victim is in sync", seconds, kind)


@pytest.mark.timeout(3600)
def test_leadership_is_given_back_as_soon_as_a_victim_is_back(cluster, tmp_path, report, record_property, kind):
    """As kafka-leader-election asks for it. What the controller gives back by itself goes by the same rule."""
    preferred = cluster.brokers[0]

    def fail() -> float:
        cluster.kill(preferred)
        cluster.until("others lead", lambda: preferred not in cluster.leaders("t").values())
        time.sleep(AWAY)
        cluster.restart(preferred)
        cluster.until_in_sync("t")
        time.sleep(PAUSE)
        at = time.monotonic()
        cluster.elect_preferred("t")
        cluster.until("it leads again", lambda: set(cluster.leaders("t").values()) == {preferred})
        return at

    seconds = gaps(cluster, tmp_path, fail)
    if kind.startswith("ottla"):
        record_property("speed.failures_in_a_row.election.p50_s", statistics.median(seconds))
    judge(report, f"{kind}: leadership given back {PAUSE} s after a victim is in sync", seconds, kind)


def gaps(cluster: Cluster, home, fail: Callable[[], float]) -> list[float]:
    """The longest gap of any partition in each round; `fail` says when what is measured began."""
    cluster.create("t", [cluster.brokers] * PARTITIONS, min_insync_replicas="2")
    with producing(cluster, home) as client:
        rounds = []
        for _ in range(FAILURES):
            # The next failure's gap begins after this: none is counted twice.
            rounds.append((fail(), time.monotonic()))
            time.sleep(PAUSE)
        wait_until_acked(client)
        return [max(client.acks.gap(partition, at, until) for partition in range(PARTITIONS)) for at, until in rounds]


@contextmanager
def producing(cluster: Cluster, home) -> Iterator[Librdkafka]:
    client = Librdkafka(cluster, "t", PARTITIONS, home, None)
    try:
        wait_until_acked(client)
        time.sleep(2)
        yield client
    finally:
        client.end()


def wait_until_acked(client: Librdkafka) -> None:
    begun = time.monotonic()
    while not all(client.acks.since(partition, begun) for partition in range(PARTITIONS)):
        assert time.monotonic() < begun + RECOVERY_TIMEOUT, "partitions are not acknowledged any more"
        time.sleep(0.05)


def judge(report, what: str, seconds: list[float], kind: str) -> None:
    median, longest = statistics.median(seconds), max(seconds)
    report(f"{what}: p50 {median:.2f} s, max {longest:.2f} s, n {len(seconds)}: {' '.join(f'{it:.1f}' for it in seconds)}")
    if kind.startswith("ottla"):
        assert longest <= LONGEST, seconds
