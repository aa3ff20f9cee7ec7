"""A tiered topic of five times the disk is restored onto a disk of the same size, while producers write."""

import random
import shutil
import time
from pathlib import Path

import backups
import disks
import pytest
import raw
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from disks import MIB
from nodes import Node

pytestmark = [pytest.mark.full, pytest.mark.ours]

DISK_MIB = 96
RECORD_BYTES = MIB // 2
RECORDS_PER_DISK = DISK_MIB * MIB // RECORD_BYTES
HISTORY = 5 * RECORDS_PER_DISK
TIERED = {"remote.storage.enable": "true", "segment.bytes": str(2 * MIB), "local.retention.bytes": str(2 * MIB)}
SETTINGS = {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "200",
    "rlmm.config.remote.log.metadata.topic.num.partitions": "1",
    "rlmm.config.remote.log.metadata.topic.replication.factor": "1",
    "rlmm.config.remote.log.metadata.topic.min.isr": "1",
    "log.initial.task.delay.ms": "0",
    "log.retention.check.interval.ms": "200",
    "log.segment.delete.delay.ms": "0",
    "log.retention.ms": "-1",
    "ottla.disk.reserve.bytes": str(8 * MIB),
}


@pytest.mark.timeout(1200)
def test_no_write_fails_and_no_record_is_lost(tmp_path):
    back_up_history(tmp_path)

    with disks.mounted(tmp_path, "new-disk", DISK_MIB) as disk:
        node = start(tmp_path / "new", disk, backups.RESTORE)
        end = write(node, HISTORY, 1)
        backups.until("the first remote segment", lambda: any((tmp_path / "new-tier").rglob("*.log")))
        node.kill()
        node.start()
        assert_records(node, 1)

        while end < HISTORY + 2 * RECORDS_PER_DISK or backups.tool(node, "status")["downloading"]:
            end = write(node, end, 20)

        node.stop()
        shutil.rmtree(tmp_path / "backup")
        removed = ("ottla.backup.", "ottla.restore.")
        node.properties = {key: value for key, value in node.properties.items() if not key.startswith(removed)}
        assert_records(node.start(), end)
        node.stop()


def back_up_history(home: Path) -> None:
    with disks.mounted(home, "old-disk", DISK_MIB) as disk:
        node = start(home / "old", disk, {})
        admin = AdminClient({"bootstrap.servers": node.bootstrap, "log_level": 0})
        for created in admin.create_topics([NewTopic("history", 1, 1, config=TIERED), NewTopic("other", 1, 1)]).values():
            created.result(20)

        write(node, 0, HISTORY)
        backups.take_point(node)
        node.kill()
    shutil.rmtree(home / "old-tier")


def start(home: Path, disk: disks.Disk, settings: dict[str, str]) -> Node:
    tier = backups.directory_store("rsm.config", home.with_name(f"{home.name}-tier"))
    return backups.start(home, SETTINGS | tier | {"log.dirs": str(disk.path / "data")} | settings)


def value_at(offset: int) -> bytes:
    return random.Random(offset).randbytes(RECORD_BYTES)


def write(node: Node, first: int, count: int) -> int:
    """Writes about 5 MB/s without retries. Returns the log end offset."""
    producer = Producer({"bootstrap.servers": node.bootstrap, "retries": 0, "linger.ms": 0})
    delivered = []
    for offset in range(first, first + count):
        producer.produce(
            "history", value_at(offset), on_delivery=lambda error, message: delivered.append((error, message.offset()))
        )
        assert producer.flush(60) == 0 and delivered.pop() == (None, offset), node.tail()
        assert raw.produce(node.port, "other", raw.batch(b"probe"))[0] == 0, node.tail()
        time.sleep(0.1)
    return first + count


def assert_records(node: Node, count: int) -> None:
    settings = {"group.id": "nobody", "enable.auto.commit": False, "auto.offset.reset": "error", "check.crcs": True}
    with Consumer({"bootstrap.servers": node.bootstrap} | settings) as consumer:
        consumer.assign([TopicPartition("history", 0, 0)])
        for offset in range(count):
            message = consumer.poll(60)
            assert message is not None and not message.error(), f"at offset {offset}:\n{node.tail()}"
            is_intact = message.offset() == offset and message.value() == value_at(offset)
            assert is_intact, f"offset {offset} differs"
