"""Helm's `--wait` succeeds only once the resources in a user's chart are ready with their current spec."""

import json

import kube
import pytest

pytestmark = pytest.mark.full


@pytest.fixture
def release(tmp_path):
    """Installs or upgrades a chart with one resource, and waits for it."""
    (tmp_path / "templates").mkdir()
    (tmp_path / "Chart.yaml").write_text("apiVersion: v2\nname: app\nversion: 1.0.0\n")
    target = ("--kube-context", f"kind-{kube.CLUSTER}", "--namespace", kube.NAMESPACE)

    def upgrade(resource, seconds):
        (tmp_path / "templates/resource.yaml").write_text(json.dumps(resource))
        options = ("--wait", f"--timeout={seconds}s", *target)
        kube.run("helm", "upgrade", "--install", "app", str(tmp_path), *options, seconds=seconds + 60)

    yield upgrade
    kube.run("helm", "uninstall", "app", "--ignore-not-found", *target)


@pytest.mark.warns("ClusterNotFound")
def test_an_install_fails_for_a_resource_that_cannot_be_ready(release):
    with pytest.raises(kube.Refused, match="KafkaTopic/.*orphan not ready"):
        release(kube.topic("orphan", "missing"), 10)


@pytest.mark.warns("InvalidSpec")
def test_an_upgrade_fails_for_a_rejected_spec_although_the_cluster_stays_ready(release):
    def ready():
        return kube.condition(kube.get("kafkacluster", "charted")).get("status")

    release(kube.cluster("charted"), 180)
    assert ready() == "True"

    with pytest.raises(kube.Refused, match="KafkaCluster/.*charted not ready"):
        release(kube.cluster("charted", config={"log.retention.huors": 1}), 20)
    assert ready() == "True"

    release(kube.cluster("charted"), 60)
