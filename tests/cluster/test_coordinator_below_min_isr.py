"""The last replica of `__consumer_offsets` becomes the coordinator while a commit is not replicated yet."""

import socket
import urllib.request

import groups
import pytest
import wire
from cluster import Cluster, separate
from nodes import Ottla

pytestmark = pytest.mark.fast

GROUP, TOPIC, OFFSETS_TOPIC = "billing", "t", "__consumer_offsets"
COORDINATOR_LOAD_IN_PROGRESS = 14


def commit(offset: int) -> dict:
    return {"group_id": GROUP, "topics": [{"name": TOPIC, "partitions": [{"partition_index": 0, "committed_offset": offset}]}]}


def test_it_is_ready_and_returns_the_latest_offset(tmp_path):
    cluster = Cluster(tmp_path, separate([Ottla], [Ottla] * 3), {"offsets.topic.num.partitions": "1"}).start()
    cluster.create_spread(TOPIC, 1)
    assert not groups.errors(groups.ask_coordinator(cluster.bootstrap, GROUP, "OffsetCommit", 8, commit(7)))
    cluster.until_in_sync(OFFSETS_TOPIC)
    leader = cluster.leaders(OFFSETS_TOPIC)[0]
    survivor, paused = (id for id in cluster.brokers if id != leader)
    node = cluster.nodes[survivor]

    def fetch(require_stable: bool) -> dict:
        request = {"group_id": GROUP, "topics": [{"name": TOPIC, "partition_indexes": [0]}], "require_stable": require_stable}
        return cluster.ask("OffsetFetch", 7, request, survivor)

    def offset(require_stable: bool) -> int:
        cluster.until("the offset can be read", lambda: not groups.errors(fetch(require_stable)), 30)
        return fetch(require_stable)["topics"][0]["partitions"][0]["committed_offset"]

    # The paused follower keeps the high watermark below the second commit.
    stored = node.stored_bytes(OFFSETS_TOPIC)
    cluster.nodes[paused].pause()
    with socket.create_connection((cluster.nodes[leader].host, cluster.nodes[leader].port)) as connection:
        wire.send(connection, "OffsetCommit", 8, commit(8))
        cluster.until("the survivor has the commit", lambda: node.stored_bytes(OFFSETS_TOPIC) > stored)
        cluster.kill(leader)
        cluster.kill(paused)

    assert offset(require_stable=False) == 8
    assert groups.errors(fetch(require_stable=True)) == {COORDINATOR_LOAD_IN_PROGRESS}
    assert [group["group_id"] for group in cluster.ask("ListGroups", 4, {}, survivor)["groups"]] == [GROUP]
    assert cluster.ask("DescribeGroups", 5, {"groups": [GROUP]}, survivor)["groups"][0]["group_state"] == "Empty"
    assert urllib.request.urlopen(f"http://{node.properties['ottla.http.listener']}/readyz", timeout=10).status == 200

    cluster.restart(leader)
    assert offset(require_stable=True) == 8
