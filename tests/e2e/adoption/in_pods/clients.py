"""The applications of an adopted cluster. They read their Secrets once, and log every result as a line of JSON.

`clients.py load SPEC` runs them. The other commands inspect the cluster from the same pod, with new connections.
"""

import itertools
import json
import socket
import ssl
import sys
import threading
import time
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

SETTINGS, JOURNAL = Path("/tmp/settings.json"), Path("/tmp/journal")
JOURNAL_LOCK = threading.Lock()
PARTITIONS = range(3)
TIMEOUT = 120
COORDINATOR_MOVED = {"NOT_COORDINATOR", "COORDINATOR_NOT_AVAILABLE", "COORDINATOR_LOAD_IN_PROGRESS", "_WAIT_COORD", "_TRANSPORT"}
# A node has no DNS record between two pods. librdkafka reconnects, but reports this for the requests that it had queued.
UNRESOLVED = "_RESOLVE"


def log(event: str, value) -> None:
    with JOURNAL_LOCK, JOURNAL.open("a") as journal:
        print(json.dumps([event, value]), file=journal)


def record(message) -> list:
    if message.error():
        raise KafkaException(message.error())
    return [message.topic(), message.partition(), message.offset(), message.value().decode()]


def send(producer: Producer, topic: str, value: int, age_days: int = 0) -> list[list]:
    """Writes a record to each partition and waits. With one batch in flight, librdkafka has no reason to bump its epoch."""
    delivered, timestamp = [], int((time.time() - age_days * 86400) * 1000)
    for partition in PARTITIONS:
        producer.produce(
            topic, str(value), partition=partition, timestamp=timestamp, on_delivery=lambda _, it: delivered.append(it)
        )
    producer.flush()
    return list(map(record, delivered))


def rounds():
    for number in itertools.count():
        started = time.monotonic()
        yield number
        log("seconds", time.monotonic() - started)
        time.sleep(1)


def produce_rounds(settings: dict, timeout_ms: int) -> None:
    producer = Producer(settings | {"enable.idempotence": True, "delivery.timeout.ms": timeout_ms})
    for number in rounds():
        log("acked", send(producer, "orders", number))


def transact(settings: dict, timeout_ms: int) -> None:
    producer = Producer(settings | {"transactional.id": "payments", "transaction.timeout.ms": timeout_ms})
    producer.init_transactions()
    for number in rounds():
        producer.begin_transaction()
        records = send(producer, "payments", number)
        if number % 3 == 1:
            producer.abort_transaction()
        else:
            producer.commit_transaction()
            log("acked", records)


def commit(consumer: Consumer, **offsets) -> None:
    while True:
        try:
            for it in consumer.commit(asynchronous=False, **offsets):
                if it.error:
                    raise KafkaException(it.error)
            return
        except KafkaException as error:
            if error.args[0].name() not in {*COORDINATOR_MOVED, UNRESOLVED}:
                raise
            time.sleep(1)


def new_consumer(settings: dict, group: str) -> Consumer:
    return Consumer(settings | {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"})


def consume(settings: dict, timeout_ms: int) -> None:
    consumer = new_consumer(settings | {"session.timeout.ms": timeout_ms, "max.poll.interval.ms": timeout_ms}, "shop-live")
    consumer.subscribe(["orders", "payments"])
    while True:
        messages = [it for it in consumer.consume(1000, 2) if not it.error() or it.error().name() != UNRESOLVED]
        if messages:
            log("consumed", list(map(record, messages)))
            commit(consumer)


def seed(settings: dict, brokers: int, topics: dict[str, dict]) -> None:
    """Creates missing topics, month-old segments, and the offsets of a group without members."""
    admin = AdminClient(settings)
    while len(admin.list_topics(timeout=TIMEOUT).brokers) < brokers:
        time.sleep(1)
    for name in topics.keys() - admin.list_topics(timeout=TIMEOUT).topics.keys():
        admin.create_topics([NewTopic(name, len(PARTITIONS), config=topics[name])])[name].result()
    producer = Producer(settings | {"enable.idempotence": True})
    for age in range(40, 30, -2):
        log("acked", send(producer, "archive", age, age))
    consumer = new_consumer(settings, "shop-idle")
    commit(consumer, offsets=[TopicPartition("archive", it, it + 1) for it in PARTITIONS])
    consumer.close()


def load(spec: dict) -> None:
    first, second = clients = [
        {key: Path("/secrets", value[1:]).read_text() if value.startswith("@") else value for key, value in it.items()}
        for it in spec["clients"]
    ]
    SETTINGS.write_text(json.dumps(clients))
    seed(first, spec["brokers"], spec["topics"])
    threading.excepthook = lambda it: log("failed", f"{time.strftime('%T')} {it.thread.name}: {it.exc_value!r}")
    for work, settings in ((produce_rounds, first), (transact, second), (consume, first)):
        threading.Thread(target=work, args=(settings, spec["timeout_ms"]), daemon=True).start()
    threading.Event().wait()  # until the pod's deadline


def stored(clients: list[dict], *topics: str) -> list[list]:
    """Returns all committed records."""
    consumer = new_consumer(clients[1] | {"enable.partition.eof": True}, "shop-audit")
    unread, records = set(itertools.product(topics, PARTITIONS)), []
    consumer.assign([TopicPartition(*it, OFFSET_BEGINNING) for it in unread])
    while unread:
        message = consumer.poll(TIMEOUT)
        assert message is not None, f"timed out reading {unread}"
        if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
            unread.discard((message.topic(), message.partition()))
        else:
            records.append(record(message))
    consumer.close()
    return records


def expire(clients: list[dict]) -> None:
    """Returns once the brokers have enforced retention, so that the survival of old segments means something."""
    written = send(Producer(clients[0]), "expiring", 0, age_days=30)
    consumer, deadline = new_consumer(clients[0], "shop-audit"), time.monotonic() + TIMEOUT
    for topic, partition, offset, _ in written:
        while consumer.get_watermark_offsets(TopicPartition(topic, partition), TIMEOUT)[0] <= offset:
            assert time.monotonic() < deadline, f"{topic}-{partition} keeps an expired record"
            time.sleep(1)
    consumer.close()


def describe(clients: list[dict], *topics: str) -> dict:
    addresses = {}
    for number, settings in enumerate(clients):
        admin = AdminClient(settings)
        metadata = admin.list_topics(timeout=TIMEOUT)
        for broker in metadata.brokers.values():
            address = addresses[f"client {number}, broker {broker.id}"] = f"{broker.host}:{broker.port}"
            direct = AdminClient(settings | {"bootstrap.servers": address})
            assert direct.list_topics(timeout=TIMEOUT).cluster_id == metadata.cluster_id, address
    described = [it.result() for it in admin.describe_topics(TopicCollection(list(topics))).values()]
    error = admin.describe_topics(TopicCollection(["forbidden"]))["forbidden"].exception()
    consumer = new_consumer(clients[0], "shop-idle")
    offsets = consumer.committed([TopicPartition("archive", it) for it in PARTITIONS], TIMEOUT)
    consumer.close()
    return {
        "cluster_id": metadata.cluster_id,
        "topic_ids": {it.name: str(it.topic_id) for it in described},
        "idle_offsets": [it.offset for it in offsets],
        "enforces_acls": error.args[0].code() == KafkaError.TOPIC_AUTHORIZATION_FAILED,
        "addresses": addresses,
    }


def partitions(clients: list[dict]) -> list[dict]:
    topics = AdminClient(clients[0]).list_topics(timeout=TIMEOUT).topics.values()
    return [{"replicas": it.replicas, "isr": it.isrs} for topic in topics for it in topic.partitions.values()]


def certificates(clients: list[dict]) -> list[str]:
    brokers = AdminClient(clients[0]).list_topics(timeout=TIMEOUT).brokers.values()
    return [ssl.get_server_certificate((it.host, it.port), timeout=TIMEOUT) for it in brokers]


def tls12(clients: list[dict]) -> list[str]:
    """Returns the version that each broker negotiates with a client that has no TLS 1.3."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=clients[0]["ssl.ca.pem"])
    context.maximum_version = ssl.TLSVersion.TLSv1_2
    versions = []
    for it in AdminClient(clients[0]).list_topics(timeout=TIMEOUT).brokers.values():
        with context.wrap_socket(socket.create_connection((it.host, it.port), TIMEOUT), server_hostname=it.host) as connection:
            versions.append(connection.version())
    return versions


def journal(_: list[dict]) -> dict[str, list]:
    events = {"acked": [], "consumed": [], "failed": [], "seconds": []}
    for event, value in map(json.loads, JOURNAL.read_text().split("\n")[:-1]):
        events[event] += value if isinstance(value, list) else [value]
    return events


if __name__ == "__main__":
    command, *arguments = sys.argv[1:]
    if command == "load":
        load(json.loads(*arguments))
    else:
        commands = {it.__name__: it for it in (stored, expire, describe, partitions, certificates, tls12, journal)}
        print(json.dumps(commands[command](json.loads(SETTINGS.read_text()), *arguments)))
