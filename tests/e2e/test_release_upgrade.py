"""A cluster that a released chart, operator and broker created is upgraded under load, as docs/operations/upgrades.md describes."""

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
    kube.warnings()  # Discards those of the released operator. The first release warns after 5 s without a controller.
    kube.helm("upgrade", "ottla", str(kube.ROOT / "charts/ottla"), "--reset-then-reuse-values", *images(kube.VERSION), "--wait")


def owned_secrets():
    names = [f"{NAME}-{it}" for it in ("admin-ca", "clients-ca", "cluster-ca-cert")]
    return [it for it in names if kube.get("secret", it)["metadata"].get("ownerReferences")]


@pytest.fixture
def released(release):
    """Replaces the installed chart and CRDs by the release's."""
    directory = releases.load(release)
    assert not kube.kubectl("get", "kafkaclusters", "-A", "-o", "name"), "this test deletes the CRDs, so it must run first"
    try:
        kube.helm("uninstall", "ottla", "--wait")
        kube.kubectl("delete", "-f", str(kube.ROOT / "crds"))
        kube.helm("install", "ottla", str(directory / "charts/ottla"), *images(release), "--wait")
        yield directory
    finally:
        kube.helm("upgrade", "--install", "ottla", str(kube.ROOT / "charts/ottla"), *images(kube.VERSION), "--wait")


@pytest.mark.parametrize("release", releases.RELEASES)
def test_brokers_restart_only_after_approval_and_lose_nothing(release, released, report):
    cluster = ExampleCluster(released, NAME)
    assert cluster.images() == {f"ottla-broker:{release}"}
    cluster.round_trip("released")
    load, running, pods, cluster_id = cluster.load(), processes(NAME), kube.uids(NAME), cluster.status()["clusterId"]

    upgrade_the_chart()
    plan, _ = kube.until("the new operator's plan", lambda: cluster.status().get("plan"), 120)
    cluster.round_trip("new-operator")
    assert processes(NAME) == running

    kube.kubectl("annotate", "kafkacluster", NAME, f"ottla.dev/approve={plan['id']}")
    seconds = kube.until_restarted(NAME, pods, 300)
    cluster.until_stable([0, 1, 2])
    assert (cluster.images(), cluster.status()["clusterId"]) == ({f"ottla-broker:{kube.VERSION}"}, cluster_id)
    cluster.round_trip("new-brokers")
    acked = load.stop().verify(180, leaders_change=True)["acked"]
    report(f"upgrade from {release}: rolling restart in {seconds:.0f} s, {acked} records acknowledged, none lost")


@pytest.mark.warns("ClusterNotFound")  # The topic and the users outlast their cluster.
@pytest.mark.parametrize("release", ["bebfa6a2a33e"])  # In this release the KafkaCluster owns its CA Secrets.
def test_a_secured_cluster_keeps_its_brokers_in_the_upgrade_and_its_cas_when_it_is_applied_again(release, released):
    cluster = ExampleCluster(released, NAME)
    assert cluster.is_secured
    cluster.round_trip("released")
    running, cas, cluster_id = processes(NAME), ca_secrets(NAME), cluster.status()["clusterId"]
    assert len(cas) == 3 and owned_secrets()

    upgrade_the_chart()
    kube.until("the new operator's plan", lambda: cluster.status().get("plan"), 120)
    kube.until("CA Secrets without an owner", lambda: not owned_secrets())
    cluster.until_stable([0, 1, 2])
    cluster.round_trip("new-operator")
    assert (processes(NAME), ca_secrets(NAME)) == (running, cas)

    spec = kube.get("kafkacluster", NAME)["spec"]
    kube.delete("kafkacluster", NAME)
    kube.until("pods gone", lambda: not kube.items("pods", f"ottla.dev/cluster={NAME}"), 240)
    assert ca_secrets(NAME) == cas
    kube.apply(kube.resource("KafkaCluster", NAME, spec))
    kube.until_ready("kafkacluster", NAME, 240)
    cluster.until_stable([0, 1, 2])
    assert (ca_secrets(NAME), cluster.status()["clusterId"]) == (cas, cluster_id)
    cluster.round_trip("applied-again")  # with the CA and the password that were read before the upgrade
