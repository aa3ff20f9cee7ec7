"""A cluster loses all nodes and disks under load, and a new one is restored from its continuous backup in MinIO.

`OTTLA_DISASTERS` is the number of runs with a disaster at a random moment.
"""

import os
import random
import shutil
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

import apache
import copier
import groups
import pytest
import replicas
import share_consumers
import transactions
from cluster import Cluster, combined, directory_id
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from nodes import Apache, Ottla
from programs import Program
from readers import CLASSIC, CONSUMER, QUIET, Reader
from stores import Minio
from test_frameworks_exactly_once import JAVA, LISTS, jars
from tiered import until_metric
from transactions import CLIENT_TIMEOUT
from wordcount import EXACTLY_ONCE, INPUT, OUTPUT, Tally, WordCount

pytestmark = pytest.mark.full

DISASTERS = int(os.environ.get("OTTLA_DISASTERS", "2"))
RESTORED_BROKERS = (3, 2, 3, 4, 3, 1)
INTERVAL_SECONDS, MAX_LOSS_SECONDS = 5, 10
PARTITIONS = 3
LEDGER, EVENTS, UNFINISHED = "ledger", "events", "unfinished"


class Record(NamedTuple):
    topic: str
    partition: int
    offset: int
    value: str

    @classmethod
    def of(cls, message) -> Record:
        return cls(message.topic(), message.partition(), message.offset(), message.value().decode())


class Writer(threading.Thread):
    """An idempotent producer on librdkafka that runs inside a `with`, and notes when each record is acknowledged."""

    def __init__(self, bootstrap: str, *topics: str, settings: dict | None = None):
        super().__init__(daemon=True)
        self.producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True} | QUIET | (settings or {}))
        self.partitions = [(topic, partition) for topic in topics for partition in range(PARTITIONS)]
        self.sent: list[str] = []
        self.acknowledged: dict[Record, float] = {}
        self.errors: list = []
        self.stopping = threading.Event()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_) -> None:
        self.stopping.set()
        self.join()
        self.producer.purge()
        self.producer.poll(0)

    def run(self) -> None:
        try:
            self.write()
        except KafkaException as error:
            self.errors.append(error)

    def write(self) -> None:
        while not self.stopping.wait(0.2):
            self.send(*self.partitions[len(self.sent) % len(self.partitions)], f"plain{len(self.sent)}{Tally.SUFFIX}")

    def send(self, topic: str, partition: int, value: str) -> None:
        self.producer.produce(topic, value, partition=partition, on_delivery=self._delivered)
        self.sent.append(value)
        self.producer.poll(0)

    def _delivered(self, error, message) -> None:
        if error:
            self.errors.append(error)
        else:
            self.acknowledged[Record.of(message)] = time.monotonic()


class TransactionalWriter(Writer):
    """Each transaction writes the same value to all partitions. Every third one is aborted."""

    def __init__(self, bootstrap: str, *topics: str):
        super().__init__(bootstrap, *topics, settings={"transactional.id": "writer"})
        self.to_commit: list[str] = []
        self.committed: dict[str, float] = {}

    def write(self) -> None:
        self._await(self.producer.init_transactions)
        while not self.stopping.is_set():
            number = len(self.sent) // len(self.partitions)
            value = f"transaction{number}{Tally.SUFFIX}"
            self.producer.begin_transaction()
            for partition in self.partitions:
                self.send(*partition, value)
                time.sleep(0.05)  # So that most points fall inside a transaction.
            while self.producer.flush(0.5) and not self.stopping.is_set():
                pass
            if number % 3 == 1:
                self._await(self.producer.abort_transaction)
            else:
                self.to_commit.append(value)
                self._await(self.producer.commit_transaction)
                self.committed[value] = time.monotonic()

    def _await(self, call: Callable[[float], None]) -> None:
        """Waits in short steps, so that the writer can stop when its cluster is gone."""
        while True:
            try:
                return call(1)
            except KafkaException as error:
                if self.stopping.is_set() or not error.args[0].retriable():
                    raise


class JavaClients(Program):
    """An idempotent producer, a consumer for each group protocol and an open transaction, in one JVM."""

    def __init__(self, home: Path, bootstrap: str):
        self.commit_file = home / "commit"
        source, arguments = apache.LOGGING.with_name("Survivors.java"), [EVENTS, UNFINISHED, str(self.commit_file)]
        super().__init__(home, str(source), {"bootstrap.servers": bootstrap}, arguments=arguments)

    def events(self, name: str) -> list[str]:
        *lines, _incomplete = self.log.read_text().split("\n")
        return [line.split(" ", 2)[2] for line in lines if line.startswith(f"event {name} ")]

    def commit(self) -> str:
        self.commit_file.touch()
        self.until("result of the commit", lambda: self.events("commit"))
        return self.events("commit")[0]


class Survivors:
    """The producers and consumers of `EVENTS`. They run until the stack closes."""

    def __init__(self, stack: ExitStack, home: Path, bootstrap: str):
        groups.configure(bootstrap, "share", share_consumers.EARLIEST)
        self.java = stack.enter_context(JavaClients(home / "java", bootstrap))
        self.share = stack.enter_context(share_consumers.Member(home / "share", bootstrap, "share", EVENTS))
        self.writer = stack.enter_context(Writer(bootstrap, EVENTS))
        protocols = {"librdkafka-classic": CLASSIC, "librdkafka-consumer": CONSUMER}
        self.readers = {group: Reader(bootstrap, group, EVENTS, settings) for group, settings in protocols.items()}
        for reader in self.readers.values():
            stack.callback(reader.leave)

    def sent(self) -> set[str]:
        return {*self.java.events("sent"), *self.writer.sent}

    def acknowledged(self) -> set[str]:
        return {*self.java.events("acknowledged"), *(it.value for it in list(self.writer.acknowledged))}

    def consumed(self) -> dict[str, list[str]]:
        """By consumer group."""
        java = {group: self.java.events(group) for group in ("java-classic", "java-consumer")}
        return java | {group: [it.decode() for it in reader.values] for group, reader in self.readers.items()}

    def until_delivered(self, skip: set[str]) -> set[str]:
        """Waits until both producers have written to each partition again, and everybody has all values but `skip`. Returns them."""
        java, librdkafka = len(self.java.events("sent")) + 2 * PARTITIONS, len(self.writer.sent) + 2 * PARTITIONS
        self.java.until("new records", lambda: len(self.java.events("sent")) >= java)
        self.java.until("new records from librdkafka", lambda: self.writer.errors or len(self.writer.sent) >= librdkafka)
        expected, end = self.sent() - skip, time.monotonic() + CLIENT_TIMEOUT
        while True:
            assert not self.writer.errors
            for program in (self.java, self.share):
                assert program.process.poll() is None, program.tail()
            seen = self.consumed() | {"share": self.share.refresh().values, "producers": self.acknowledged()}
            missing = {name: sorted(lacks) for name, values in seen.items() if (lacks := expected.difference(values))}
            if not missing:
                return expected
            assert time.monotonic() < end, f"of {len(expected)} records, these are missing: {missing}"
            time.sleep(0.3)


@pytest.fixture
def store(tmp_path):
    with Minio(tmp_path / "minio") as store:
        yield store


@pytest.mark.parametrize("run", range(DISASTERS))
def test_a_lost_cluster_is_restored(tmp_path, store, report, run):
    old = start(tmp_path / "old", store)
    for topic, partitions in {INPUT: PARTITIONS, LEDGER: PARTITIONS, OUTPUT: 1}.items():
        old.create_spread(topic, partitions)
    with (
        word_count(tmp_path / "streams-old", old) as application,
        Writer(old.bootstrap, INPUT) as plain,
        TransactionalWriter(old.bootstrap, INPUT, LEDGER) as transactional,
    ):
        tally = Tally(old.bootstrap)
        application.until("committed counts", lambda: tally.lines() and len(transactional.committed) > 1)
        tally.reader.close()
        until_backed_up(old)
        time.sleep(random.uniform(0, 2 * INTERVAL_SECONDS))
        assert not plain.errors + transactional.errors
        disaster = destroy(old)
        application.kill()

    began = time.monotonic()
    new = restore(tmp_path / "new", store, old, RESTORED_BROKERS[run % len(RESTORED_BROKERS)])
    recovery = time.monotonic() - began
    acknowledged = plain.acknowledged | transactional.acknowledged
    lost = assert_prefixes(read(new, "read_uncommitted", INPUT, LEDGER), acknowledged)
    committed = read(new, "read_committed", INPUT, LEDGER)
    lost_commits = assert_atomic(new, committed, transactional)
    loss = disaster - min([disaster, *lost, *lost_commits])
    report(
        f"disaster {run}: lost the last {loss:.1f} s ({len(lost)} of {len(acknowledged)} records, {len(lost_commits)} of "
        f"{len(transactional.committed)} commits); {len(new.brokers)} brokers served after {recovery:.1f} s"
    )
    assert loss <= MAX_LOSS_SECONDS
    assert_counted_once(tmp_path / "streams-new", new, [it.value for it in committed if it.topic == INPUT])


def test_running_clients_survive_a_restore(tmp_path, store, report):
    old = start(tmp_path / "old", store)
    old.create_spread(EVENTS, PARTITIONS)
    old.create_spread(UNFINISHED, 1)
    with ExitStack() as stack:
        clients = Survivors(stack, tmp_path, old.bootstrap)
        unfinished = transactions.producer(old.bootstrap, "librdkafka")
        transactions.begin(unfinished, UNFINISHED, "librdkafka")
        clients.java.until("open transaction", lambda: clients.java.events("open"))
        backed_up = clients.until_delivered(skip=set())
        until_committed(old, clients)
        clients.share.until_progress()
        settled = {record: clients.share.deliveries[record] for record in clients.share.acknowledgements}
        until_backed_up(old)
        # Without the store, the clients' positions and sequence numbers are sure to get ahead of the last point.
        store.kill()
        lost = clients.until_delivered(skip=clients.sent())
        destroy(old)
        earlier = clients.sent()

        store.start()
        new = restore(tmp_path / "new", store, old, 3, ports=old.ports)
        began = time.monotonic()
        written = clients.until_delivered(skip=earlier)
        report(f"running clients had all {len(written)} new records {time.monotonic() - began:.1f} s after the restore")
        until_committed(new, clients)
        stored = {it.value for it in read(new, "read_committed", EVENTS)}
        assert stored >= backed_up | written and not stored & lost
        clients.share.until_progress()
        assert {record: clients.share.deliveries[record] for record in settled} == settled
        assert_fenced(new, clients.java, unfinished)
        consumed = {group: Counter(values) for group, values in clients.consumed().items()}
        again = {group: twice for group, times in consumed.items() if (twice := sorted(it for it in backed_up if times[it] > 1))}
        assert not again, f"committed before the point, but consumed again: {again}"


def restore_with_a_gap(home: Path, store: Minio, topic: str, count: int) -> Cluster:
    """The topic has the numbers below `count`, with a gap in the middle of each partition."""
    old = start(home / "old", store)
    old.create_spread(topic, PARTITIONS)
    copier.fill(old.bootstrap, topic, PARTITIONS, range(count // 2))
    until_backed_up(old)
    destroy(old)

    new = restore(home / "new", store, old, 3)
    copier.fill(new.bootstrap, topic, PARTITIONS, range(count // 2, count))
    assert new.offset(topic, 0, -1) > 2**31
    return new


def test_flink_reads_across_the_gap(tmp_path, store):
    count, libraries = 3000, jars("flink")
    subprocess.run(["javac", "-cp", libraries, "-d", tmp_path, LISTS / "FlinkCopy.java"], check=True)
    cluster = restore_with_a_gap(tmp_path, store, "source", count)
    cluster.create_spread("sink", PARTITIONS)

    command = [*JAVA, "-cp", f"{tmp_path}:{libraries}", "FlinkCopy", cluster.bootstrap]
    job = subprocess.run(command, capture_output=True, text=True, timeout=400)
    assert job.returncode == 0, job.stderr[-3000:]
    copier.assert_copied(cluster.bootstrap, "sink", PARTITIONS, count)


def test_an_apache_replica_copies_the_gap_and_serves_it(tmp_path, store):
    cluster = restore_with_a_gap(tmp_path, store, EVENTS, 300)
    replicas.assert_equal(cluster, EVENTS)
    cluster.stop(3)
    for partition in range(PARTITIONS):
        shutil.rmtree(cluster.nodes[3].partition_directory(EVENTS, partition))
    cluster.nodes[3] = Apache.over(cluster.nodes[3])
    cluster.restart(3)
    replicas.assert_equal(cluster, EVENTS)

    cluster.until("all replicas are in sync", lambda: all(3 in it.isr for it in cluster.describe(EVENTS).values()))
    cluster.elect_preferred(EVENTS)
    cluster.until("Apache leads", lambda: 3 in cluster.leaders(EVENTS).values())
    assert sorted(int(it.value) for it in read(cluster, "read_committed", EVENTS)) == list(range(300))


def start(home: Path, store: Minio, brokers: int = 3, settings: dict[str, str] | None = None, ports=None) -> Cluster:
    """A cluster with a new ID and a backup."""
    backup = {key.replace("rsm.config.", "ottla.backup.store."): value for key, value in store.properties().items()}
    settings = backup | {"ottla.backup.enable": "true"} | (settings or {})
    members = combined(*[Ottla] * brokers)
    return Cluster(home, members, settings, replication=min(3, brokers), cluster_id=directory_id(), ports=ports).start()


def restore(home: Path, store: Minio, old: Cluster, brokers: int, ports=None) -> Cluster:
    return start(home, store, brokers, {"ottla.restore.brokers": str(brokers), "ottla.restore.cluster.id": old.cluster_id}, ports)


def until_backed_up(cluster: Cluster) -> None:
    """Waits for a point that has all that was acknowledged so far."""
    now = time.time()
    until_metric(cluster, min(cluster.brokers), "ottla_backup_newest_point_timestamp_seconds", lambda point: point > now)


def destroy(cluster: Cluster) -> float:
    """Kills all nodes at once and deletes their disks. Returns the time of the kill."""
    assert cluster.running == cluster.brokers, cluster.tails()
    for node in cluster.nodes.values():
        node.process.kill()
    killed = time.monotonic()
    for node in cluster.nodes.values():
        node.kill()
        shutil.rmtree(node.data)
    return killed


def word_count(home: Path, cluster: Cluster) -> WordCount:
    settings = {"replication.factor": str(cluster.replication), "commit.interval.ms": "500"}
    return WordCount(home, cluster.bootstrap, "words", EXACTLY_ONCE | settings)


def read(cluster: Cluster, isolation: str, *topics: str) -> list[Record]:
    settings = {"isolation.level": isolation, "enable.partition.eof": True, "enable.auto.commit": False, "check.crcs": True}
    # librdkafka reports the end only after an empty fetch, and a long poll is never empty while producers write.
    settings["fetch.wait.max.ms"] = 10
    records, unread = [], {(topic, partition) for topic in topics for partition in range(PARTITIONS)}
    with Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "nobody"} | QUIET | settings) as consumer:
        consumer.assign([TopicPartition(*it, OFFSET_BEGINNING) for it in unread])
        while unread:
            message = consumer.poll(CLIENT_TIMEOUT)
            assert message is not None, f"did not reach the end of {unread}"
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF, message.error()
                unread.discard((message.topic(), message.partition()))
            else:
                records.append(Record.of(message))
    return records


def until_committed(cluster: Cluster, clients: Survivors) -> None:
    """Waits until each consumer group has committed all records that exist now."""
    ends = {(EVENTS, partition): cluster.offset(EVENTS, partition, -1) for partition in range(PARTITIONS)}

    def has_committed(group: str) -> bool:
        offsets = groups.offsets(cluster.bootstrap, group)
        return all(offsets.get(partition, -1) >= end for partition, end in ends.items())

    for group in clients.consumed():
        clients.java.until(f"commit of {ends} by {group}", lambda: has_committed(group))


def assert_prefixes(restored: list[Record], acknowledged: dict[Record, float]) -> list[float]:
    """Returns when the lost records were acknowledged."""
    for partition in {it[:2] for it in [*restored, *acknowledged]}:
        found = [it for it in restored if it[:2] == partition]
        assert found and found == sorted(it for it in acknowledged if it[:2] == partition)[: len(found)], partition
    return [acknowledged[it] for it in acknowledged.keys() - restored]


def assert_atomic(cluster: Cluster, committed: list[Record], writer: TransactionalWriter) -> list[float]:
    """Each partition has the same first commits, and no aborted or open transaction. Returns when the lost ones were committed."""
    for topic in (INPUT, LEDGER):
        transactions.until_none_is_open(cluster.bootstrap, topic, PARTITIONS, seconds=0)
    records = [it for it in committed if it.value in writer.sent]
    expected = writer.to_commit[: len({it.value for it in records})]
    assert expected, "no transaction was restored"
    for partition in writer.partitions:
        assert [it.value for it in records if it[:2] == partition] == expected, partition
    return [at for value, at in writer.committed.items() if value not in expected]


def assert_counted_once(home: Path, cluster: Cluster, lines: list[str]) -> None:
    """Each input partition gets a last line with words for all partitions of the repartition topic.
    Once those are counted, no duplicate can still be on its way."""
    last_words = [f"last{number}" for number in range(20)]
    last_line = " ".join([Tally.WORD, *last_words])
    writer = Writer(cluster.bootstrap)
    with word_count(home, cluster) as application:
        for partition in range(PARTITIONS):
            writer.send(INPUT, partition, last_line)
        assert writer.producer.flush(CLIENT_TIMEOUT) == 0 and not writer.errors
        tally = Tally(cluster.bootstrap)
        application.until("last lines", lambda: tally.lines() and all(tally.counts.get(it, 0) >= PARTITIONS for it in last_words))
        tally.reader.close()
    assert tally.counts == dict(Counter(word for line in lines + writer.sent for word in line.split()))


def assert_fenced(cluster: Cluster, java: JavaClients, librdkafka: Producer) -> None:
    """The commits are refused, rather than timed out, and the records are restored as aborted."""
    assert java.commit() in ("InvalidPidMappingException", "ProducerFencedException")
    with pytest.raises(KafkaException) as refusal:
        librdkafka.commit_transaction(CLIENT_TIMEOUT)
    assert refusal.value.args[0].code() in (KafkaError.INVALID_PRODUCER_ID_MAPPING, KafkaError._FENCED)
    transactions.until_none_is_open(cluster.bootstrap, UNFINISHED, seconds=0)
    assert sorted(transactions.read(cluster.bootstrap, UNFINISHED, isolation="read_uncommitted")) == ["java", "librdkafka"]
    assert transactions.read(cluster.bootstrap, UNFINISHED) == []
