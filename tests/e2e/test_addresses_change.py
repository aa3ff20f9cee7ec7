"""Advertised addresses change while brokers run. Clients get the new ones, no pod restarts, and a pending address blocks
nothing else.
"""

import json
import re
import time

import kube
import pytest
from plugin import why_names
from proof import BESIDE, Load
from replicated import until_in_sync

pytestmark = pytest.mark.full

SECONDS = 20  # in which clients have to be told: 5, were it not for machines that do much else


def told(name, listener, through="internal"):
    """Of each broker, the address that clients of a listener are told: asked in a pod, over the listener's own port by way of another Service."""
    host = f"{name}-{through}-bootstrap.{kube.NAMESPACE}.svc"
    listed = kube.inside(f"{host}:{listener['port']}", "-L")
    return dict(re.findall(r"broker (\d+) at ([^\s,]+)", listed))


def until_told(name, listener, expected, seconds=SECONDS):
    def is_told():
        try:
            return told(name, listener, listener["name"]) == expected
        except kube.Refused:
            return False

    return kube.until(f"clients of {listener['name']} are told {expected}", is_told, seconds)[1]


def pods(name):
    """What a restart would change."""
    found = kube.items("pods", f"ottla.dev/cluster={name}")
    return {
        pod["metadata"]["name"]: (pod["metadata"]["uid"], [it["restartCount"] for it in pod["status"]["containerStatuses"]])
        for pod in found
    }


def give(service, *addresses):
    """Plays the cloud: these are the Service's load balancers."""
    status = {"status": {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}}}
    kube.kubectl("patch", "service", service, "--subresource=status", "--type=merge", "-p", json.dumps(status))


def listener_status(name, listener):
    (found,) = [it for it in kube.get("kafkacluster", name)["status"]["listeners"] if it["name"] == listener]
    return found


INTERNAL = {"name": "internal", "port": 9092, "type": "internal"}
# `give` is its cloud.
EDGE = {
    "name": "edge",
    "port": 9095,
    "type": "loadbalancer",
    **kube.UNSECURED,
    "metadata": {"labels": {"kind.ottla.dev/ignore": "true"}},
}


WORKERS = [f"{kube.CLUSTER}-worker", f"{kube.CLUSTER}-worker2"]


def on(machine, name, **spec):
    """A cluster on one machine, with volumes that it finds on the other, too: the StorageClass `shared` of kind/storage.sh."""
    selector = {"nodeSelector": {"kubernetes.io/hostname": machine}}
    return kube.cluster(name, volume={"class": "shared"}, pods=selector, **spec)


def test_a_load_balancer_that_comes_late_and_changes(report):
    name = "balanced"
    kube.apply(kube.cluster(name, listeners=[INTERNAL, EDGE]))
    kube.until_ready("kafkacluster", name, 180)
    kube.until_served(name)
    services = [f"{name}-edge-bootstrap", f"{name}-main-0-edge"]

    # Nobody has given them an address: that is said, and all else serves.
    pending = kube.until("what is waited for is told", lambda: listener_status(name, "edge").get("pending"))[0]
    assert [re.search(r"Service (\S+):", it)[1] for it in pending] == services, pending
    assert "bootstrapServers" not in listener_status(name, "edge")
    condition = kube.condition(kube.get("kafkacluster", name), "ListenersReady")
    assert (condition["status"], condition["reason"]) == ("False", "AddressPending"), condition
    why_names(name, "AddressPending", *services)
    assert any(services[1] in message for message in kube.until("the event", lambda: kube.events(name, "AddressPending"))[0])
    before = pods(name)

    # 192.0.2.0/24 leads nowhere: what is told is asked for by way of the bootstrap Service's cluster address.
    for first, second in (("192.0.2.1", "192.0.2.2"), ("192.0.2.7", "192.0.2.8")):
        give(services[0], first)
        give(services[1], second)
        taken = until_told(name, EDGE, {"0": f"{second}:9095"})
        report(f"load balancer: clients are told {second} after {taken:.1f} s")
        kube.until(
            "status has it", lambda first=first: listener_status(name, "edge").get("bootstrapServers") == f"{first}:9095", SECONDS
        )
    kube.until(
        "nothing is waited for",
        lambda: kube.condition(kube.get("kafkacluster", name), "ListenersReady").get("status") == "True",
        SECONDS,
    )

    # A word of the user's in its place, and back.
    for advertised, expected in (
        ([{"node": 0, "host": "kafka-0.example", "port": 443}], "kafka-0.example:443"),
        ([], "192.0.2.8:9095"),
    ):
        kube.apply(kube.cluster(name, listeners=[INTERNAL, EDGE | {"advertised": advertised}]))
        taken = until_told(name, EDGE, {"0": expected})
        report(f"advertised: clients are told {expected} after {taken:.1f} s")
    assert pods(name) == before, "no pod was restarted for any of it"
    assert kube.events(name, "AddressChanged")


def test_a_node_port_that_changes(report):
    name = "ported"
    outside = {"name": "outside", "port": 9094, "type": "nodeport", **kube.UNSECURED}
    kube.apply(kube.cluster(name, listeners=[INTERNAL, outside]))
    kube.until_ready("kafkacluster", name, 180)
    kube.until_served(name)
    (pod,) = kube.items("pods", f"ottla.dev/cluster={name}")
    machine, service = pod["status"]["hostIP"], f"{name}-main-0-outside"

    def port():
        found = kube.get("service", service)
        return found and (found["metadata"]["uid"], found["spec"]["ports"][0]["nodePort"])

    before, first = pods(name), port()
    until_told(name, outside, {"0": f"{machine}:{first[1]}"})
    kube.kubectl("delete", "service", service)
    second = kube.until("the Service is back", lambda: (found := port()) and found[0] != first[0] and found)[0]
    taken = until_told(name, outside, {"0": f"{machine}:{second[1]}"})
    report(f"node port {first[1]}, then {second[1]}: clients are told after {taken:.1f} s")

    # The machine's own name in place of its address.
    named = outside | {"preferredAddressTypes": ["Hostname"]}
    kube.apply(kube.cluster(name, listeners=[INTERNAL, named]))
    taken = until_told(name, outside, {"0": f"{pod['spec']['nodeName']}:{second[1]}"})
    report(f"the machine's name: clients are told after {taken:.1f} s")
    assert pods(name) == before, "no pod was restarted for any of it"


def test_a_pod_that_moves_to_another_kubernetes_node(report):
    name = "roaming"
    outside = {"name": "outside", "port": 9094, "type": "nodeport", **kube.UNSECURED, "preferredAddressTypes": ["Hostname"]}
    listeners = [INTERNAL, outside]

    kube.apply(on(WORKERS[0], name, listeners=listeners))
    kube.until_ready("kafkacluster", name, 180)
    kube.until_served(name)
    port = kube.get("service", f"{name}-main-0-outside")["spec"]["ports"][0]["nodePort"]
    until_told(name, outside, {"0": f"{WORKERS[0]}:{port}"})
    kube.inside(kube.bootstrap(name), "-P", "-t", "moved", stdin="from the first machine\n")

    def is_there():
        pod = kube.get("pod", f"{name}-main-0-0")
        return kube.is_ready(pod) and pod["spec"]["nodeName"] == WORKERS[1]

    kube.apply(on(WORKERS[1], name, listeners=listeners))
    kube.until("the pod serves on the other machine", is_there, 180)
    began, second = time.monotonic(), pods(name)
    until_told(name, outside, {"0": f"{WORKERS[1]}:{port}"})
    report(f"another machine: clients are told {time.monotonic() - began:.1f} s after the pod is ready")
    assert pods(name) == second, "and it is the pod that was started there"
    kube.until_served(name)
    assert kube.inside(kube.bootstrap(name), "-C", "-t", "moved", "-e", "-q") == "from the first machine\n"


def test_clients_keep_working_while_kubernetes_nodes_and_load_balancers_change(report):
    """All nodes move to another machine, and clients outside reach them by other addresses than before. In a kind cluster a load balancer's
    address leads to its Service from every pod."""
    name = "carried"

    def addressed(first):
        """Each node's Service has an address of its own. The one that clients begin with stays: they were given no other."""
        addresses = {str(node): f"192.0.2.{first + node}" for node in range(3)}
        for node, address in addresses.items():
            give(f"{name}-main-{node}-edge", address)
        return until_told(name, EDGE, {node: f"{address}:9095" for node, address in addresses.items()})

    kube.apply(on(WORKERS[0], name, replicas=3, listeners=[INTERNAL, EDGE]))
    kube.until_ready("kafkacluster", name, 240)
    give(f"{name}-edge-bootstrap", "192.0.2.9")
    addressed(10)
    kube.until("status has it", lambda: listener_status(name, "edge").get("bootstrapServers") == "192.0.2.9:9095")
    load = Load(name, "--topic=carried", *BESIDE, "--seconds=90", listener="edge")
    until_in_sync(name, "carried")

    kube.apply(on(WORKERS[1], name, replicas=3, listeners=[INTERNAL, EDGE]))
    moved = lambda: all(it["spec"].get("nodeName") == WORKERS[1] for it in kube.items("pods", f"ottla.dev/cluster={name}"))  # noqa: E731
    _, taken = kube.until("all have moved", moved, 240)
    kube.until_settled(name, 120)
    report(f"three nodes moved to another machine in {taken:.0f} s")
    report(f"other load balancer addresses: clients are told after {addressed(20):.1f} s")
    before = kube.uids(name)
    kube.kubectl("delete", "pod", f"{name}-main-1-0")
    kube.until("clients had to come anew", lambda: len(after := kube.uids(name)) == 3 and after != before)
    until_in_sync(name, "carried")
    summary = load.stop().verify(180, leaders_change=True)
    report(f"{summary['acked']} acked meanwhile, longest gap {summary['longest_gap']['all_ms'] / 1000:.1f} s")
