"""With the default features, the power loss of the last in-sync replica loses no acknowledged record (KIP-966)."""

import os

import pytest
from cluster import CONTROLLER, NO_LEADER, Cluster, Member, separate
from nodes import Ottla
from traffic import produce_batch

pytestmark = pytest.mark.fast


def test_the_follower_that_stopped_last_is_elected(tmp_path):
    # Only the brokers' files ask for two in-sync replicas.
    controller = Member(1, Ottla, CONTROLLER, overrides=(("min.insync.replicas", None),))
    cluster = Cluster(tmp_path, [controller, *separate([], [Ottla] * 3)]).start()
    cluster.create("t", [[11, 12, 13]], retention_ms="-1")
    leader = cluster.nodes[11]
    segment = leader.data / "t-0" / f"{0:020}.log"

    def write():
        cluster.until("an acknowledgment", lambda: produce_batch(leader, "t", [0]) == [0], 30)

    write()
    flushed = segment.stat().st_size
    cluster.stop(13)
    write()
    cluster.stop(12)
    cluster.until("the last replica", lambda: cluster.describe("t", 11)[0].isr == (11,), 30)
    acknowledged = cluster.offset("t", 0, -1)

    cluster.kill(11)
    os.truncate(segment, flushed)
    for id in (11, 13):
        cluster.restart(id)
    assert cluster.leaders("t") == {0: NO_LEADER}, "neither has every record"

    cluster.restart(12)
    cluster.until_in_sync("t", 30)
    assert acknowledged >= 2
    cluster.until("all records", lambda: cluster.offset("t", 0, -1) == acknowledged, 30)
