"""A coordinator answers a request for stable offsets while a silent follower is still in the ISR."""

import time

import pytest
from cluster import Cluster, separate
from groups import errors
from nodes import Apache, Ottla

pytestmark = pytest.mark.full


@pytest.mark.parametrize("controller", [pytest.param(Ottla, marks=pytest.mark.fast), Apache])
def test_the_quorum_proves_its_leadership(lan, tmp_path, controller, report):
    cluster = Cluster(tmp_path, separate([controller] * 3, [Ottla] * 3), network=lan).start()
    request = {"group_id": "g", "topics": [{"name": "t", "partition_indexes": [0]}], "require_stable": True}

    def find():
        return cluster.ask("FindCoordinator", 3, {"key": "g"})["node_id"]

    cluster.until("the coordinator serves", lambda: find() >= 0 and not errors(cluster.ask("OffsetFetch", 7, request, find())))
    coordinator = find()
    # It still sends heartbeats, so it stays in the ISR for 30 s.
    lan.cut(coordinator, next(id for id in cluster.brokers if id != coordinator))
    began = time.monotonic()
    assert not errors(cluster.ask("OffsetFetch", 7, request, coordinator, 20))
    report(f"stable offsets beside a silent follower: {time.monotonic() - began:.2f} s")
