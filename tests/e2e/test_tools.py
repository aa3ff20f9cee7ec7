"""Kafka's tools are in a broker's pod and in an image of their own, where tutorials look for them. A shell is not."""

import kube
import pytest
from tutorials import follow
from version import SOURCE_VERSION

pytestmark = pytest.mark.full

HERE = ("--bootstrap-server", "localhost:9092")


def in_broker(*command, stdin=""):
    return kube.kubectl("exec", "-i", "demo-main-0-0", "-c", "broker", "--", *command, stdin=stdin)


def test_what_tutorials_type(demo):
    assert in_broker("bin/kafka-topics.sh", *HERE, "--create", "--topic", "typed") == "Created topic typed.\n"
    in_broker("/opt/kafka/bin/kafka-console-producer.sh", *HERE, "--topic", "typed", stdin="one\ntwo\n")
    reading = ("--bootstrap-server", kube.bootstrap("demo"), "--topic", "typed", "--from-beginning", "--max-messages", "2")
    container = {"name": "reader", "image": f"ottla-tools:{kube.VERSION}", "securityContext": kube.RESTRICTED}
    spec = {"restartPolicy": "Never", "containers": [container | {"args": ["bin/kafka-console-consumer.sh", *reading]}]}
    kube.apply(
        {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "reader", "labels": {"ottla-test": "load"}}, "spec": spec}
    )
    kube.until("it has read", lambda: kube.get("pod", "reader")["status"]["phase"] == "Succeeded", 120)
    assert "one\ntwo\n" in kube.kubectl("logs", "reader")
    in_broker("kafka-topics", *HERE, "--delete", "--topic", "typed")


def test_there_is_no_shell(demo):
    with pytest.raises(kube.Refused, match="not found"):
        in_broker("sh", "-c", "true")


def test_the_tutorial_for_a_container(tmp_path):
    name = f"{kube.CLUSTER}-tutorial"
    try:
        follow(["container"], tmp_path, 23100, {}, {"my-broker": name, f":{SOURCE_VERSION}": f":{kube.VERSION}"})
    finally:
        kube.run("docker", "rm", "--force", name)
        kube.run("docker", "volume", "rm", "--force", f"{name}-data")
