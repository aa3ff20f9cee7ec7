"""Short tasks for librdkafka's and kafka-python's clients. They are a program of their own, because they need a pod's view of the network.

`probe.py TASK` reads the task's arguments from standard input as a JSON list, and prints the result as JSON.
"""

import json
import os
import ssl
import sys
import tempfile
import time

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType
from kafka import KafkaAdminClient

TIMEOUT = 180
# A broker can stop between the Metadata request and ListGroups, but not in each attempt.
LIST_ATTEMPTS = 6
READER = {"enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "earliest", "fetch.wait.max.ms": 100}
OUTCOMES = {
    KafkaError._PARTITION_EOF: "allowed",
    KafkaError.TOPIC_AUTHORIZATION_FAILED: "denied",
    KafkaError._AUTHENTICATION: "rejected",
}
# librdkafka can deadlock when a client is closed after a broker was removed, so the process exits with them open.
CLIENTS = []


def connect(kind, settings: dict):
    CLIENTS.append(kind(settings | {"log_level": 3}))
    return CLIENTS[-1]


def replicas(settings: dict) -> dict[str, list]:
    """The replicas and the ISR of each topic's partitions."""
    topics = connect(AdminClient, settings).list_topics(timeout=20).topics
    return {name: [(it.replicas, it.isrs) for it in topic.partitions.values()] for name, topic in topics.items()}


def snapshot(settings: dict, partitions: dict[str, int]) -> dict[str, list]:
    """All committed records of each topic, with the fields of `record_checks.Stored`."""
    consumer = connect(Consumer, settings | READER | {"group.id": "snapshot", "isolation.level": "read_committed"})
    unread = {(topic, partition) for topic, count in partitions.items() for partition in range(count)}
    consumer.assign([TopicPartition(*it, OFFSET_BEGINNING) for it in unread])

    records = {topic: [] for topic in partitions}
    for record in poll(consumer, lambda: sorted(unread)):
        if record.error():
            unread.discard((record.topic(), record.partition()))
        else:
            value = map(int, record.value().split()) if record.value() else (None, None)
            records[record.topic()].append((f"{record.topic()}-{record.partition()}", record.key().decode(), *value))

    return records


def round_trip(settings: dict, topic: str, protocol: str) -> None:
    """A new producer writes records, and a new group reads them. Its member then vanishes without leaving."""
    unread = {str(number).encode() for number in range(50)}
    reports = []
    producer = connect(Producer, settings | {"enable.idempotence": True, "topic.metadata.propagation.max.ms": TIMEOUT * 1000})
    for value in unread:
        producer.produce(topic, value, key=value, on_delivery=lambda error, _: reports.append(error))
    assert producer.flush(TIMEOUT) == 0 and not any(reports), f"failed to write to {topic}: {set(map(str, reports))}"

    group = {"group.id": topic, "group.protocol": protocol, "auto.offset.reset": "earliest", "auto.commit.interval.ms": 200}
    consumer = connect(Consumer, settings | group)
    consumer.subscribe([topic])
    for record in poll(consumer, lambda: sorted(unread)):
        unread.discard(record.value())
    consumer.poll(1)  # commits offsets for the brokers to clean up


def poll(consumer: Consumer, remaining):
    """Yields records and partition ends until nothing remains. The client retries after other errors."""
    deadline, error = time.monotonic() + TIMEOUT, None
    while remaining():
        assert time.monotonic() < deadline, f"not read in {TIMEOUT} s: {remaining()}, last error: {error}"
        record = consumer.poll(1)
        if record is None:
            continue

        if record.error() and record.error().code() != KafkaError._PARTITION_EOF:
            error = record.error()
        else:
            yield record


def access(attempts: list[tuple[dict, str, str]]) -> list[str]:
    return [attempt(*it) for it in attempts]


def attempt(settings: dict, operation: str, topic: str) -> str:
    """`allowed`, `denied` by an ACL, `rejected` at authentication, or else the last error."""
    outcomes = ["no response"]

    def note(error, _record=None):
        if error is None:
            outcomes.append("allowed")
        else:
            outcomes.append("rejected" if "SSL alert" in error.str() else OUTCOMES.get(error.code(), str(error)))

    if operation == "write":
        client = connect(Producer, settings | {"error_cb": note})
        client.produce(topic, "probe", on_delivery=note)
    else:
        client = connect(Consumer, {"group.id": topic} | settings | READER | {"error_cb": note})
        client.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])

    deadline = time.monotonic() + 15
    while time.monotonic() < deadline:
        record = client.poll(0.1)
        if operation == "read" and record is not None:
            note(record.error())
        elif operation == "read" and (error := metadata_error(client, topic)):
            note(error)
        if decided := [it for it in OUTCOMES.values() if it in outcomes]:
            return decided[0]

    return outcomes[-1]


def metadata_error(consumer: Consumer, topic: str) -> KafkaError | None:
    """A consumer that may not look up its partition's leader waits without reporting an error."""
    try:
        return consumer.list_topics(topic, timeout=1).topics[topic].error
    except KafkaException as failure:
        return failure.args[0]


def list_groups(settings: dict) -> dict[str, list[str]]:
    """The groups according to each admin client. Both send the request to all brokers."""
    return {client.__name__: with_retries(client, settings) for client in (groups_by_librdkafka, groups_by_kafka_python)}


def with_retries(task, settings: dict):
    for _ in range(LIST_ATTEMPTS - 1):
        try:
            return task(settings)
        except Exception as error:
            print(f"{task.__name__}: {error!r}", file=sys.stderr)
            time.sleep(1)
    return task(settings)


def groups_by_librdkafka(settings: dict) -> list[str]:
    result = connect(AdminClient, settings).list_consumer_groups(request_timeout=5).result()
    assert not result.errors, result.errors
    return [group.group_id for group in result.valid]


def groups_by_kafka_python(settings: dict) -> list[str]:
    context = ssl.create_default_context(cadata=settings["ssl.ca.pem"])
    with tempfile.NamedTemporaryFile("w") as file:
        print(settings["ssl.certificate.pem"], settings["ssl.key.pem"], sep="\n", file=file, flush=True)
        context.load_cert_chain(file.name)

    servers = settings["bootstrap.servers"].split(",")
    admin = KafkaAdminClient(bootstrap_servers=servers, security_protocol="SSL", ssl_context=context, request_timeout_ms=5000)
    return [group["group_id"] for group in admin.list_groups()]


def share_from_earliest(settings: dict, group: str) -> None:
    entry = ConfigEntry("share.auto.offset.reset", "earliest", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.GROUP, group, incremental_configs=[entry])
    connect(AdminClient, settings).incremental_alter_configs([resource])[resource].result()


def delete_first_record(settings: dict, topic: str) -> int:
    """Returns the new start offset."""
    (deletion,) = connect(AdminClient, settings).delete_records([TopicPartition(topic, 0, 1)]).values()
    return deletion.result().low_watermark


if __name__ == "__main__":
    functions = (replicas, snapshot, round_trip, access, list_groups, share_from_earliest, delete_first_record)
    tasks = {it.__name__: it for it in functions}
    print(json.dumps(tasks[sys.argv[1]](*json.load(sys.stdin))), flush=True)
    os._exit(0)
