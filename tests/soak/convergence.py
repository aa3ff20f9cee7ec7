"""Waits until the cluster has recovered."""

import json
import time
from datetime import datetime

import kube
from deployment import NAME, NAMESPACES
from schedule import NODES
from workloads import Workloads

TIMEOUT = 420
SETTLED = {"Ready": "True", "Progressing": "False"}
HEALTHY = {
    "Degraded": "False",
    "StoreReachable": "True",
    "StoreFenced": "False",
    "BackupCurrent": "True",
    "BackupHealthy": "True",
}


def status() -> dict:
    return kube.get("kafkacluster", NAME)["status"]


def until_none(what: str, find_problems) -> None:
    """A timeout shows the problems that remain."""

    def is_done():
        if problems := find_problems():
            raise kube.Refused(str(problems)[:2000])
        return True

    kube.until(what, is_done, TIMEOUT)


def until_conditions(expected: dict[str, str]) -> None:
    def differing():
        cluster = kube.get("kafkacluster", NAME)
        found = {kind: kube.condition(cluster, kind) for kind in expected}
        return {kind: condition for kind, condition in found.items() if condition.get("status") != expected[kind]}

    until_none(f"the conditions {expected}", differing)


def until_stable(workloads: Workloads, nodes: list[int] = NODES) -> None:
    """Exactly these nodes run and have replicas, no replica is moving, and all are in sync."""

    def has_nodes():
        found = status()
        ready = [kube.is_ready(pod) for pod in kube.items("pods", f"ottla.dev/cluster={NAME}")]
        is_complete = [it["id"] for it in found["nodes"]] == nodes and ready == [True] * len(nodes)
        return is_complete and len(found.get("voters", [])) >= 3 and "reassignment" not in found

    def out_of_sync():
        partitions = [(topic, *it) for topic, found in workloads.as_admin("replicas").items() for it in found]
        misused = set(nodes) ^ {node for _, replicas, _ in partitions for node in replicas}
        lagging = [
            f"{topic}: ISR {isr} of {replicas}" for topic, replicas, isr in partitions if not len(replicas) == len(isr) == 3
        ]
        return lagging + [f"broker {node} is empty, or was removed and has replicas" for node in misused]

    kube.until(f"nodes {nodes} are ready", has_nodes, TIMEOUT)
    until_conditions(SETTLED)
    until_none("full ISRs", out_of_sync)


def until_backed_up() -> None:
    """The status has the newest point only every five minutes, so this asks the brokers."""
    options = ("--bootstrap-server=localhost:9091", "--command-config=/etc/ottla-admin/client.properties", "--output=json")
    now = time.time()

    def is_newer():
        time.sleep(3)  # each kubectl takes CPU from the cluster
        found = json.loads(
            kube.kubectl("exec", f"{NAME}-main-0-0", "-c", "broker", "--", "ottla-tools", "backup", "status", *options)
        )
        return found["newestPoint"] and datetime.fromisoformat(found["newestPoint"]).timestamp() > now

    kube.until("a new restore point", is_newer, TIMEOUT)


def until_resources_ready() -> None:
    def unready():
        kinds = ("kafkatenants", "kafkatopics", "kafkausers")
        resources = [it for namespace in NAMESPACES for kind in kinds for it in kube.items(kind, namespace=namespace)]
        return [(it["metadata"]["name"], kube.condition(it)) for it in resources if kube.condition(it).get("status") != "True"]

    until_none("all tenants, topics and users are ready", unready)
