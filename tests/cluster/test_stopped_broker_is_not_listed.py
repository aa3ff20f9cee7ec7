"""Metadata omits a broker as soon as it is fenced, whichever topics the request names."""

import pytest
from cluster import Cluster, separate
from nodes import Ottla

pytestmark = pytest.mark.fast


def test_metadata_omits_a_stopped_and_a_killed_broker(tmp_path):
    cluster = Cluster(tmp_path, separate([Ottla], [Ottla] * 3)).start()
    survivor, stopped, killed = cluster.brokers

    def assert_listed(expected: set[int]) -> None:
        cluster.until_fenced(list(set(cluster.brokers) - expected))
        for topics in ([], None, [{"name": "any"}]):
            response = cluster.ask("Metadata", 12, {"topics": topics}, survivor)
            assert {broker["node_id"] for broker in response["brokers"]} == expected, topics

    cluster.stop(stopped)
    assert_listed({survivor, killed})

    cluster.kill(killed)
    assert_listed({survivor})

    cluster.kill(survivor)
    cluster.restart(survivor)
    assert_listed({survivor})
