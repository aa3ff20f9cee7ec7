"""The commands of tutorials that others wrote for Apache Kafka, typed into a terminal. Images, names and published addresses are ours.

Strimzi's quickstart runs on kind: tests/e2e/test_tutorials.py.
"""

import shlex

import pytest
from containers import BROKER, DEV, NAME
from terminal import PRODUCER_PROMPT, SHELL_PROMPT, Terminal, typed

pytestmark = pytest.mark.full

RECORDS = ("tea for two", "two for tea")


def type_records(terminal: Terminal) -> None:
    terminal.sees(PRODUCER_PROMPT)
    for record in RECORDS:
        terminal.type(record, PRODUCER_PROMPT)
    terminal.interrupt()


def consume(terminal: Terminal) -> None:
    terminal.sees(*RECORDS)
    terminal.interrupt("Processed a total of 2 messages")


def converse(shell: Terminal, producer: str, consumer: str) -> None:
    shell.type(producer)
    type_records(shell)
    shell.sees(SHELL_PROMPT)
    shell.type(consumer)
    consume(shell)


def test_apaches_quickstart():
    """https://kafka.apache.org/quickstart, steps 2 to 5. The image's /opt/kafka stands for the unpacked download."""
    with Terminal(f"docker run -it --name {NAME} {DEV} bash") as server:
        server.sees(SHELL_PROMPT)
        server.type('KAFKA_CLUSTER_ID="$(bin/kafka-storage.sh random-uuid)"', SHELL_PROMPT)
        server.type("bin/kafka-storage.sh format --standalone -t $KAFKA_CLUSTER_ID -c config/server.properties", SHELL_PROMPT)
        server.type("bin/kafka-server-start.sh config/server.properties", "broker started")
        with Terminal(f"docker exec -it {NAME} bash") as shell:
            shell.sees(SHELL_PROMPT)
            create = "bin/kafka-topics.sh --create --topic quickstart-events --bootstrap-server localhost:9092"
            shell.type(create, "Created topic quickstart-events.", SHELL_PROMPT)
            describe = "bin/kafka-topics.sh --describe --topic quickstart-events --bootstrap-server localhost:9092"
            shell.type(describe, "PartitionCount: 1", "Leader: 1", SHELL_PROMPT)
            converse(
                shell,
                "bin/kafka-console-producer.sh --topic quickstart-events --bootstrap-server localhost:9092",
                "bin/kafka-console-consumer.sh --topic quickstart-events --from-beginning --bootstrap-server localhost:9092",
            )
        server.interrupt("broker stopped")


def test_the_quick_start_of_apaches_image():
    """https://hub.docker.com/r/apache/kafka"""
    typed(f"docker run -d --name {NAME} {DEV}")
    with Terminal(f"docker exec --workdir /opt/kafka/bin/ -it {NAME} sh") as shell:
        shell.sees(SHELL_PROMPT)
        shell.type(
            "./kafka-topics.sh --bootstrap-server localhost:9092 --create --topic test-topic", "Created topic", SHELL_PROMPT
        )
        converse(
            shell,
            "./kafka-console-producer.sh --bootstrap-server localhost:9092 --topic test-topic",
            "./kafka-console-consumer.sh --bootstrap-server localhost:9092 --topic test-topic --from-beginning",
        )
    typed(f"docker rm -f {NAME}")


def test_dockers_guide():
    """https://docs.docker.com/guides/kafka/, its first section. It needs no shell, so this is the image of a broker's pod."""
    typed(f"docker run -d --name={NAME} -p 127.0.0.1:9092:9092 {BROKER}")
    typed(f"docker exec -ti {NAME} /opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server :9092", "Cluster ID: ")
    with Terminal(f"docker exec -ti {NAME} /opt/kafka/bin/kafka-console-producer.sh --bootstrap-server :9092 --topic demo") as it:
        type_records(it)
        it.ends()
    with Terminal(
        f"docker exec -ti {NAME} /opt/kafka/bin/kafka-console-consumer.sh --bootstrap-server :9092 --topic demo --from-beginning"
    ) as it:
        consume(it)


def test_confluents_tutorial(compose):
    """https://github.com/confluentinc/tutorials/tree/master/kafka-on-docker, with our compose file of the same names."""
    project = compose("from-apache")
    docker_compose = shlex.join(project.words)
    typed(f"{docker_compose} up -d", cwd=project.home)
    typed(f"docker logs {NAME}")
    with Terminal(f"docker exec -it -w /opt/kafka/bin {NAME} sh") as shell:
        shell.sees(SHELL_PROMPT)
        shell.type("./kafka-topics.sh --create --topic my-topic --bootstrap-server broker:29092", "Created topic", SHELL_PROMPT)
        converse(
            shell,
            "./kafka-console-producer.sh  --topic my-topic --bootstrap-server broker:29092",
            "./kafka-console-consumer.sh --topic my-topic --from-beginning --bootstrap-server broker:29092",
        )
    typed(f"{docker_compose} down -v", cwd=project.home)


def test_the_manual_of_bitnamis_image():
    """https://github.com/bitnami/containers/blob/c769ac689c0c0e32c27d1bd357d6820261d5fc2d/bitnami/kafka/README.md"""
    client = f"docker run -it --rm --network {NAME} {DEV}"
    typed(f"docker network create {NAME} --driver bridge")
    typed(f"docker run -d --name {NAME} --network {NAME} -e ALLOW_PLAINTEXT_LISTENER=yes {DEV}")
    with Terminal(f"{client} kafka-console-producer.sh --bootstrap-server {NAME}:9092 --topic test") as producer:
        type_records(producer)
        producer.ends()
    with Terminal(f"{client} kafka-console-consumer.sh --bootstrap-server {NAME}:9092 --topic test --from-beginning") as consumer:
        consume(consumer)
        consumer.ends()
    typed(f"{client} kafka-topics.sh --list  --bootstrap-server {NAME}:9092", "test")
