"""Brokers in racks: replicas are spread over them, and those of one rack restart together."""

import collections
import os
import re

import kube
import pytest
from proof import BESIDE, FEW_REQUESTS, Load
from replicated import described, made, of_three, status, until_in_sync

pytestmark = pytest.mark.full

TOPIC, ZONE = "spread", "topology.kubernetes.io/zone"


@pytest.fixture
def zones():
    """Each machine is one."""
    machines = kube.machines()
    for machine in machines:
        kube.kubectl("label", "node", machine, f"{ZONE}={machine}")
    yield
    for machine in machines:
        kube.kubectl("label", "node", machine, f"{ZONE}-")


class Racks:
    """A cluster whose brokers are spread over the racks, under load for so many seconds."""

    def __init__(self, name, controllers, brokers, at_once, seconds):
        self.name = name
        self.pools = [kube.pool("quorum", ["controller"], controllers), kube.pool("main", ["broker"], brokers)]
        spec = {"nodePools": self.pools, "rack": {"topologyKey": ZONE}, "rollout": {"maxUnavailable": at_once}}
        kube.apply(kube.cluster(name, **spec))
        kube.until_ready("kafkacluster", name, 300)
        kube.until_served(name)
        options = [f"--topic={TOPIC}", f"--partitions={2 * brokers}", "--replication-factor=3", "--rate=500", *FEW_REQUESTS]
        self.load = Load(name, *options, f"--seconds={seconds}", f"--patience={seconds}")
        until_in_sync(name, TOPIC)
        self.racks = {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in self.brokers()}
        assert len(set(self.racks.values())) == 3, self.racks
        # Before Kubernetes 1.35 the racks come from the metadata, which the operator may read after the pods are ready.
        kube.until("the status has each broker's rack", lambda: self.reported_racks() == self.racks)

    def reported_racks(self):
        return {f"{node['name']}-0": node.get("rack") for node in status(self.name)["nodes"] if node["pool"] == "main"}

    def brokers(self):
        return kube.items("pods", f"ottla.dev/cluster={self.name},ottla.dev/pool=main")

    def roll(self, **config):
        """Restarts all brokers by another setting of theirs: seconds, and who were away at once."""
        before, together = kube.uids(self.name), set()
        self.pools[1]["config"] = config
        kube.patch(self.name, nodePools=self.pools)

        def all_new():
            now = {pod["metadata"]["name"]: pod for pod in self.brokers()}
            away = frozenset(name for name in self.racks if not kube.is_ready(now.get(name)))
            together.add(away)
            thin = [isr for _, _, isr in described(self.name, TOPIC) if len(isr) < 2]
            assert not thin, f"under min.insync.replicas: {thin}"
            return not away and all(now[name]["metadata"]["uid"] != before[name] for name in self.racks)

        _, taken = kube.until("all have restarted", all_new, 900)
        assert {name for name, uid in kube.uids(self.name).items() if before[name] == uid} == set(before) - set(self.racks)
        return taken, together


def test_three_zones_give_three_racks_without_topology_labels_on_pods(zones):
    if not os.environ.get("KIND_NODE_IMAGE"):
        pytest.skip("needs PodTopologyLabelsAdmission off, which kind/cluster.sh does only for its own node image")

    of_three("zones", rack={"topologyKey": ZONE})
    pods = kube.items("pods", "ottla.dev/cluster=zones")
    assert not any(ZONE in pod["metadata"]["labels"] for pod in pods), "the feature gate is on: create the kind cluster again"
    expected = {pod["metadata"]["labels"]["ottla.dev/node-id"]: pod["spec"]["nodeName"] for pod in pods}
    assert len(set(expected.values())) == 3, expected

    # Without the label, the status has the racks that the brokers have registered with.
    def racks():
        return {str(node["id"]): node.get("rack") for node in status("zones")["nodes"]}

    kube.until("each broker has the rack of its Kubernetes node", lambda: racks() == expected)
    assert not [warning for warning in status("zones").get("warnings", []) if warning.startswith("spec.rack")]

    topic = made("zones", partitions=6)
    until_in_sync("zones", topic)
    placement = [{expected[replica] for replica in replicas} for _, replicas, _ in described("zones", topic)]
    assert placement == [set(kube.machines())] * 6


def test_brokers_of_one_rack_restart_together_under_load(zones, report):
    cluster = Racks("racks", controllers=1, brokers=6, at_once=2, seconds=90)
    taken, together = cluster.roll(**{"num.partitions": 7})
    assert max(map(len, together)) == 2
    assert all(len({cluster.racks[name] for name in away}) <= 1 for away in together), f"of several racks: {together}"
    report(f"six brokers in three racks have restarted after {taken:.0f} s, up to two at once")
    cluster.load.stop().verify(200, leaders_change=True)


@pytest.mark.alone
def test_a_rack_at_a_time_is_faster_than_one_broker_after_the_other(zones, report, record_property):
    cluster = Racks("many", controllers=3, brokers=12, at_once=1, seconds=420)
    slow, alone = cluster.roll(**{"num.partitions": 7})
    kube.until_settled(cluster.name, 120)
    kube.patch(cluster.name, rollout={"maxUnavailable": 4})
    fast, together = cluster.roll(**{"num.partitions": 8})
    most = max(map(len, together))
    report(
        f"twelve brokers in three racks: {slow:.0f} s one by one, {fast:.0f} s with up to {most} at once: {slow / fast:.1f} times as fast"
    )
    cluster.load.stop().verify(600, leaders_change=True)
    assert max(map(len, alone)) == 1 and most >= 3
    record_property("speed.rack_restart.speedup", slow / fast)
    assert fast < slow


def fetched(cluster):
    """The bytes that all brokers have sent to consumers, by locality."""
    counts = collections.Counter()
    for pod in kube.uids(cluster):
        text = kube.kubectl("get", "--raw", f"/api/v1/namespaces/{kube.NAMESPACE}/pods/{pod}:9404/proxy/metrics")
        counts.update(
            {name: int(count) for name, count in re.findall(r'ottla_fetched_bytes_total{locality="(\w+)"} (\d+)', text)}
        )
    return +counts


def test_a_consumer_without_settings_reads_from_its_own_zone(zones):
    of_three("near", rack={"clients": {"listeners": ["internal"], "fromNodes": True}})
    kube.until("the status has three racks", lambda: len({node.get("rack") for node in status("near")["nodes"]} - {None}) == 3)
    load = Load("near", *BESIDE, "--seconds=20")
    load.verify(120)
    counts = fetched("near")
    # A consumer reads from the leader until a follower has its offset.
    assert counts["same_zone"] > 4 * counts["cross_zone"] and not counts["unknown"], counts
