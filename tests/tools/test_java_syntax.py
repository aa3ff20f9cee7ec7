"""Lists and JAAS values that were written for Apache Kafka's parsers."""

import pytest
from both import ours, said
from nodes import first_node, free_port

pytestmark = pytest.mark.fast

MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"


@pytest.mark.parametrize("end", [",", ",,"])
def test_commas_at_the_end_of_a_list_are_ignored(tmp_path, end):
    node = first_node(tmp_path / "node", {"offsets.topic.num.partitions": "1"}).start()
    server = f"--bootstrap-server={node.bootstrap}"
    broker = node.properties["node.id"]
    said("topics", server, "--create", "--topic", "t", "--replica-assignment", f"{broker},{broker}{end}")
    topics = tmp_path / "topics.json"
    topics.write_text('{"version": 1, "topics": [{"topic": "t"}]}')

    for line in [
        f"reassign-partitions --generate --topics-to-move-json-file {topics} --broker-list {broker}",
        "get-offsets --topic t --partitions 1",
        "get-offsets --topic-partitions=t:1",
        "configs --alter --topic t --add-config retention.ms=5",
        "configs --alter --topic t --delete-config retention.ms",
        "consumer-groups --list --state Stable",
        "consumer-groups --reset-offsets --group g --to-earliest --dry-run --topic t:1",
    ]:
        tool, *options, items = line.split()
        assert said(tool, server, *options, items + end) == said(tool, server, *options, items), line


def sasl_node(tmp_path):
    node = first_node(tmp_path / "node")
    address = f"127.0.0.1:{free_port()}"
    node.properties["listeners"] += f",SASL_PLAINTEXT://{address}"
    node.properties["listener.security.protocol.map"] = "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT"
    node.properties["sasl.enabled.mechanisms"] = "PLAIN"
    return node, address


@pytest.mark.parametrize("source", ["property", "file"])
def test_a_password_that_java_reads_differently_works_with_a_warning(tmp_path, monkeypatch, source):
    node, address = sasl_node(tmp_path)
    if source == "property":
        node.properties["listener.name.sasl_plaintext.plain.sasl.jaas.config"] = rf'{MODULE} user_ada="hunter\\b";'
    else:
        (tmp_path / "jaas").write_text(rf'KafkaServer {{ {MODULE} user_ada="hunter\b"; }};')
        monkeypatch.setenv("KAFKA_OPTS", f"-Djava.security.auth.login.config={tmp_path}/jaas")
    node.start()

    client = tmp_path / "client.properties"
    for password, warns in [("hunterb", False), (r"hunter\\b", True)]:
        login = f'{MODULE} username="ada" password="{password}";'
        client.write_text(f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n")
        listed = ours("topics", "--bootstrap-server", address, "--command-config", client, "--list")
        assert listed.status == 0 and "hunter" not in listed.stderr, listed
        assert ('Java reads the option "password"' in listed.stderr) == warns, listed

    log = node.log.read_text()
    assert 'Java reads the option "user_ada"' in log and "hunter" not in log


def test_a_dynamic_password_that_java_reads_differently_has_a_warning(tmp_path):
    key = "listener.name.sasl_plaintext.plain.sasl.jaas.config"
    node, _ = sasl_node(tmp_path)
    node.properties[key] = f'{MODULE} user_ada="hunter";'
    node.start()

    change = tmp_path / "change.properties"
    broker = [f"--bootstrap-server={node.bootstrap}", f"--broker={node.properties['node.id']}"]
    for password, warnings in [("hunterb", 0), (r"hunter\\b", 1)]:
        change.write_text(f'{key}={MODULE} user_ada="{password}";\n')
        said("configs", *broker, "--alter", "--add-config-file", change)

        log = node.log.read_text()
        assert "hunter" not in log
        assert log.count('Java reads the option "user_ada"') == warnings
