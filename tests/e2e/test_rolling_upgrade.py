"""The README's secured cluster gets a new broker image under load. test_release_upgrade.py starts from the last release."""

import kube
import pytest
from example_cluster import ExampleCluster
from test_image_upgrade import same_image_renamed

pytestmark = pytest.mark.fast

NAME = "rolling"


def test_every_broker_restarts_with_the_new_image_and_no_record_is_lost(report):
    image = same_image_renamed()
    cluster = ExampleCluster(kube.ROOT, NAME)
    cluster.round_trip("old-image")
    cluster_id = cluster.status()["clusterId"]
    old_pods = kube.uids(NAME)
    load = cluster.load()

    kube.patch(NAME, image=image)
    seconds = kube.until_restarted(NAME, old_pods, 300)
    cluster.until_stable([0, 1, 2])

    assert cluster.images() == {image}
    assert cluster.status()["clusterId"] == cluster_id
    cluster.round_trip("new-image")
    acked = load.stop().verify(180, leaders_change=True)["acked"]
    report(f"image upgrade: rolling restart in {seconds:.0f} s, {acked} records acknowledged, none lost")
