"""Ottla and Apache Kafka with Aiven's plugin share a cluster and a store, and each uses the segments that the other uploaded."""

import json
from contextlib import suppress
from pathlib import Path

import pytest
from cluster import BROKER, Cluster, Member
from nodes import EarlierApache, Ottla
from stores import aiven_plugin
from tiered import EARLIEST, EARLIEST_LOCAL, EARLIEST_PENDING_UPLOAD, LATEST, LATEST_TIERED, MAX_TIMESTAMP, Topic, settings
from tiered_load import TieredLoad

pytestmark = [pytest.mark.full, pytest.mark.timeout(1200)]

OTTLA, APACHE = 1, 2
LOOKUPS = (LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD)


class OttlaAtEarlierVersion(Ottla):
    def format(self, *arguments: str) -> None:
        super().format(*arguments, "--release-version", "4.3")


def test_each_kind_reads_and_bootstraps_from_the_others_segments(tmp_path):
    root = tmp_path / "store"
    cluster = mixed_cluster(tmp_path, root)
    # Apache Kafka goes first: Ottla deletes no local segment until an upload has proven that both see the same store.
    topics = {APACHE: Topic(cluster, "apache", [APACHE]), OTTLA: Topic(cluster, "ottla", [OTTLA])}
    # By step, then by leader. Both topics get the same batches, so their segments have the same offsets.
    offsets = {"empty": {}, "uploaded": {}, "continued": {}, "returned": {}}

    for first, topic in topics.items():
        topic.lead(first)
        offsets["empty"][first] = lookups(topic)
        fill(topic)
    restored = {OTTLA: producer_states(topics[APACHE]), APACHE: restored_by_apache_from_its_own_segments(cluster)}
    for first, second in ((OTTLA, APACHE), (APACHE, OTTLA)):
        topic = topics[first]
        offsets["uploaded"][first] = lookups(topic)
        hand_over_to_an_empty_replica(topic, first, second)
        assert producer_states(topic) == restored[second]
        topic.assert_readable()
        topic.write(3)
        topic.until_tiered()
        offsets["continued"][second] = lookups(topic)
        topic.lead(first)
        topic.until_tiered()
        topic.assert_readable()
        offsets["returned"][first] = lookups(topic)

    # The harder case: Apache Kafka does not clean up after a topic that Ottla led.
    cluster.move_leaders("__remote_log_metadata", dict.fromkeys(cluster.describe("__remote_log_metadata"), APACHE))
    for topic in topics.values():
        objects = f"{topic.prefix}*/0/0*"
        assert list(root.glob(objects))
        topic.delete()
        cluster.until(f"the objects of {topic.name} are deleted", lambda: not list(root.glob(objects)))
    differences = [
        f"{step}: ListOffsets {timestamp} is {found[OTTLA][timestamp]} on Ottla and {found[APACHE][timestamp]} on Apache"
        for step, found in offsets.items()
        for timestamp in LOOKUPS
        if found[OTTLA][timestamp] != found[APACHE][timestamp]
    ]
    assert not differences, "\n".join(differences)


def test_leadership_moves_between_the_kinds_under_load(tmp_path, report):
    root = tmp_path / "store"
    cluster = mixed_cluster(tmp_path, root)
    topic = Topic(cluster, "loaded", [OTTLA, APACHE])
    with TieredLoad(topic) as load:
        for leader in (OTTLA, APACHE) * 3:
            topic.lead(leader)
            wanted = len(uploads(root, topic, leader)) + 2
            load.until(f"broker {leader} uploads two more segments", lambda: len(uploads(root, topic, leader)) >= wanted)
            load.until_read_from_the_start()
    report(f"mixed tiered cluster: {len(topic.written)} records written, {load.records_read} read during 5 leader changes")

    for leader, other in ((OTTLA, APACHE), (APACHE, OTTLA)):
        topic.lead(leader)
        topic.until_tiered()
        local_start = topic.segments(leader)[0]
        topic.assert_readable()
        # These offsets were neither on the leader's disk nor in its own uploads, so it read the other kind's segments.
        foreign = set(range(local_start)).difference(*uploads(root, topic, leader))
        assert foreign and foreign <= set().union(*uploads(root, topic, other))
        report(f"mixed tiered cluster: broker {leader} served {len(foreign)} records that only broker {other} had uploaded")


def uploads(root: Path, topic: Topic, broker: int) -> list[range]:
    """The offsets of each segment in the store whose manifest names this broker."""
    found = []
    for manifest in root.glob(f"{topic.prefix}*/0/0*.rsm-manifest"):
        # The plugin writes a manifest in place, and a former leader deletes the upload that it could not finish.
        with suppress(json.JSONDecodeError, FileNotFoundError):
            found.append(json.loads(manifest.read_text())["remoteLogSegmentMetadata"])
    return [range(it["startOffset"], it["endOffset"] + 1) for it in found if it["brokerId"] == broker]


def mixed_cluster(home: Path, root: Path) -> Cluster:
    root.mkdir()
    members = [Member(OTTLA, OttlaAtEarlierVersion), Member(APACHE, EarlierApache, BROKER)]
    return Cluster(home, members, settings(2) | plugin_settings(root), replication=2).start()


def plugin_settings(root: Path) -> dict[str, str]:
    return {
        "remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager",
        "remote.log.storage.manager.class.path": f"{aiven_plugin()}/*",
        "remote.log.metadata.manager.listener.name": "PLAINTEXT",
        "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        "rsm.config.storage.root": str(root),
        "rsm.config.chunk.size": str(256 << 10),
    }


def hand_over_to_an_empty_replica(topic: Topic, leader: int, empty: int) -> None:
    local_start = topic.segments(leader)[0]
    topic.cluster.reassign(topic.name, {0: [leader, empty]})
    topic.cluster.until_in_sync(topic.name)
    assert topic.segments(empty)[0] == local_start > 0
    topic.lead(empty)


def fill(topic: Topic) -> None:
    """With two producers. An empty replica can know the first only from a snapshot in the store."""
    topic.write(1)
    topic.write(3)
    topic.until_tiered()


def producer_states(topic: Topic) -> list[tuple[int, int]]:
    return sorted(topic.producers().values())


def restored_by_apache_from_its_own_segments(cluster: Cluster) -> list[tuple[int, int]]:
    """Kafka 4.3.1 discards the producer snapshot that it downloads, so it is compared with itself and not with the leader."""
    topic = Topic(cluster, "control", [APACHE])
    fill(topic)
    hand_over_to_an_empty_replica(topic, APACHE, OTTLA)
    cluster.reassign(topic.name, {0: [OTTLA]})
    cluster.until("the replica is deleted", lambda: not topic.segments(APACHE))
    hand_over_to_an_empty_replica(topic, OTTLA, APACHE)
    return producer_states(topic)


def lookups(topic: Topic) -> dict[int, tuple[int, int, int]]:
    """The error code, offset and leader epoch for each special timestamp."""
    answers = {timestamp: topic.lookup(timestamp) for timestamp in LOOKUPS}
    return {timestamp: (it["error_code"], it["offset"], it["leader_epoch"]) for timestamp, it in answers.items()}
