"""Mistakes with log directories must stop the node or show in its log."""

import re
import shutil
import subprocess

import pytest
from cluster import Cluster, combined, directory_id, separate
from nodes import BINARY, Ottla

pytestmark = pytest.mark.full

NEW_DISK = "formatting a log directory as a new disk"
NO_METADATA = "shows that this controller has run before"
NO_VOTE = "this controller is not a voter"
OTHER_CLUSTER = "a controller has another cluster ID than this node"


def warnings(node):
    log = node.log.read_text()
    return {it for it in (NEW_DISK, NO_METADATA, NO_VOTE, OTHER_CLUSTER) if it in log}


@pytest.mark.parametrize("kraft", [0, 1], ids=["static", "dynamic"])
def test_a_controller_that_loses_its_first_log_directory_starts_only_after_format(tmp_path, kraft):
    cluster = Cluster(tmp_path, combined(Ottla, Ottla, Ottla), kraft=kraft).start()
    node, second = cluster.nodes[3], tmp_path / "second"
    cluster.stop(3)
    node.properties["log.dirs"] += f",{second}"
    cluster.restart(3)
    assert warnings(node) == {NEW_DISK}

    cluster.create_spread("orders", 4)
    for partition in range(4):
        command = ["kcat", "-P", "-b", cluster.bootstrap, "-t", "orders", "-p", str(partition)]
        subprocess.run(command, input=b"record", check=True, timeout=60)
    cluster.stop(3)
    node.properties["log.dirs"] = str(second)
    assert node.start(wait=False).process.wait(30) == 1
    assert warnings(node) == {NEW_DISK, NO_METADATA}

    advised = re.search(r"`ottla-broker (format [^`]*) SERVER.PROPERTIES`", node.log.read_text())[1]
    subprocess.run([BINARY, *advised.split(), node.properties_file], check=True, timeout=60)
    cluster.restart(3)
    expected = {NEW_DISK, NO_METADATA} | ({NO_VOTE} if kraft else set())
    cluster.until("the warnings", lambda: warnings(node) == expected, 30)
    assert warnings(cluster.nodes[1]) == warnings(cluster.nodes[2]) == set()


def test_a_broker_with_another_cluster_id_warns(tmp_path):
    cluster = Cluster(tmp_path, separate([Ottla], [Ottla]))
    broker = cluster.nodes[11]
    shutil.rmtree(broker.data)
    broker.format("-t", directory_id(), "--no-initial-controllers")
    for node in cluster.nodes.values():
        node.start(wait=False)
    cluster.until("the warning", lambda: warnings(broker) == {OTHER_CLUSTER}, 30)
