"""A frozen file system delays only the clients of its own partitions, which move to other brokers if it stays frozen."""

import contextlib
import socket
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

import disks
import faults
import pytest
from batches import batch
from cluster import BROKER, COMBINED, CONTROLLER, Cluster, Member
from nodes import Ottla
from wire import ask, send

STORAGE_ERROR, COORDINATOR_LOAD_IN_PROGRESS, REBALANCE_IN_PROGRESS = 56, 14, 27
# The stall timeout is half of this.
SHORT_LAG = {"replica.lag.time.max.ms": "10000"}


@pytest.fixture
def disk(tmp_path):
    with disks.mounted(tmp_path, "disk", 2048) as mounted:
        yield mounted


def one_broker(tmp_path, disk, partitions=1):
    cluster = Cluster(tmp_path, [Member(1, Ottla)], replication=1, disks={1: disk.path / "data"}).start()
    cluster.create("t", [[1]] * partitions)
    return cluster


def two_directories(tmp_path, disk):
    return (("log.dirs", f"{tmp_path}/healthy,{disk.path}/data"),)


def placement(disk, topic, count):
    """The partitions on the disk, and the others."""
    frozen = [index for index in range(count) if (disk.path / f"data/{topic}-{index}").exists()]
    assert 0 < len(frozen) < count
    return frozen, [index for index in range(count) if index not in frozen]


def produce(node, topic, partitions, records=None, acks=-1):
    data = [{"index": index, "records": records or batch(b"small")} for index in partitions]
    body = {"acks": acks, "timeout_ms": 30_000, "topic_data": [{"name": topic, "partition_data": data}]}
    response = ask((node.host, node.port), "Produce", 9, body, 60)
    return [it["error_code"] for it in response["responses"][0]["partition_responses"]]


def fetch(node, topic, partitions):
    wanted = [{"partition": index, "fetch_offset": 0, "partition_max_bytes": 100} for index in partitions]
    body = {"max_wait_ms": 100, "min_bytes": 1, "topics": [{"topic": topic, "partitions": wanted}]}
    return ask((node.host, node.port), "Fetch", 12, body, 60)["responses"][0]["partitions"]


def get(node, path):
    with urllib.request.urlopen(f"http://{node.properties['ottla.http.listener']}{path}", timeout=60) as response:
        return response.read().decode()


def until_stalled(cluster, node):
    stalled = f'ottla_disk_stalled{{logDirectory="{node.data}"}} 1'
    cluster.until("the stall is reported", lambda: stalled in get(node, "/metrics"), 3)


def joined_member(cluster):
    """Joins a group, and returns the fields that identify the member."""
    cluster.until("a coordinator", lambda: cluster.ask("FindCoordinator", 1, {"key": "g"})["error_code"] == 0)
    cluster.until("it is loaded", lambda: cluster.ask("OffsetFetch", 3, {"group_id": "g", "topics": []})["error_code"] == 0)
    protocols = {"protocol_type": "test", "protocols": [{"name": "test", "metadata": b""}]}
    joined = cluster.ask("JoinGroup", 0, {"group_id": "g", "session_timeout_ms": 60_000} | protocols)
    return {"group_id": "g", "generation_id": joined["generation_id"], "member_id": joined["member_id"]}


def group_member(cluster):
    member = joined_member(cluster)
    assert cluster.ask("SyncGroup", 0, member)["error_code"] == 0
    return member


def commit_request(member, offset):
    topics = [{"name": "t", "partitions": [{"partition_index": 0, "committed_offset": offset}]}]
    body = {"group_id": "g", "generation_id_or_member_epoch": member["generation_id"], "member_id": member["member_id"]}
    return "OffsetCommit", 7, body | {"topics": topics}


def commit_error(response):
    return response["topics"][0]["partitions"][0]["error_code"]


def commit(cluster, member, offset=1):
    return commit_error(cluster.ask(*commit_request(member, offset)))


def offset_fetch_request():
    return "OffsetFetch", 3, {"group_id": "g", "topics": [{"name": "t", "partition_indexes": [0]}]}


def committed(cluster):
    """The group's offset, or None if the coordinator returns an error."""
    response = cluster.ask(*offset_fetch_request())
    return None if response["error_code"] else response["topics"][0]["partitions"][0]["committed_offset"]


def send_together(node, queues):
    """Lets the node find all requests at once, each list of them on its own connection. Returns the responses."""
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(socket.create_connection((node.host, node.port), 10)) for _ in queues]
        for connection in connections:
            send(connection, "ApiVersions", 0, {})()
        node.pause()
        pending = [send(connection, *it) for connection, queue in zip(connections, queues, strict=True) for it in queue]
        node.resume()
        return [response() for response in pending]


def longest_wait(succeeds, seconds):
    end, waits = time.monotonic() + seconds, []
    while (began := time.monotonic()) < end:
        assert succeeds()
        waits.append(time.monotonic() - began)
        time.sleep(0.05)
    return max(waits)


def freeze(disk, report, blocked, unaffected):
    """Freezes the disk for 3 s. Runs each of `blocked` once and returns their results, and repeats each of `unaffected`."""
    with ThreadPoolExecutor(len(blocked) + len(unaffected)) as pool:
        with disk.stalled():
            waits = {name: pool.submit(longest_wait, it, 3) for name, it in unaffected.items()}
            results = [pool.submit(it) for it in blocked]
            time.sleep(3)
        waits = {name: round(wait.result(), 2) for name, wait in waits.items()}
        report(f"longest waits beside {len(blocked)} blocked clients: {waits}")
        assert max(waits.values()) < 1, waits
        return [it.result() for it in results]


@pytest.mark.fast
@pytest.mark.parametrize("size", [100, 200_000], ids=["small", "beyond the request memory"])
def test_the_other_disk_is_served_however_many_clients_wait(tmp_path, disk, report, size):
    members = [Member(1, Ottla, COMBINED, two_directories(tmp_path, disk))]
    memory = dict.fromkeys(("queued.max.request.bytes", "socket.request.max.bytes"), str(8 * disks.MIB))
    cluster = Cluster(tmp_path, members, memory, replication=1).start()
    cluster.create("t", [[1]] * 8)
    node, (frozen, healthy), records = cluster.nodes[1], placement(disk, "t", 8), batch(bytes(size))
    assert produce(node, "t", range(8)) == [0] * 8
    blocked = [lambda at=at: produce(node, "t", [frozen[at % len(frozen)]], records)[0] for at in range(100)]
    unaffected = {
        "produce": lambda: produce(node, "t", healthy[:1], records) == [0],
        "fetch from both disks": lambda: fetch(node, "t", [*frozen, healthy[1]])[-1]["records"],
        "/livez": lambda: get(node, "/livez") == "ok\n",
        "/metrics": lambda: "kafka_log_log_size" in get(node, "/metrics"),
    }
    errors = freeze(disk, report, blocked, unaffected)
    assert set(errors) == ({0} if size == 100 else {0, STORAGE_ERROR})
    assert sum(cluster.offset("t", index, -1) - 1 for index in frozen) == errors.count(0)


@pytest.mark.fast
def test_group_heartbeats_and_probes_go_on_while_the_only_disk_is_frozen(tmp_path, disk, report):
    cluster = one_broker(tmp_path, disk, partitions=8)
    node, member = cluster.nodes[1], group_member(cluster)

    def commit_during_the_stall():
        until_stalled(cluster, node)
        cluster.until("a coordinator that is not blocked serves reads", lambda: committed(cluster) == -1)
        return commit(cluster, member)

    blocked = [lambda at=at: produce(node, "t", [at % 8]) for at in range(100)]
    unaffected = {
        "heartbeat": lambda: cluster.ask("Heartbeat", 0, member)["error_code"] == 0,
        "/livez": lambda: get(node, "/livez") == "ok\n",
        "/readyz": lambda: get(node, "/readyz") == "ok\n",
    }
    results = freeze(disk, report, [*blocked, commit_during_the_stall], unaffected)
    assert results == [[0]] * 100 + [COORDINATOR_LOAD_IN_PROGRESS]
    assert commit(cluster, member) == 0


@pytest.mark.fast
def test_heartbeats_go_on_while_their_own_coordinator_is_blocked(tmp_path, disk, report):
    cluster = one_broker(tmp_path, disk)
    member = group_member(cluster)
    unaffected = {"heartbeat": lambda: cluster.ask("Heartbeat", 0, member)["error_code"] == 0}
    assert freeze(disk, report, [lambda: commit(cluster, member)], unaffected) == [COORDINATOR_LOAD_IN_PROGRESS]
    cluster.until("a commit succeeds", lambda: commit(cluster, member, 2) == 0)
    assert committed(cluster) == 2


@pytest.mark.fast
def test_a_blocked_commit_holds_up_no_heartbeat_on_its_own_or_another_connection(tmp_path, disk):
    cluster = one_broker(tmp_path, disk)
    member = group_member(cluster)
    beat = ("Heartbeat", 0, member)
    others, own = [[beat]] * 4, [commit_request(member, 1), beat, commit_request(member, 2), beat]
    with disk.stalled():
        responses = send_together(cluster.nodes[1], [*others, own, *others])
        responses += send_together(cluster.nodes[1], [[offset_fetch_request(), beat]])
    errors = [it["error_code"] if "error_code" in it else commit_error(it) for it in responses]
    rejected = [COORDINATOR_LOAD_IN_PROGRESS, 0]
    assert errors == [0] * 4 + rejected * 2 + [0] * 4 + rejected
    cluster.until("the coordinator continues", lambda: committed(cluster) is not None)
    assert committed(cluster) == 1, "the blocked commit completes, and the one after it was never queued"


@pytest.mark.fast
def test_a_rebalance_on_a_frozen_disk_fails_with_an_error_that_clients_retry(tmp_path, disk):
    cluster = one_broker(tmp_path, disk)
    node, member = cluster.nodes[1], joined_member(cluster)
    with ThreadPoolExecutor() as pool, disk.stalled():
        pool.submit(produce, node, "t", [0])
        until_stalled(cluster, node)
        assert cluster.ask("SyncGroup", 0, member)["error_code"] == REBALANCE_IN_PROGRESS


def three_brokers(tmp_path, first, **more):
    members = [Member(1, Ottla, CONTROLLER), Member(11, Ottla, BROKER, first), *(Member(id, Ottla, BROKER) for id in (12, 13))]
    return Cluster(tmp_path, members, SHORT_LAG, **more).start()


@pytest.mark.fast
def test_replication_of_the_other_disk_goes_on_in_both_directions(tmp_path, disk, report):
    cluster = three_brokers(tmp_path, two_directories(tmp_path, disk))
    blocked, unaffected = [], {}
    for topic, replicas in {"led": [11, 12, 13], "followed": [12, 11, 13]}.items():
        cluster.create(topic, [replicas] * 2)
        leader, (frozen, healthy) = cluster.nodes[replicas[0]], placement(disk, topic, 2)
        assert produce(leader, topic, [0, 1]) == [0, 0]
        blocked.append(lambda arguments=(leader, topic, healthy + frozen): produce(*arguments))
        unaffected[topic] = lambda arguments=(leader, topic, healthy): produce(*arguments) == [0]
    assert freeze(disk, report, blocked, unaffected) == [[0, 0]] * 2


@pytest.mark.full
@pytest.mark.parametrize("elr", [0, 1])
@pytest.mark.parametrize("directories", [1, 2])
def test_a_disk_that_stays_frozen_hands_over_its_partitions_and_rejoins(tmp_path, disk, report, directories, elr):
    if directories == 1:
        cluster = three_brokers(tmp_path, (), elr=elr, disks={11: disk.path / "data"})
    else:
        cluster = three_brokers(tmp_path, two_directories(tmp_path, disk), elr=elr)
    cluster.create("led", [[11, 12, 13]] * 4)
    cluster.create("unreplicated", [[11]] * 2)
    frozen, healthy = placement(disk, "led", 4) if directories == 2 else ([0, 1, 2, 3], [])
    name = f"one of {directories} disks frozen beyond the stall timeout"
    with faults.load(cluster, tmp_path, report, name), ThreadPoolExecutor() as pool:
        with disk.stalled():
            blocked = [pool.submit(produce, cluster.nodes[11], "led", frozen[:1], acks=acks) for acks in (1, -1)]
            cluster.until("the handover", lambda: all(11 not in cluster.describe("led", 12)[it].isr for it in frozen), 10)
            moved = cluster.describe("led", 12)
            assert [index for index in range(4) if moved[index].leader == 11] == healthy
            assert {it.leader for it in cluster.describe("unreplicated", 12).values()} == {11}
            assert fetch(cluster.nodes[11], "led", frozen[-1:])[0]["error_code"] != 0, "consumers must leave, too"
            if healthy:
                cluster.create("later", [[11, 12, 13]] * 2)
                assert produce(cluster.nodes[11], "later", [0, 1]) == [0, 0]
            time.sleep(2)
            assert cluster.describe("led", 12) == moved, "idle replicas must not rejoin"
            for index, partition in moved.items():
                assert produce(cluster.nodes[partition.leader], "led", [index]) == [0]
        assert [0] not in [it.result() for it in blocked], "the former leader must not acknowledge late appends"
        cluster.until("it rejoins", lambda: all(11 in it.isr for it in cluster.describe("led", 12).values()), 30)
        cluster.elect_preferred("led")
        cluster.until("it leads again", lambda: {it.leader for it in cluster.describe("led", 11).values()} == {11})
        assert produce(cluster.nodes[11], "led", range(4)) == [0] * 4
        assert [cluster.offset("led", index, -1) for index in range(4)] == [2] * 4
