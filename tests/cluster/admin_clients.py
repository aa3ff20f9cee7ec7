"""Third-party admin clients. They send ListGroups to every broker in the Metadata response, so a stopped one fails them."""

import asyncio
import json
import subprocess
from pathlib import Path

import apache
import groups
from aiokafka.admin import AIOKafkaAdminClient
from cluster import Cluster
from confluent_kafka.admin import AdminClient
from kafka import KafkaAdminClient

GROUP = "idle"
TIMEOUT = 20


def create_group(cluster: Cluster, topic: str) -> None:
    topics = [{"name": topic, "partitions": [{"partition_index": 0, "committed_offset": 0}]}]
    response = groups.ask_coordinator(cluster.bootstrap, GROUP, "OffsetCommit", 8, {"group_id": GROUP, "topics": topics})
    assert not groups.errors(response), response


def assert_all_list_the_group(cluster: Cluster, topic: str, home: Path) -> None:
    """Each client gets one attempt, as soon as the running brokers have loaded their groups."""
    running = [id for id in cluster.brokers if id in cluster.running]
    cluster.until_fenced([id for id in cluster.brokers if id not in running])

    def is_loaded() -> bool:
        responses = [cluster.ask("ListGroups", 4, {}, id) for id in running]
        return not groups.errors(responses) and any(group["group_id"] == GROUP for it in responses for group in it["groups"])

    cluster.until("the groups are loaded", is_loaded)

    bootstrap = ",".join(cluster.nodes[id].bootstrap for id in running)
    assert GROUP in with_sarama(bootstrap, topic, home)
    assert GROUP in with_kafka_python(bootstrap)
    assert GROUP in asyncio.run(with_aiokafka(bootstrap))
    assert GROUP in with_librdkafka(bootstrap)
    assert GROUP in apache.consumer_groups(bootstrap, "--list", "--timeout", str(TIMEOUT * 1000)).split()


def with_sarama(bootstrap: str, topic: str, home: Path) -> list[str]:
    settings = home / "sarama.json"
    settings.write_text(json.dumps({"bootstrap.servers": bootstrap}))

    command = [apache.PEERS / "go-clients/go-clients", "sarama-admin", settings, topic]
    done = subprocess.run(command, capture_output=True, text=True, timeout=3 * TIMEOUT)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def with_kafka_python(bootstrap: str) -> list[str]:
    admin = KafkaAdminClient(bootstrap_servers=bootstrap.split(","))
    try:
        return [group["group_id"] for group in admin.list_groups()]
    finally:
        admin.close()


async def with_aiokafka(bootstrap: str) -> list[str]:
    admin = AIOKafkaAdminClient(bootstrap_servers=bootstrap)
    await admin.start()
    try:
        return [group[0] for group in await admin.list_consumer_groups()]
    finally:
        await admin.close()


def with_librdkafka(bootstrap: str) -> list[str]:
    admin = AdminClient({"bootstrap.servers": bootstrap})
    result = admin.list_consumer_groups(request_timeout=TIMEOUT).result()
    assert not result.errors
    return [group.group_id for group in result.valid]
