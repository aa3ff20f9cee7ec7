"""A rolling upgrade to another image under load delays clients only briefly.

The load is `OTTLA_E2E_RATE` (5000) records of `OTTLA_E2E_SIZE` (1024) bytes per second, through `OTTLA_E2E_ROLLS` (1) upgrades
in a row. `OTTLA_E2E_PLOT` names a file for a plot of the run.
"""

import os
import statistics
import time

import java
import kube
import pytest
import releases
from applications import kcat, librdkafka
from proof import FEW_REQUESTS, Load
from replicated import made, status, until_in_sync
from test_enabling_security import CLOSED, processes, until_all

pytestmark = [pytest.mark.full, pytest.mark.alone]

IMAGE = f"ottla-broker:{kube.VERSION}"
RATE, SIZE, ROLLS = (
    int(os.environ.get(f"OTTLA_E2E_{name}", usual)) for name, usual in (("RATE", 5000), ("SIZE", 1024), ("ROLLS", 1))
)
TIMEOUTS = ["request.timeout.ms=5000", "socket.timeout.ms=5000", "message.timeout.ms=30000"]


def same_image_renamed() -> str:
    other = f"{IMAGE}-other"
    kube.run("docker", "tag", IMAGE, other)
    kube.run("kind", "load", "docker-image", "--name", kube.CLUSTER, other)
    return other


@pytest.fixture
def images():
    """The old image and the new one. The release is built unoptimized, so a measurement of several rolls uses the current image twice."""
    if ROLLS > 1:
        return [same_image_renamed(), IMAGE]
    releases.load()
    return [f"ottla-broker:{releases.LAST}", IMAGE]


def ready_for_another_image(name: str) -> str:
    """Makes a cluster of three. Returns another name of its image."""
    other = same_image_renamed()
    kube.apply(kube.cluster(name, replicas=3, image=IMAGE))
    kube.until_served(name)
    kube.until("all vote", lambda: len(status(name).get("voters", [])) == 3, 120)
    return other


class Watched:
    """When each pod stopped serving, when its successor's process began and when that served."""

    def __init__(self, cluster):
        self.cluster, self.before = cluster, kube.uids(cluster)
        self.stopped, self.began, self.served = {}, {}, {}

    def all_new(self):
        now = time.monotonic()
        pods = {pod["metadata"]["name"]: pod for pod in kube.items("pods", f"ottla.dev/cluster={self.cluster}")}
        for name, uid in self.before.items():
            pod = pods.get(name)
            if pod is None or pod["metadata"]["uid"] == uid:
                if not kube.is_ready(pod):
                    self.stopped.setdefault(name, now)
                continue
            self.stopped.setdefault(name, now)
            if any("running" in it["state"] for it in pod["status"].get("containerStatuses", [])):
                self.began.setdefault(name, now)
            if kube.is_ready(pod):
                self.served.setdefault(name, now)
        return len(self.served) == len(self.before)

    def times(self):
        """Seconds until the process began, which are Kubernetes', and until it served, which are ours."""
        between = lambda earlier, later: statistics.median(later[name] - earlier[name] for name in later)  # noqa: E731
        return between(self.stopped, self.began), between(self.began, self.served)


@pytest.mark.parametrize("brokers", [3, 5])
def test_clients_keep_working_during_a_rolling_upgrade(brokers, images, tmp_path, report):
    name = f"upgraded-{brokers}"
    kube.apply(kube.cluster(name, replicas=brokers, image=images[0]))
    kube.until_served(name)
    kube.until("all vote", lambda: len(status(name).get("voters", [])) == brokers, 120)
    report(f"{brokers} nodes begin with {images[0]}")
    topic = made(name)
    with java.producing(name, topic, tmp_path) as said:
        upgraded_under_load(name, brokers, images, report)
    gap = java.longest_gap(said, 3)
    report(f"Java's producer beside it, through pods that come back with other addresses: longest gap {gap:.1f} s")
    assert gap < 10, "as long as it takes to forget a name"
    if images[0].endswith(releases.LAST):
        elr_finalized_afterwards(name)
    closed_afterwards(name, topic)


def elr_finalized_afterwards(name):
    """The last release formats without eligible leader replicas, so a rollback stays possible until they are finalized."""
    told = lambda: kube.events(name, "EligibleLeaderReplicasVersionRaised")  # noqa: E731
    coming, _ = kube.until("the pending finalization", lambda: status(name).get("finalization"))
    assert coming.get("eligibleLeaderReplicasVersion") == 1 and not told()

    kube.patch(name, rollout={"finalizeAfter": "1s"})
    (message, *_), _ = kube.until("the event", told)
    assert "finalized eligible.leader.replicas.version at 1;" in message
    kube.until("no pending finalization", lambda: "finalization" not in status(name))


def closed_afterwards(name, topic):
    """What the earlier release has stored is read through the closed listener."""
    before, first = processes(name), ("-C", "-t", topic, "-p", "0", "-o", "beginning", "-c", "100", "-q")
    stored = kube.inside(kube.bootstrap(name), *first)
    authorization = {"type": "simple", "superUsers": ["heir"]}
    kube.patch(name, listeners=[CLOSED], authorization=authorization, security={"target": "closed", "quietSeconds": 5})
    kube.until("the operator has seen the listener", lambda: kube.condition(kube.get("kafkacluster", name)))
    kube.apply(kube.user("heir", name, authentication={"type": "scram-sha-512"}))
    until_all("Enforced", name)
    kube.until_ready("kafkauser", "heir")
    assert (kcat(librdkafka("heir"), *first), processes(name)) == (stored, before)


def upgraded_under_load(name, brokers, images, report):
    seconds = 45 + 18 * brokers * ROLLS
    load = Load(
        name, "--topic=rolled", "--partitions=100", "--replication-factor=3", "--groups=3", *FEW_REQUESTS, f"--size={SIZE}", "--svg=/dev/stdout",
        f"--rate={RATE}", f"--seconds={seconds}", f"--patience={seconds}", *(f"--client={setting}" for setting in TIMEOUTS),
    )  # fmt: skip
    until_in_sync(name, "rolled")
    for roll in range(ROLLS):
        take(name, brokers, images[(roll + 1) % 2], report)

    summary = load.stop().verify(2 * seconds + 120, leaders_change=True, plot=os.environ.get("OTTLA_E2E_PLOT"))
    gap, latency = summary["longest_gap"]["all_ms"] / 1000, summary["latency"]
    longest = max(second["max_ms"] for second in summary["seconds"])
    assert longest < 20_000, "somebody has waited for a connection to an address that nobody has any more"
    report(
        f"meanwhile {summary['acked']} acked, 0 lost, 0 failed, {summary['duplicated']} duplicated, "
        f"p50 {latency['p50_ms']:.0f} ms, p99 {latency['p99_ms']:.0f} ms, max {longest:.0f} ms, longest gap {gap:.1f} s"
    )


def take(name, brokers, image, report):
    watched = Watched(name)
    kube.patch(name, image=image)
    _, taken = kube.until("all nodes have the other image", watched.all_new, 90 * brokers)
    kube.until_settled(name)
    theirs, ours = watched.times()
    report(f"{brokers} nodes took {image} in {taken:.0f} s; each down {theirs:.1f} s until it ran, {ours:.1f} s until it served")
    assert kube.images(name) == {image}
