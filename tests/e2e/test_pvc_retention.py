"""PVCs are retained or deleted with their cluster, and a re-created cluster reuses the retained ones."""

import kube
import pytest
import replicated

pytestmark = pytest.mark.full

INSTANCE, TOOLS = "app.kubernetes.io/instance", {"argocd.argoproj.io", "kustomize.toolkit.fluxcd.io", "helm.sh"}


def claims(cluster):
    return [item["metadata"]["name"] for item in kube.items("pvc", f"ottla.dev/cluster={cluster}")]


def ca_secrets(cluster):
    found = [kube.get("secret", f"{cluster}-{name}") for name in ("admin-ca", "clients-ca", "cluster-ca-cert")]
    return [secret["data"] for secret in found if secret]


def remove(cluster):
    kube.delete("kafkacluster", cluster)
    kube.until("pods gone", lambda: not kube.items("pods", f"ottla.dev/cluster={cluster}"))


def remove_the_marks(claim):
    """With the label by which Argo CD takes it for part of an application, and without the marks by which tools leave it alone."""
    kube.kubectl("label", "pvc", claim, f"{INSTANCE}=kept")
    marks = [key for key in kube.get("pvc", claim)["metadata"]["annotations"] if key.split("/")[0] in TOOLS]
    assert len(marks) == 4
    kube.kubectl("annotate", "pvc", claim, *(f"{key}-" for key in marks))


def is_left_alone(claim):
    metadata = kube.get("pvc", claim)["metadata"]
    return INSTANCE not in metadata["labels"] and {key.split("/")[0] for key in metadata["annotations"]} >= TOOLS


@pytest.mark.warns("ClusterNotFound")  # The topic outlasts its cluster.
def test_retained_pvcs_are_reused_by_the_same_node():
    resource = kube.cluster("kept", deletionPolicy="Retain")
    kube.apply(resource, kube.topic("ledger", "kept", partitions=1, deletionPolicy="Retain"))
    kube.until_served("kept")
    kube.until_ready("kafkatopic", "ledger")
    kube.inside(kube.bootstrap("kept"), "-P", "-t", "ledger", stdin="entry\n")
    (claim,) = claims("kept")
    assert is_left_alone(claim)
    remove_the_marks(claim)
    kube.until("the claim is mended", lambda: is_left_alone(claim), 30)
    before = kube.get("kafkacluster", "kept")["status"]
    topic_id = kube.get("kafkatopic", "ledger")["status"]["topicId"]
    cas = ca_secrets("kept")

    remove("kept")
    assert len(claims("kept")) == 1

    kube.apply(resource)
    kube.until_served("kept")
    after = kube.get("kafkacluster", "kept")["status"]
    assert (before["clusterId"], before["nodeIds"]) == (after["clusterId"], after["nodeIds"])
    assert len(cas) == 3 and ca_secrets("kept") == cas
    kube.until_ready("kafkatopic", "ledger")
    assert kube.get("kafkatopic", "ledger")["status"]["topicId"] == topic_id
    assert kube.inside(kube.bootstrap("kept"), "-C", "-t", "ledger", "-e", "-q") == "entry\n"
    remove("kept")
    kube.kubectl("delete", "pvc,secret", "-l", "ottla.dev/cluster=kept")
    kube.delete("kafkatopic", "ledger")


def test_pvcs_are_deleted_with_the_cluster_under_the_delete_policy():
    kube.apply(kube.cluster("gone", deletionPolicy="Delete"))
    kube.until_served("gone")
    assert len(claims("gone")) == 1
    remove("gone")
    kube.until("claims gone", lambda: not claims("gone"))
    kube.until("CA Secrets gone", lambda: not ca_secrets("gone"))


@pytest.mark.warns("ClusterNotFound", "SingleReplica")
def test_a_cluster_that_is_re_created_with_fewer_brokers_keeps_the_records_of_the_others():
    def resource(extra):
        pools = [kube.pool("main", ["broker", "controller"], 1, "Retain"), kube.pool("extra", ["broker"], extra, "Retain")]
        return kube.cluster("shrunk", nodePools=pools)

    def leaders():
        return sorted(leader for leader, _, _ in replicated.described("shrunk", "ledger"))

    kube.apply(resource(1))
    kube.until_served("shrunk")
    kube.apply(kube.topic("ledger", "shrunk", partitions=2, replicas=1, deletionPolicy="Retain"))
    kube.until_ready("kafkatopic", "ledger")
    kube.until("a partition on each broker", lambda: leaders() == [0, 1])
    for partition in "01":
        kube.inside(replicated.servers("shrunk"), "-P", "-E", "-t", "ledger", "-p", partition, stdin=f"entry-{partition}\n")
    kube.delete("kafkacluster", "shrunk")
    kube.until("pods gone", lambda: kube.killed("ottla.dev/cluster=shrunk"))

    kube.apply(resource(0))
    kube.until_served("shrunk")
    kube.until("the broker is drained and removed", lambda: leaders() == [0, 0] and len(kube.uids("shrunk")) == 1, 180)
    kube.until_settled("shrunk", 120)
    assert replicated.consume("shrunk", "ledger") == ["entry-0", "entry-1"]
    assert len(claims("shrunk")) == 2


def test_retain_takes_effect_during_a_pause():
    config = {"auto.create.topics.enable": True}
    kube.apply(kube.cluster("repaired", deletionPolicy="Delete", config=config))
    kube.until_served("repaired")
    kube.inside(kube.bootstrap("repaired"), "-P", "-t", "ledger", stdin="entry\n")
    cas = ca_secrets("repaired")

    kube.kubectl("annotate", "kafkacluster", "repaired", "ottla.dev/pause-reconciliation=true")
    retaining = kube.cluster("repaired", deletionPolicy="Retain", config=config)
    kube.apply(retaining)
    kube.until("the pause", lambda: kube.condition(kube.get("kafkacluster", "repaired"), "ReconciliationPaused"))
    remove("repaired")

    kube.apply(retaining)
    kube.until_served("repaired")
    assert len(cas) == 3 and ca_secrets("repaired") == cas
    assert kube.inside(kube.bootstrap("repaired"), "-C", "-t", "ledger", "-e", "-q") == "entry\n"
    remove("repaired")
    kube.kubectl("delete", "pvc,secret", "-l", "ottla.dev/cluster=repaired")
