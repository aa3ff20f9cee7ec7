"""Dynamic properties apply to all brokers at once, and manual changes are reverted. Only static properties cause a restart."""

import json
import time

import apache
import kube
import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ConfigResource
from plugin import why_names
from proof import BESIDE, Load
from replicated import made, produce_lines

pytestmark = pytest.mark.full

NAME = "configured"
NODES = ("0", "1", "2")
# In which all brokers have to have it, and in which it has to be back: 3 and 10, were it not for machines that do much else.
SECONDS, BACK = 20, 30


@pytest.fixture(scope="module")
def begun():
    """Three nodes that the tests here share, reached from this machine, with a live key from the first moment on."""
    listeners = [
        {"name": "internal", "port": 9092, "type": "internal"},
        {"name": "outside", "port": 9094, "type": "nodeport", **kube.UNSECURED},
    ]
    with kube.shared(NAME):
        kube.apply(kube.cluster(NAME, replicas=3, listeners=listeners, config={"log.retention.ms": 3600000}))
        yield kube.until_ready("kafkacluster", NAME, 240)


@pytest.fixture
def admin(begun):
    """A client, once the cluster is as it was begun."""
    patch(config={"log.retention.ms": 3600000}, nodeConfig=None, loggers=None, rollout=None)
    kube.until("all applied", lambda: kube.condition(cluster(), "ConfigurationApplied").get("status") == "True")
    kube.until_settled(NAME, 400)
    return AdminClient({"bootstrap.servers": kube.bootstrap(NAME, "outside")})


def cluster():
    return kube.get("kafkacluster", NAME)


def patch(**spec):
    """In place of what is there."""
    operations = [{"op": "add", "path": f"/spec/{field}", "value": value} for field, value in spec.items() if value is not None]
    there = cluster()["spec"]
    operations += [
        {"op": "remove", "path": f"/spec/{field}"} for field, value in spec.items() if value is None and field in there
    ]
    kube.kubectl("patch", "kafkacluster", NAME, "--type=json", "-p", json.dumps(operations))


def values(admin, key):
    """What each broker says of itself."""
    asked = [admin.describe_configs([ConfigResource(ConfigResource.Type.BROKER, node)]) for node in NODES]
    return [next(iter(futures.values())).result(20)[key].value for futures in asked]


def until_all(admin, key, expected, seconds=SECONDS):
    expected = expected if isinstance(expected, list) else [expected] * 3

    def have():
        try:
            return values(admin, key) == expected
        except KafkaException, TimeoutError:  # one is being started anew
            return False

    return kube.until(f"{key}={expected}", have, seconds)[1]


def by_hand(entry, *of):
    """With Apache's tool: of one broker, or as the default of all."""
    of = ["--entity-name", *of] if of else ["--entity-default"]
    apache.configs(kube.bootstrap(NAME, "outside"), "--entity-type", "brokers", *of, "--alter", "--add-config", entry)


def runs():
    """What a restart would change."""
    pods = kube.items("pods", f"ottla.dev/cluster={NAME}")
    return {
        pod["metadata"]["labels"]["ottla.dev/node-id"]: (
            pod["metadata"]["uid"],
            [it["restartCount"] for it in pod["status"].get("containerStatuses", [])],
        )
        for pod in pods
    }


def test_a_dynamic_property_applies_to_all_brokers_and_drift_is_reverted(admin, report):
    before = runs()
    assert values(admin, "log.retention.ms") == ["3600000"] * 3, "in effect when the cluster is ready"
    load = Load(NAME, *BESIDE, "--topic-config=retention.ms=-1", "--seconds=30")
    patch(config={"log.retention.ms": 7200000, "log.segment.bytes": 2097152})
    report(f"a live key on three brokers after {until_all(admin, 'log.retention.ms', '7200000'):.1f} s")
    until_all(admin, "log.segment.bytes", "2097152")

    by_hand("log.retention.ms=5000")
    report(f"changed by hand for all, back after {until_all(admin, 'log.retention.ms', '7200000', BACK):.1f} s")
    by_hand("log.retention.ms=5000", "1")
    report(f"changed by hand for one, back after {until_all(admin, 'log.retention.ms', '7200000', BACK):.1f} s")
    by_hand("log.roll.ms=86400000")
    patch(config={"log.retention.ms": 7200000})
    report(f"taken out, as by default after {until_all(admin, 'log.segment.bytes', '1073741824'):.1f} s")
    assert values(admin, "log.roll.ms") == ["86400000"] * 3, "what the spec does not name is left alone"
    load.verify(120)
    assert runs() == before


def test_a_node_override_restarts_only_that_node_if_needed(admin, report):
    before = runs()
    patch(nodeConfig=[{"node": 1, "config": {"log.retention.ms": 1800000}}])
    taken = until_all(admin, "log.retention.ms", ["3600000", "1800000", "3600000"])
    report(f"a live key on one of three brokers after {taken:.1f} s")
    assert runs() == before

    patch(nodeConfig=[{"node": 1, "config": {"log.retention.ms": 1800000, "num.partitions": 7}}], rollout={"approval": "manual"})
    held = lambda: kube.condition(cluster()).get("reason") == "RolloutHeld"  # noqa: E731
    kube.until("the plan waits for consent", held)
    plan = cluster()["status"]["plan"]
    assert plan["nodes"] == [{"node": 1, "changes": ["config num.partitions"]}]
    time.sleep(5)
    assert runs() == before
    kube.kubectl("annotate", "kafkacluster", NAME, f"ottla.dev/approve={plan['id']}")
    kube.until("node 1 restarted", lambda: runs().get("1", before["1"]) != before["1"], 120)
    kube.until_ready("kafkacluster", NAME, 120)
    until_all(admin, "num.partitions", ["1", "7", "1"], 60)
    until_all(admin, "log.retention.ms", ["3600000", "1800000", "3600000"])
    assert {node: run for node, run in runs().items() if node != "1"} == {
        node: run for node, run in before.items() if node != "1"
    }


def test_a_pod_with_the_annotation_restarts_alone(admin):
    before = runs()
    kube.kubectl("annotate", "pod", f"{NAME}-main-2-0", "ottla.dev/restart=now")
    kube.until("node 2 restarted", lambda: runs().get("2", before["2"]) != before["2"], 120)
    kube.until_settled(NAME, 120)
    assert {node for node, run in runs().items() if run != before[node]} == {"2"}


@pytest.mark.warns("ConfigurationRefused")
def test_logger_levels_follow_the_spec_and_rejections_are_reported(admin):
    before = runs()

    def debug(since):
        """Whether each node's log has lines of that level."""
        logs = [kube.kubectl("logs", f"{NAME}-main-{node}-0", f"--since={since}s") for node in NODES]
        return ["DEBUG" in log for log in logs]

    patch(loggers={"ottla_broker": "DEBUG", "no.such.logger": "DEBUG"}, config={"log.retention.ms": 60000})
    until_all(admin, "log.retention.ms", "60000")
    refused = lambda: kube.condition(cluster(), "ConfigurationApplied").get("reason") == "ConfigurationRefused"  # noqa: E731
    kube.until("what is refused is told", refused)
    message = kube.condition(cluster(), "ConfigurationApplied")["message"]
    assert "spec.loggers[no.such.logger]" in message and "node 0" in message, message
    why_names(NAME, "ConfigurationRefused", "no.such.logger")
    topic = made(NAME)
    produce_lines(NAME, topic, "a\n")
    kube.until("all log more", lambda: all(debug(30)), 30)

    patch(loggers=None)
    kube.until("nothing is refused any more", lambda: kube.condition(cluster(), "ConfigurationApplied").get("status") == "True")
    kube.until("debug logging stops", lambda: not any(debug(2)), 30)
    produce_lines(NAME, topic, "b\n")
    assert not any(debug(2))
    assert runs() == before
