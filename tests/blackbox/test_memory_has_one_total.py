"""One broker with default settings and the smallest memory limit gets, all at once, each load that can fill its memory."""

import contextlib
import os
import resource
import socket
import ssl
import struct
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import batches
import codec
import memory_cgroup
import nodes
import pytest
import raw
import wire
import zstandard
from certificates import CertificateAuthority
from clients import produce
from confluent_kafka import Consumer, Producer, TopicPartition
from wait import until

pytestmark = [pytest.mark.full, pytest.mark.ours]

MIB = 1 << 20
LIMIT = 256 * MIB
STALLED_CONSUMERS, DEPARTING_CONSUMERS, IDLE_CONNECTIONS = 1000, 600, 14_000
WIDE_PARTITIONS, BACKLOG_PARTITIONS = 1000, 50
# Twice as many as fit into the cleaner's map.
KEYS, KEYS_PER_BATCH = 1_300_000, 50_000
LARGE_RECORDS, LARGE_KEYS = 140, 130


class Limited(nodes.Ottla):
    group: memory_cgroup.MemoryCgroup

    def command(self) -> list[str]:
        return self.group.command(super().command())


class Broker:
    def __init__(self, home, group: memory_cgroup.MemoryCgroup):
        authority = CertificateAuthority(home / "ca")
        authority.issue("broker", "serverAuth")
        self.tls = ssl.create_default_context(cafile=authority.certificate)
        self.tls_port = nodes.free_port()

        self.node = Limited(home / "node")
        self.node.group = group
        self.node.properties["listeners"] += f",SSL://127.0.0.1:{self.tls_port}"
        self.node.properties |= {
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:SSL",
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": str(authority.home / "broker.pem"),
            "log.cleaner.backoff.ms": "500",
        }
        self.node.format("--standalone", "-t", nodes.CLUSTER_ID)
        self.address = (self.node.host, self.node.port)

    def connect_with_tls(self) -> ssl.SSLSocket:
        return self.tls.wrap_socket(socket.create_connection((self.node.host, self.tls_port), 60), server_hostname=self.node.host)

    def create(self, name: str, partitions: int, configs: dict[str, str] | None = None) -> None:
        entries = [{"name": key, "value": value} for key, value in (configs or {}).items()]
        topic = {"name": name, "num_partitions": partitions, "replication_factor": 1, "configs": entries}
        assert (
            wire.ask(self.address, "CreateTopics", 7, {"topics": [topic], "timeout_ms": 60000}, 90)["topics"][0]["error_code"]
            == 0
        )
        until(f"{name} has leaders", lambda: not any(row["error_code"] for row in self.fetch_once(name, partitions)))

    def fetch_once(self, topic: str, partitions: int) -> list[dict]:
        return wire.ask(self.address, "Fetch", 11, fetch_body(topic, partitions), 60)["responses"][0]["partitions"]

    def append(self, connection: socket.socket, topic: str, batch: bytes, partition: int = 0) -> None:
        request = raw.produce_request(topic, batch, partition=partition, version=7)
        assert raw.produce_result(nodes.exchange(connection, request), topic)[0] == 0

    def stored_records(self, topic: str) -> int:
        count = 0
        for segment in self.node.partition_directory(topic, 0).glob("*.log"):
            data, position = segment.read_bytes(), 0
            while position < len(data):
                header = batches.HEADER.unpack_from(data, position)
                count += header[-1]
                position += 12 + header[1]
        return count


def fetch_body(topic: str, partitions: int, session_epoch: int = -1) -> dict:
    rows = [{"partition": index, "current_leader_epoch": -1, "partition_max_bytes": MIB} for index in range(partitions)]
    return {
        "replica_id": -1,
        "max_bytes": 50 * MIB,
        "session_epoch": session_epoch,
        "topics": [{"topic": topic, "partitions": rows}],
    }


def zstd_batch(pairs: list[tuple[bytes, bytes]]) -> bytes:
    records = b"".join(batches.record(value, key, delta) for delta, (key, value) in enumerate(pairs))
    # As a stream, like the producers of Java and librdkafka.
    compressor = zstandard.ZstdCompressor().compressobj()
    body = compressor.compress(records) + compressor.flush()
    return batches.batch(records=body, count=len(pairs), attributes=batches.CODECS["zstd"], timestamp=int(time.time() * 1000))


def fill_topics(broker: Broker, connection: socket.socket) -> None:
    backlog = batches.batch(*[os.urandom(1000) for _ in range(100)], timestamp=int(time.time() * 1000))
    for partition in range(BACKLOG_PARTITIONS):
        broker.append(connection, "backlog", backlog, partition)

    # The last records replace the first ones, so the cleaner must rewrite the batch.
    large = zstd_batch([(b"%d" % (index % LARGE_KEYS), b"0," * 500_000) for index in range(LARGE_RECORDS)])
    assert len(large) < 100_000
    broker.append(connection, "large", large)

    keyed = [
        zstd_batch([(b"%07d" % key, b"v") for key in range(at, at + KEYS_PER_BATCH)]) for at in range(0, KEYS, KEYS_PER_BATCH)
    ]
    for batch in [*keyed, keyed[0], keyed[-1]]:
        broker.append(connection, "keys", batch)


def compact(broker: Broker, connection: socket.socket) -> None:
    """Rolls the segments, which lets the cleaner begin, and waits until it is done."""
    config = {"name": "segment.ms", "value": "1", "config_operation": 0}
    resources = [{"resource_type": 2, "resource_name": topic, "configs": [config]} for topic in ("large", "keys")]
    responses = wire.send(connection, "IncrementalAlterConfigs", 1, {"resources": resources})()["responses"]
    assert [response["error_code"] for response in responses] == [0, 0]

    def roll(topic: str) -> bool:
        broker.append(connection, topic, zstd_batch([(b"last", b"v")]))
        return len(list(broker.node.partition_directory(topic, 0).glob("*.log"))) > 1

    def is_compacted(topic: str, keys: int) -> bool:
        wire.send(connection, "ApiVersions", 0, {})()  # so that this connection is not idle
        # The key that rolled the segment stays in the active one, and perhaps in the one before.
        return keys < broker.stored_records(topic) <= keys + 2

    for topic in ("large", "keys"):
        until(f"{topic} has rolled", lambda: roll(topic))
    for topic, keys in (("large", LARGE_KEYS), ("keys", KEYS)):
        until(f"{topic} is compacted", lambda: is_compacted(topic, keys), 400, interval=1, retry_on=FileNotFoundError)


def stall_consumers(broker: Broker, stack: contextlib.ExitStack) -> list[ssl.SSLSocket]:
    request = codec.encode("Fetch", 11, 1, fetch_body("backlog", BACKLOG_PARTITIONS))
    consumers = [stack.enter_context(broker.connect_with_tls()) for _ in range(STALLED_CONSUMERS)]
    for consumer in consumers:
        consumer.sendall(struct.pack(">i", len(request)) + request)
    return consumers


def come_and_go(broker: Broker) -> None:
    """Each consumer opens a fetch session, and disconnects without closing it."""
    request = codec.encode("Fetch", 11, 1, fetch_body("wide", WIDE_PARTITIONS, session_epoch=0))

    def open_session() -> bool:
        with socket.create_connection(broker.address, 60) as connection:
            return nodes.exchange(connection, request)[10:14] != bytes(4)

    for _ in range(DEPARTING_CONSUMERS):
        until("a session is opened", open_session, retry_on=OSError)


def leak_connections(broker: Broker, stack: contextlib.ExitStack) -> int:
    """Returns how many of them the broker accepted."""
    accepted = 0
    for _ in range(IDLE_CONNECTIONS):
        with contextlib.suppress(OSError):
            stack.enter_context(broker.connect_with_tls())
            accepted += 1
    return accepted


def serve_bystander(broker: Broker, stop: threading.Event) -> int:
    """Writes and reads one record after the other, and returns their number."""
    settings = {"bootstrap.servers": broker.node.bootstrap, "log_level": "0"}
    producer = Producer(settings | {"linger.ms": "0"})
    with contextlib.closing(Consumer(settings | {"group.id": "bystander", "enable.auto.commit": False})) as consumer:
        consumer.assign([TopicPartition("bystander", 0, 0)])
        count = 0
        while not stop.wait(0.1):
            produce(producer, "bystander", [b"%d" % count], 30)
            assert consumer.poll(30).value() == b"%d" % count
            count += 1
    return count


def read_whole_response(consumer: ssl.SSLSocket) -> None:
    (size,) = struct.unpack(">i", nodes.receive(consumer, 4))
    partitions = codec.decode("Fetch", 11, 1, nodes.receive(consumer, size))["responses"][0]["partitions"]
    assert len(partitions) == BACKLOG_PARTITIONS and all(len(row["records"]) > 100_000 for row in partitions)


@pytest.mark.timeout(900)
def test_all_loads_at_once_fit_the_smallest_limit(tmp_path, report):
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    with memory_cgroup.limited(LIMIT) as group, contextlib.ExitStack() as stack:
        broker = Broker(tmp_path, group)
        stack.callback(broker.node.start().kill)
        for name, partitions in (("wide", WIDE_PARTITIONS), ("backlog", BACKLOG_PARTITIONS), ("bystander", 1)):
            broker.create(name, partitions)
        for name in ("large", "keys"):
            broker.create(name, 1, {"cleanup.policy": "compact"})
        connection = stack.enter_context(socket.create_connection(broker.address, 120))
        fill_topics(broker, connection)

        threads, stop = stack.enter_context(ThreadPoolExecutor(4)), threading.Event()
        stack.callback(stop.set)
        bystander = threads.submit(serve_bystander, broker, stop)
        consumers = stall_consumers(broker, stack)
        loads = [threads.submit(compact, broker, connection), threads.submit(come_and_go, broker)]
        accepted = leak_connections(broker, stack)
        for load in loads:
            load.result()

        stop.set()
        served = bystander.result()
        until("a new client replaces an idle connection", lambda: nodes.knows_a_broker(broker.node.port))
        for consumer in consumers[:: STALLED_CONSUMERS // 10]:
            read_whole_response(consumer)

        peak, sockets = group.peak(), group.peak_sockets
        report(
            f"peak {peak // MIB} MiB and {sockets // MIB} in sockets, {accepted} idle connections accepted, {served} round trips"
        )
        assert broker.node.is_running(), broker.node.tail()
        assert peak + sockets < LIMIT
        assert served > 10
        for warning in ("the memory for connections is full", "socket buffers are filling their memory"):
            assert warning in broker.node.log.read_text()
