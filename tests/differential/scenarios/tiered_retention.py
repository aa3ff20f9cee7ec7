"""Uploads and deletions: copy lag, retention, DeleteRecords, disabling (KIP-950) and topic deletion."""

import contextlib
import time
from collections.abc import Iterator

from brokers import Broker

from .remote_log_metadata import DELETE_FINISHED, compare_metadata
from .setup import gone
from .tiered_topic import BATCH_BYTES, EARLIEST, EARLIEST_LOCAL, SEGMENT_BYTES, TieredTopic, alter_body

# The same for both brokers.
RECENT_MS = int(time.time() - 600) * 1000
DAY_MS = str(24 * 3600 * 1000)


def _settle(topic: TieredTopic, label: str, deleted: int, *offsets: int) -> None:
    topic.until_segments(deleted, DELETE_FINISHED)
    time.sleep(1)  # Three task intervals, to show that nothing more is uploaded or deleted.
    topic.look(label, *offsets)
    compare_metadata(topic.broker, topic.id, f"{topic.name}, {label}")


def delete_records(broker: Broker) -> None:
    topic = TieredTopic.create(broker, "trimmed").fill()
    for offset, deleted in ((3, 0), (6, 1), (2, 1), (29, 1), (17, 2), (20, 3), (26, 4), (28, 4)):
        body = {"topics": [{"name": topic.name, "partitions": [{"offset": offset}]}], "timeout_ms": 5000}
        broker.each("DeleteRecords", body, f"to {offset}")
        _settle(topic, f"deleted to {offset}", deleted, offset - 1, offset)


def retention_by_size(broker: Broker) -> None:
    topic = TieredTopic.create(broker, "by-size").fill()
    for size, deleted in ((8 * BATCH_BYTES + 1, 1), (8 * BATCH_BYTES, 2), (1000, 3)):
        topic.alter(retention_bytes=str(size))
        _settle(topic, f"retains {size}", deleted, 6 * deleted - 1, 6 * deleted)


def retention_by_time(broker: Broker) -> None:
    topic = TieredTopic.create(broker, "by-time")
    topic.write(range(7))
    topic.write(range(7), start=RECENT_MS)
    topic.until_tiered(18, 23)
    topic.alter(retention_ms=DAY_MS)
    _settle(topic, "retains a day", 2, 11, 12)


def active_segment_expires(broker: Broker) -> None:
    topic = TieredTopic.create(broker, "idle").fill()
    topic.alter(local_retention_ms=DAY_MS)
    topic.until_tiered(28, 27)
    _settle(topic, "all is remote", 0, 0, 27, 28)
    topic.alter(retention_ms=DAY_MS)
    _settle(topic, "all has expired", 5, 27, 28)


def copy_lag(broker: Broker) -> None:
    lag = {"remote_copy_lag_ms": DAY_MS, "remote_copy_lag_bytes": str(8 * BATCH_BYTES)}
    topic = TieredTopic.create(broker, "lagging", local_retention_bytes="-2", **lag)
    topic.write(range(14), start=RECENT_MS)
    topic.until_tiered(0, 11)
    _settle(topic, "by size", 0)
    topic.alter(remote_copy_lag_ms="1000")
    topic.until_tiered(0, 23)
    _settle(topic, "by age", 0)


@contextlib.contextmanager
def _limit_lifted_in_apache(topic: TieredTopic, retention_bytes: int) -> Iterator[None]:
    """Apache Kafka counts a segment twice if its upload ends during a retention check, and then deletes one too many."""

    def limit(size: int) -> None:
        if topic.broker.is_apache:
            body = alter_body(topic.name, {"retention.bytes": str(size)})
            assert topic.broker.main.exchange("IncrementalAlterConfigs", 1, body)["responses"][0]["error_code"] == 0
            topic.broker.fence()

    limit(-1)
    yield
    limit(retention_bytes)


def copy_disabled(broker: Broker) -> None:
    topic = TieredTopic.create(broker, "read-only").fill()
    topic.alter(remote_log_copy_disable="true", local_retention_bytes="-2")
    topic.write(range(14, 20))
    _settle(topic, "no uploads", 0, 0, 18, 30)
    topic.alter(retention_bytes=str(5 * SEGMENT_BYTES))
    _settle(topic, "remote segments expire", 1, 0, 6)
    with _limit_lifted_in_apache(topic, 5 * SEGMENT_BYTES):
        topic.alter(remote_log_copy_disable="false", local_retention_bytes="1000")
        topic.until_tiered(30, 35)
    _settle(topic, "uploads resume", 1, 6, 24)


def copy_disabled_and_local_segments_expire(broker: Broker) -> None:
    topic = TieredTopic.create(broker, "drained").fill()
    topic.alter(remote_log_copy_disable="true", local_retention_bytes="-2")
    topic.write(range(14, 20))
    topic.alter(retention_bytes="1000")
    topic.until(EARLIEST_LOCAL, 30)
    _settle(topic, "expired without an upload", 4, 0, 24, 30)


def deleted_on_disable(broker: Broker) -> None:
    topic = TieredTopic.create(broker, "disabled").fill()
    topic.alter(remote_storage_enable="false", remote_log_delete_on_disable="true")
    topic.until(EARLIEST, 18)
    _settle(topic, "disabled", 4, 0, 17, 18)
    topic.alter(remote_storage_enable="true")
    topic.write(range(14, 20))
    topic.until_tiered(30, 35)
    topic.look("enabled again", 17, 18, 24)


def enabled_later(broker: Broker) -> None:
    topic = TieredTopic.create(broker, "late", remote_storage_enable="false")
    topic.write(range(14))
    topic.look("not tiered", 0)
    topic.alter(remote_storage_enable="true")
    topic.until_tiered(18, 23)
    _settle(topic, "tiered", 0, 0)


def topic_deleted(broker: Broker) -> None:
    old = TieredTopic.create(broker, "recreated").fill()
    broker.ask("DeleteTopics", 5, {"topic_names": [old.name], "timeout_ms": 9999}, "tiered")
    gone(broker, old.name)
    broker.fence()
    _settle(old, "deleted", 4, 0)
    new = TieredTopic.create(broker, old.name)
    new.write(range(100, 114))
    new.until_tiered(18, 23)
    _settle(new, "the new topic", 0, 0)
