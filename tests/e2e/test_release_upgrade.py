"""A cluster that the last release created is upgraded under load, as docs/operations/upgrades.md describes."""

import kube
import pytest
import releases
from example_cluster import ExampleCluster
from test_enabling_security import processes
from test_pvc_retention import ca_secrets

pytestmark = [pytest.mark.full, pytest.mark.alone]

NAME = "released"


def images(tag):
    return "--set-string", f"image.tag={tag},brokerImage.tag={tag}"


def upgrade_the_chart():
    kube.warnings()  # Discards those of the released operator.
    options = ("--reset-then-reuse-values", *kube.FORCE, *images(kube.VERSION), "--wait")
    kube.helm("upgrade", "ottla", str(kube.ROOT / "charts/ottla"), *options)


@pytest.fixture
def released():
    """Replaces the installed chart and CRDs by the release's."""
    directory = releases.load()
    assert not kube.kubectl("get", "kafkaclusters", "-A", "-o", "name"), "this test deletes the CRDs, so it must run first"
    try:
        kube.helm("uninstall", "ottla", "--wait")
        kube.kubectl("delete", "-f", str(kube.ROOT / "crds"))
        # Client-side, as Helm 3 installs it.
        kube.helm("install", "ottla", str(directory / "charts/ottla"), "--server-side=false", *images(releases.LAST), "--wait")
        yield directory
    finally:
        kube.helm("upgrade", "--install", "ottla", str(kube.ROOT / "charts/ottla"), *images(kube.VERSION), "--wait")


def test_brokers_restart_only_after_approval_and_lose_nothing(released, report):
    cluster = ExampleCluster(released, NAME)
    assert cluster.images() == {f"ottla-broker:{releases.LAST}"}
    cluster.round_trip("released")
    load, running, pods, cluster_id = cluster.load(), processes(NAME), kube.uids(NAME), cluster.status()["clusterId"]
    cas = ca_secrets(NAME)
    assert len(cas) == 3

    upgrade_the_chart()
    plan, _ = kube.until("the new operator's plan", lambda: cluster.status().get("plan"), 120)
    cluster.round_trip("new-operator")
    assert processes(NAME) == running

    kube.kubectl("annotate", "kafkacluster", NAME, f"ottla.dev/approve={plan['id']}")
    seconds = kube.until_restarted(NAME, pods, 300)
    cluster.until_stable([0, 1, 2])
    assert (cluster.images(), cluster.status()["clusterId"]) == ({f"ottla-broker:{kube.VERSION}"}, cluster_id)
    assert ca_secrets(NAME) == cas
    cluster.round_trip("new-brokers")
    acked = load.stop().verify(180, leaders_change=True)["acked"]
    report(f"upgrade from {releases.LAST}: rolling restart in {seconds:.0f} s, {acked} records acknowledged, none lost")
