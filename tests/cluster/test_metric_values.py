"""The metrics of partitions, the quorum and the process agree with what the cluster and the kernel report."""

import math
import os
import re
import time
from pathlib import Path

import httpx
import pytest
from cluster import Cluster, separate
from confluent_kafka import Producer
from nodes import Ottla

pytestmark = pytest.mark.fast

UNCLEAN = "kafka_controller_controllerstats_uncleanleaderelections_total"
RAFT, CHANNEL = "kafka_server_raftmetrics_", "kafka_server_raftchannelmetrics_"
PARTITION_GAUGES = [
    *(f"kafka_cluster_partition_{name}" for name in ("replicascount", "atminisr", "underminisr")),
    *(
        f"kafka_topic_partition_{name}"
        for name in ("replicas", "in_sync_replica", "under_replicated_partition", "leader_is_preferred")
    ),
]


@pytest.fixture
def cluster(tmp_path):
    cluster = Cluster(tmp_path, separate([Ottla] * 3, [Ottla] * 2), replication=2).start()
    cluster.create("t", [[11, 12]])
    return cluster


def scrape(cluster, id):
    """Empty while the node starts."""
    try:
        response = httpx.get(f"http://{cluster.nodes[id].properties['ottla.http.listener']}/metrics", trust_env=False, timeout=60)
        lines = response.raise_for_status().text.splitlines()
    except httpx.HTTPError:
        return {}
    return {name: float(value) for name, value in (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))}


def expect(cluster, expected):
    """Waits until each series has these values on the running nodes that report it."""
    deadline = time.monotonic() + 60
    while True:
        scrapes = [scrape(cluster, id) for id in cluster.running]
        actual = {name: [samples[name] for samples in scrapes if name in samples] for name in expected}
        if actual == expected or time.monotonic() > deadline:
            break
        time.sleep(0.1)
    assert actual == expected


def expect_partition(cluster, *values):
    """Exactly one node reports each of PARTITION_GAUGES, or none if its value is None."""
    names = [name + '{topic="t",partition="0"}' for name in PARTITION_GAUGES]
    gauges = {name: [] if value is None else [value] for name, value in zip(names, values, strict=True)}
    expect(cluster, gauges | {'kafka_topic_partitions{topic="t"}': [1]})


def logged_elections(cluster):
    logs = "".join(node.log.read_text() for node in cluster.nodes.values())
    return re.findall(r'unclean leader election.* partitions="(.*)" leader=(\d+)', logs)


def test_a_partition_loses_its_replicas_and_gets_an_unclean_leader(cluster):
    expect_partition(cluster, 2, 1, 0, 2, 2, 0, 1)

    cluster.kill(11)
    cluster.until("a clean election", lambda: cluster.leaders("t") == {0: 12})
    expect_partition(cluster, 2, 0, 1, 2, 1, 1, 0)

    cluster.kill(12)
    cluster.restart(11)
    cluster.until("an offline partition", lambda: cluster.leaders("t") == {0: -1})
    expect_partition(cluster, None, None, None, 2, 0, 1, 0)
    expect(cluster, {UNCLEAN: [0, 0, 0]})

    election = {"election_type": 1, "topic_partitions": [{"topic": "t", "partitions": [0]}], "timeout_ms": 20_000}
    cluster.ask("ElectLeaders", 2, election, seconds=25)
    cluster.until("an unclean election", lambda: cluster.leaders("t") == {0: 11})
    expect_partition(cluster, 2, 0, 1, 2, 1, 1, 1)
    expect(cluster, {UNCLEAN: [1, 1, 1]})

    # Replaying the election after a restart must not fire the alert again.
    cluster.kill(1)
    cluster.restart(1)
    cluster.create("later", [[11]])
    expect(cluster, {"kafka_controller_kafkacontroller_globaltopiccount": [2, 2, 2], UNCLEAN: [0, 1, 1]})
    assert logged_elections(cluster) == [("t-0", "11")]


def test_the_crash_of_a_sole_replica_is_no_unclean_election(cluster):
    cluster.create("single", [[11]])

    cluster.kill(11)
    cluster.until("an offline partition", lambda: cluster.leaders("single") == {0: -1})
    cluster.restart(11)
    cluster.until("the replica leads again", lambda: cluster.leaders("single") == {0: 11})

    cluster.create("later", [[11]])
    expect(cluster, {"kafka_controller_kafkacontroller_globaltopiccount": [3, 3, 3], UNCLEAN: [0, 0, 0]})
    assert logged_elections(cluster) == []


def test_a_replica_that_is_being_added_is_not_in_the_replica_count(cluster):
    cluster.create("moved", [[11]])
    cluster.kill(12)
    expect_partition(cluster, 2, 0, 1, 2, 1, 1, 1)

    topic = {"name": "moved", "partitions": [{"partition_index": 0, "replicas": [11, 12]}]}
    cluster.ask("AlterPartitionReassignments", 0, {"timeout_ms": 20_000, "topics": [topic]}, seconds=25)

    labels = '{topic="moved",partition="0"}'
    expect(cluster, {"kafka_topic_partition_replicas" + labels: [2]})
    samples = scrape(cluster, 11)
    assert samples["kafka_cluster_partition_replicascount" + labels] == 1


def test_metrics_are_compressed_on_request(cluster):
    for id in (1, 11):
        url = f"http://{cluster.nodes[id].properties['ottla.http.listener']}/metrics"
        plain = httpx.get(url, headers={"Accept-Encoding": "identity"}, trust_env=False, timeout=60)
        compressed = httpx.get(url, headers={"Accept-Encoding": "gzip"}, trust_env=False, timeout=60)

        assert "Content-Encoding" not in plain.headers
        assert compressed.headers["Content-Encoding"] == "gzip"
        assert compressed.headers["Content-Type"] == plain.headers["Content-Type"]
        assert compressed.text.endswith("# EOF\n")
        assert compressed.num_bytes_downloaded < plain.num_bytes_downloaded / 2


def test_the_quorum_replicates_a_large_topic(cluster):
    before = scrape(cluster, 11)
    cluster.create("large", [[12]] * 60)

    def offsets_agree():
        offsets = {scrape(cluster, id)[RAFT + name] for id in cluster.nodes for name in ("high_watermark", "log_end_offset")}
        return offsets == {cluster.quorum()["high_watermark"]}

    cluster.until("all nodes report the quorum's high watermark", offsets_agree, 60)
    active = cluster.active_controller()
    states = {"leader": [1], "follower": [1, 1], "observer": [1, 1]}
    expect(cluster, {f'{RAFT}current_state{{current_state="{state}"}}': values for state, values in states.items()})
    expect(cluster, {RAFT + "current_leader": [active] * 5, 'kafka_topic_partitions{topic="large"}': [60]})

    leader = scrape(cluster, active)
    assert leader[RAFT + "current_vote"] == active
    assert 1 < leader[RAFT + "append_records_rate"] <= leader[RAFT + "log_end_offset"] / 60
    assert 0 < leader[RAFT + "commit_latency_avg"] < 20_000

    broker = scrape(cluster, 11)
    assert (broker[RAFT + "current_vote"], broker[RAFT + "append_records_rate"]) == (-1, 0)
    assert 1 < broker[RAFT + "fetch_records_rate"] <= broker[RAFT + "log_end_offset"] / 60
    assert math.isnan(broker[RAFT + "commit_latency_avg"])

    def increase(name):
        return broker[f"{CHANNEL}{name}_total"] - before[f"{CHANNEL}{name}_total"]

    assert increase("request") >= increase("response") > 0
    assert 50 < increase("outgoing_byte") / increase("request") < 300
    assert increase("incoming_byte") > 60 * 50, "a partition's record has over 50 bytes"


def test_a_broker_reports_its_process(cluster):
    node = cluster.nodes[11]
    process = Path(f"/proc/{node.process.pid}")
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("t", bytes(500_000))
    assert producer.flush(60) == 0

    def disk_io():
        return dict(line.split(": ") for line in (process / "io").read_text().splitlines())

    before = disk_io()
    samples = scrape(cluster, 11)
    after = disk_io()
    for field in ("read_bytes", "write_bytes"):
        assert int(before[field]) <= samples[f"kafka_server_kafkaserver_linux_disk_{field}"] <= int(after[field])

    assert samples[f'kafka_broker_info{{id="11",address="{node.bootstrap}"}}'] == 1
    assert 0 <= time.time() - samples["ottla_node_start_timestamp_seconds"] < 600
    assert 0 < samples["kafka_network_socketserver_networkprocessoravgidle_percent"] < 1
    for request in ("produce", "fetch"):
        assert f'kafka_server_brokertopicmetrics_failed{request}requests_total{{topic="t"}}' in samples

    def descriptors_agree():
        return len(os.listdir(process / "fd")) + 1 == scrape(cluster, 11)["process_open_fds"]

    cluster.until("the open files, plus the scrape's connection", descriptors_agree, 60)
