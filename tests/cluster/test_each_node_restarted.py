"""SIGTERM and a start of each node in turn, controllers too, under load. Admin clients work meanwhile."""

import admin_clients
import faults
import pytest

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]


def test_nothing_acked_is_lost_and_replicas_are_equal(cluster, tmp_path, report, kind):
    with faults.load(cluster, tmp_path, report, f"{kind}: each node restarted") as load:
        admin_clients.create_group(cluster, load.topic)
        faults.restart_each(
            cluster, load.topic, while_stopped=lambda: admin_clients.assert_all_list_the_group(cluster, load.topic, tmp_path)
        )
