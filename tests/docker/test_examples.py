"""`docker run`, and the files of examples/compose."""

import json

import nodes
import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from containers import BROKER, DEV, NAME, containers, docker, kcat, read, ready, start, until, write

pytestmark = pytest.mark.full


@pytest.mark.fast
def test_a_container_without_settings_is_reachable_from_the_host():
    start(BROKER)
    write("notes", "one", "two")
    assert read("notes") == ["one", "two"]


def test_one_node_serves_other_services_and_keeps_its_records(compose):
    project = compose("one-node")
    project.up()
    write("notes", "one")
    project("down")
    project.up()
    reading = ("--bootstrap-server=kafka:29092", "--topic=notes", "--from-beginning", "--max-messages=1")
    assert docker("run", "--rm", f"--network={NAME}_default", DEV, "kafka-console-consumer", *reading) == "one\n"


def test_three_nodes_tolerate_the_loss_of_one(compose):
    project = compose("three-nodes")
    project.up()
    until("three brokers", lambda: len(json.loads(kcat("-L", "-J"))["brokers"]) == 3)
    write("notes", "one")
    project("stop", "kafka-1")
    write("notes", "two", bootstrap="localhost:9094")
    assert read("notes", bootstrap="localhost:9096") == ["one", "two"]


@pytest.fixture(scope="module")
def written_by_apache(tmp_path_factory):
    """The directory of node 1, which was the only one of `controller.quorum.voters`, with the features that Apache begins with."""
    node = nodes.Apache(tmp_path_factory.mktemp("apache"), {"controller.quorum.bootstrap.servers": None})
    node.properties["controller.quorum.voters"] = f"1@127.0.0.1:{node.controller_port}"
    node.format("-t", "MkU3OEVBNTcwNTJENDM2Qk")
    node.start()
    try:
        admin = AdminClient({"bootstrap.servers": node.bootstrap, "log_level": "0"})
        admin.create_topics([NewTopic("notes", 1, 1)])["notes"].result(60)
        write("notes", "old", bootstrap=node.bootstrap)
    finally:
        node.stop()
    return node.data


@pytest.mark.parametrize(
    "image, inside, owner", [("apache", ".", "1000:1000"), ("confluent", ".", "1000:1000"), ("bitnami", "kafka/data", "1001:0")]
)
def test_the_volume_of_another_image_is_taken_over(image, inside, owner, compose, written_by_apache):
    project = compose(f"from-{image}")
    project("up", "--no-start")
    fill = f"mkdir -p /to/{inside} && cp -r /from/. /to/{inside} && chown -R {owner} /to && chmod 755 /to"
    docker(
        "run", "--rm", "--user=0", f"--volume={written_by_apache}:/from:ro", f"--volume={NAME}_data:/to", DEV, "sh", "-c", fill
    )
    project.up()
    write("notes", "new")
    assert read("notes") == ["old", "new"]


def test_wurstmeisters_variables_make_a_node_with_its_topics(compose):
    project = compose("from-wurstmeister")
    project.up()
    (container,) = containers()
    ready(container)
    topics = json.loads(kcat("-L", "-J"))["topics"]
    assert {it["topic"]: len(it["partitions"]) for it in topics} == {"orders": 3, "prices": 1}
    described = docker("exec", container, "kafka-topics.sh", "--bootstrap-server=:9092", "--describe", "--topic=prices")
    assert "cleanup.policy=compact" in described
    assert "orders-2" in docker("exec", container, "ls", "/kafka/kafka-logs")
