"""A broker without broker.rack reads its rack from the file that the operator writes."""

import contextlib
import urllib.request

import pytest
from confluent_kafka.admin import AdminClient
from nodes import first_node, knows_a_broker
from wait import until

pytestmark = [pytest.mark.full, pytest.mark.ours]


@pytest.fixture
def rack_file(tmp_path, monkeypatch):
    """The file and the environment of a pod without the zone label that has moved to another Kubernetes node."""
    path = tmp_path / "rack.zone"
    path.write_text("previous=zone-a")
    monkeypatch.setenv("KAFKA_BROKER_RACK", "")
    monkeypatch.setenv("OTTLA_RACK_FILE", str(path))
    monkeypatch.setenv("OTTLA_RACK_HOST", "current")
    return path


def waiting_node(directory):
    node = first_node(directory).start(wait=False)
    until("the broker waits", lambda: "for the rack of this host" in node.tail())
    return node


def registered_rack(node) -> str | None:
    admin = AdminClient({"bootstrap.servers": node.bootstrap})
    (broker,) = admin.describe_cluster(request_timeout=20).result().nodes
    return broker.rack


@pytest.mark.parametrize("rack", ["zone-b", None])
def test_a_broker_is_live_while_it_waits_for_the_line_of_its_own_host(tmp_path, rack_file, rack):
    node = waiting_node(tmp_path / "node")

    def is_live():
        with contextlib.suppress(OSError):
            return urllib.request.urlopen(f"http://{node.properties['ottla.http.listener']}/livez", timeout=5).status == 200

    until("the liveness probe passes", is_live)
    assert not knows_a_broker(node.port, node.host)

    update = tmp_path / "update"
    update.write_text(f"current={rack or ''}")
    update.replace(rack_file)
    node.wait_ready(30)
    assert registered_rack(node) == rack
    assert node.stop() == 0


def test_a_waiting_broker_stops_on_sigterm(tmp_path, rack_file):
    assert waiting_node(tmp_path / "node").stop(20) == 0


def test_the_label_of_the_pod_takes_precedence(tmp_path, rack_file, monkeypatch):
    monkeypatch.setenv("KAFKA_BROKER_RACK", "zone-c")
    node = first_node(tmp_path / "node").start(wait=False)
    node.wait_ready(30)
    assert registered_rack(node) == "zone-c"
    assert node.stop() == 0


def test_a_broker_starts_without_a_rack_after_the_timeout(tmp_path, rack_file):
    node = waiting_node(tmp_path / "node")
    node.wait_ready(180)
    assert registered_rack(node) is None
    assert "starting without a rack" in node.tail(200)
    assert node.stop() == 0
