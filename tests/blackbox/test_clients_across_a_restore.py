"""No client of docs/compatibility.md skips records after a restore, which leaves a gap in the offsets.

Each has read to offset 200 when the cluster goes back to 100, and sees the new cluster only once that has 300 new records.
"""

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import apache
import backups
import groups
import pytest
import test_connect
import wordcount
from clients import idempotent_producer, produce
from confluent_kafka import Consumer, TopicPartition

pytestmark = [pytest.mark.full, pytest.mark.ours]

TESTS = Path(__file__).parent.parent
NAME = "events"
KEPT = [f"kept{number}" for number in range(100)]
LOST = [f"lost{number}" for number in range(100)]
NEW = [f"new{number}" for number in range(300)]
CLIENTS = ["java", "kcat", "confluent-kafka", "kafka-python", "aiokafka", "franz", "sarama", "kafkajs"]


class Disaster:
    def __init__(self, home: Path, topic: str):
        self.home = home
        self.topic = topic
        self.node = backups.start(home / "old")
        self.point = ""
        produce(idempotent_producer(self.node.bootstrap), topic, KEPT, 60)

    def pass_the_point(self, group: str, has_read_all: Callable[[], bool]) -> None:
        backups.until("the commit", lambda: groups.offsets(self.node.bootstrap, group).get((self.topic, 0)) == len(KEPT))
        self.point = backups.take_point(self.node)
        produce(idempotent_producer(self.node.bootstrap), self.topic, LOST, 60)
        backups.until("the records after the point", has_read_all)

    def restore(self) -> None:
        self.node.kill()
        self.node = backups.start(self.home / "new", backups.RESTORE | {"ottla.restore.time": self.point}, self.node.port)
        produce(idempotent_producer(self.node.bootstrap), self.topic, NEW, 60)


@pytest.mark.parametrize("client", CLIENTS)
def test_a_running_group_member_reads_all_new_records(tmp_path, client):
    disaster = Disaster(tmp_path, NAME)
    output = tmp_path / "values"
    command = member_command(client, disaster.node.bootstrap, tmp_path)
    environment = os.environ | {"NODE_PATH": str(apache.PEERS / "kafkajs/node_modules")}

    with output.open("w") as file, subprocess.Popen(command, stdout=file, env=environment) as member:
        try:
            disaster.pass_the_point(NAME, lambda: has_values(output, LOST))
            member.send_signal(signal.SIGSTOP)
            disaster.restore()
            member.send_signal(signal.SIGCONT)
            backups.until("all new records", lambda: has_values(output, NEW) or member.poll() is not None)
        finally:
            member.kill()

    assert has_values(output, NEW), f"{client} exited with {member.returncode}"
    disaster.node.stop()


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("position, expected", [(0, KEPT + NEW), (len(KEPT + LOST), NEW)], ids=["before", "inside"])
def test_a_consumer_crosses_the_gap_from_its_own_position(tmp_path, client, position, expected):
    disaster = Disaster(tmp_path, NAME)
    disaster.point = backups.take_point(disaster.node)
    produce(idempotent_producer(disaster.node.bootstrap), NAME, LOST, 60)
    disaster.restore()
    with Consumer({"bootstrap.servers": disaster.node.bootstrap, "group.id": NAME}) as consumer:
        consumer.commit(offsets=[TopicPartition(NAME, 0, position)], asynchronous=False)

    output = tmp_path / "values"
    command = member_command(client, disaster.node.bootstrap, tmp_path)
    environment = os.environ | {"NODE_PATH": str(apache.PEERS / "kafkajs/node_modules")}
    with output.open("w") as file, subprocess.Popen(command, stdout=file, env=environment) as member:
        try:
            backups.until("all new records", lambda: has_values(output, NEW) or member.poll() is not None, 60)
            end = 2**31 + len(KEPT + NEW)
            backups.until("the commit", lambda: groups.offsets(disaster.node.bootstrap, NAME)[NAME, 0] > end, 60)
        finally:
            member.kill()

    assert output.read_text().split() == expected
    disaster.node.stop()


def test_a_restarted_connect_worker_copies_all_new_records(tmp_path):
    disaster = Disaster(tmp_path, NAME)
    sink = tmp_path / "sink.txt"
    with test_connect.Worker(tmp_path, disaster.node.bootstrap, "workers") as worker:
        worker.serves()
        worker.create("out", "Sink", file=str(sink), topics=NAME)
        disaster.pass_the_point("connect-out", lambda: has_values(sink, LOST))

    disaster.restore()
    with test_connect.Worker(tmp_path, disaster.node.bootstrap, "workers") as worker:
        worker.until("new records", lambda: has_values(sink, NEW))
    assert sink.read_text().split() == KEPT + LOST + NEW
    disaster.node.stop()


def test_streams_without_its_old_state_counts_all_new_records(tmp_path):
    disaster = Disaster(tmp_path, wordcount.INPUT)
    bootstrap = disaster.node.bootstrap
    with wordcount.WordCount(tmp_path / "before", bootstrap, "words"):
        disaster.pass_the_point("words", lambda: groups.offsets(bootstrap, "words").get((wordcount.INPUT, 0)) == len(KEPT + LOST))

    disaster.restore()
    tally = wordcount.Tally(bootstrap)
    with wordcount.WordCount(tmp_path / "after", bootstrap, "words") as application:
        application.until("counts", lambda: wordcount.read(tally.reader, tally.counts).keys() == {*KEPT, *NEW})
    tally.reader.close()
    disaster.node.stop()


def member_command(client: str, bootstrap: str, home: Path) -> list:
    if client == "java":
        options = ["--bootstrap-server", bootstrap, "--topic", NAME, "--group", NAME, "--from-beginning"]
        return apache.java("org.apache.kafka.tools.consumer.ConsoleConsumer", *options)
    if client == "kcat":
        # Without -E, it exits when no broker is reachable.
        return ["kcat", "-b", bootstrap, "-E", "-u", "-X", "auto.offset.reset=earliest", "-G", NAME, NAME]
    if client == "kafkajs":
        return ["node", TESTS / "kafkajs/group-member.js", bootstrap, NAME]
    if client in ("franz", "sarama"):
        settings = home / "settings.json"
        settings.write_text(json.dumps({"bootstrap.servers": bootstrap}))
        return [apache.PEERS / "go-clients/go-clients", f"{client}-member", settings, NAME]
    return [sys.executable, TESTS / "common/group_member.py", client, bootstrap, NAME]


def has_values(path: Path, values: list[str]) -> bool:
    return set(path.read_text().split()) >= set(values)
