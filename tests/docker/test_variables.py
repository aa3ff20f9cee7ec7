"""What the image ottla-dev makes of the variables and mounts of other images."""

import json

import pytest
from certificates import CertificateAuthority, openssl
from containers import DEV, NAME, docker, kcat, logs, read, ready, start, write

pytestmark = pytest.mark.full


def brokers() -> list[dict]:
    return json.loads(kcat("-L", "-J"))["brokers"]


def test_commands_answer_for_variables_and_listeners_follow_the_advertised_ones():
    start(
        DEV,
        HOSTNAME_COMMAND="echo 127.0.0.1",
        BROKER_ID_COMMAND="echo kafka-7 | cut -d- -f2",
        KAFKA_ADVERTISED_LISTENERS="INSIDE://:9093,OUTSIDE://_{HOSTNAME_COMMAND}:9092",
        KAFKA_LISTENER_SECURITY_PROTOCOL_MAP="INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT",
        KAFKA_INTER_BROKER_LISTENER_NAME="INSIDE",
    )
    ready()
    assert brokers() == [{"id": 7, "name": "127.0.0.1:9092"}]


def test_a_command_without_an_answer_ends_the_start():
    start(DEV, HOSTNAME_COMMAND="false")
    assert docker("wait", NAME) == "1\n"
    assert "HOSTNAME_COMMAND failed or printed nothing" in logs(NAME)


def test_a_node_without_a_controller_protocol_or_with_a_policy_starts_with_warnings():
    start(
        DEV,
        KAFKA_PROCESS_ROLES="broker,controller",
        KAFKA_NODE_ID="1",
        KAFKA_LISTENERS="PLAINTEXT://:9092,SASL_PLAINTEXT://:9094,CONTROLLER://:9093",
        KAFKA_CONTROLLER_LISTENER_NAMES="CONTROLLER",
        KAFKA_CONTROLLER_QUORUM_VOTERS="1@localhost:9093",
        KAFKA_SASL_ENABLED_MECHANISMS="SCRAM-SHA-512",
        KAFKA_AUTHORIZER_CLASS_NAME="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        KAFKA_SUPER_USERS="User:ANONYMOUS",
        KAFKA_CREATE_TOPIC_POLICY_CLASS_NAME="org.example.Policy",
    )
    ready()
    assert "no entry for the controller listener CONTROLLER" in logs(NAME) and "this policy forbids" in logs(NAME)
    # Despite the authorizer, probes reach the container's own address.
    assert docker("exec", NAME, "sh", "-c", "wget -q -Y off -O - http://$HOSTNAME:9404/readyz") == "ok\n"


def test_a_mounted_file_is_read_and_the_node_shuts_down_gracefully(tmp_path):
    tmp_path.chmod(0o755)
    (tmp_path / "server.properties").write_text("node.id=5\r\nlog.dirs = /tmp/own\r\n")
    start(DEV, f"--volume={tmp_path}:/mnt/shared/config:ro")
    ready()
    assert brokers() == [{"id": 5, "name": "localhost:9092"}]
    assert "node.id=5" in docker("exec", NAME, "cat", "/tmp/own/meta.properties")
    docker("stop", "--time=60", NAME)
    assert docker("wait", NAME) == "0\n"


@pytest.mark.parametrize(
    "volume, directory",
    [("/var/lib/kafka/data", ""), ("/bitnami/kafka", "/data"), ("/tmp/kraft-combined-logs", ""), ("/data", "/data")],
)
def test_records_go_into_the_volume(volume, directory):
    start(DEV, f"--volume={NAME}:{volume}")
    ready()
    assert "meta.properties" in docker("exec", NAME, "ls", volume + directory)


def test_keys_and_passwords_are_files_in_one_directory(tmp_path):
    certificate, key = CertificateAuthority(tmp_path).issue("node", "serverAuth", "clientAuth")
    openssl(tmp_path, "pkcs12", "-export", f"-in={certificate}", f"-inkey={key}", "-out=node.p12", "-passout=pass:a secret")
    (tmp_path / "password").write_text("a secret\n")
    for path in (tmp_path, tmp_path / "node.p12"):
        path.chmod(0o755)
    start(
        DEV,
        f"--volume={tmp_path}:/etc/kafka/secrets:ro",
        KAFKA_ADVERTISED_LISTENERS="SSL://127.0.0.1:9092,PLAINTEXT://localhost:29092",
        KAFKA_SSL_KEYSTORE_TYPE="PKCS12",
        KAFKA_SSL_KEYSTORE_FILENAME="node.p12",
        KAFKA_SSL_KEYSTORE_CREDENTIALS="password",
        KAFKA_SSL_KEY_CREDENTIALS="password",
    )
    ready()
    client = {
        "bootstrap": "127.0.0.1:9092",
        "options": ("-X", "security.protocol=SSL", "-X", f"ssl.ca.location={tmp_path}/ca.crt"),
    }
    write("notes", "one", **client)
    assert read("notes", **client) == ["one"]
