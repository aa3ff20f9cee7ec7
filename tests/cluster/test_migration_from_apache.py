"""Three Apache Kafka nodes with default features are replaced in place by Ottla, one by one, and then rolled back.

Meanwhile, idempotent and transactional producers write, and groups of all four types read. Records that the groups read, and
those written in transactions or by Java's producer, appear exactly once. `faults.load` explains when librdkafka may duplicate
a record of the background load.
"""

from contextlib import ExitStack

import copier
import faults
import groups
import pytest
import readers
import share_consumers
import transactions
import verify
from cluster import Cluster, combined
from counting import PARTITIONS, TransactionalCounter
from nodes import Apache, Ottla
from programs import Program
from readers import CLASSIC, CONSUMER, Load, Reader
from share_consumers import EARLIEST, Member
from wait import until
from wordcount import EXACTLY_ONCE, INPUT, OUTPUT, STREAMS, Tally, WordCount

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]

FEATURES = {
    "transaction.version": 2, "group.version": 1, "streams.version": 1, "share.version": 2, "eligible.leader.replicas.version": 1,
}  # fmt: skip
KINDS = {"classic": "classic", "consumer": "consumer", "share": "share", "streams": "streams"}
RESTING, COUNT = "resting", 12
NUMBERS = "numbers"
# The bound is five times the aim: the machine is shared with five JVMs.
AIM_SECONDS = 5


class JavaProducer(Program):
    """Writes numbers, with several batches on their way."""

    def __init__(self, home, bootstrap: str):
        arguments = ["--bootstrap-server", bootstrap, "--topic", NUMBERS, "--throughput", "500", "--repeating-keys", "24"]
        settings = {"retries": "2147483647", "enable.idempotence": "true", "linger.ms": "0"}
        super().__init__(home, "org.apache.kafka.tools.VerifiableProducer", settings, arguments=[*arguments, "--command-config"])
        self.bootstrap = bootstrap

    def verify(self) -> str:
        """After its end."""
        said = self.log.read_text()
        count = said.count('"producer_send_success"')
        assert count and '"producer_send_error"' not in said, self.tail()
        assert sorted(map(int, transactions.read(self.bootstrap, NUMBERS, PARTITIONS))) == list(range(count))
        return f"Java wrote {count} records, each once"


class Work:
    """A group of each kind that reads one topic, and transactions. Programs and threads end with `stack`."""

    def __init__(self, cluster: Cluster, home, stack: ExitStack):
        self.bootstrap = bootstrap = cluster.bootstrap
        for topic, partitions in ((INPUT, PARTITIONS), (OUTPUT, 1), ("counted", PARTITIONS)):
            cluster.create_spread(topic, partitions)
        groups.configure(bootstrap, "share", EARLIEST)
        self.load, self.tally = Load(bootstrap, INPUT, PARTITIONS, rate=20, suffix=Tally.SUFFIX, singly=True), Tally(bootstrap)
        self.readers = {it["group.protocol"]: Reader(bootstrap, it["group.protocol"], INPUT, it) for it in (CLASSIC, CONSUMER)}
        self.counting = TransactionalCounter(bootstrap)
        self.counting.start()
        for thread in (self.load, self.counting, *self.readers.values()):
            stack.callback(setattr, thread, "keep_running", False)
        self.member = stack.enter_context(Member(home, bootstrap, "share", INPUT))
        settings = STREAMS | EXACTLY_ONCE | {"replication.factor": "3", "producer.transaction.timeout.ms": "60000"}
        self.counter = stack.enter_context(WordCount(home, bootstrap, "streams", settings))

    def until_progress(self) -> None:
        """Until each of them has got further than it could be now."""
        written, commits = self.load.count, self._commits()
        self.tally.until_progress(self.counter, written)
        self.member.until_progress()
        until("the readers go on", lambda: all(len(it.values) > written for it in self.readers.values()))
        until("a transaction is committed", lambda: self._commits() > commits)

    def _commits(self) -> int:
        return list(self.counting.outcomes.values()).count(True)

    def verify(self) -> str:
        count = self.load.end()
        committed = self.counting.verify()
        self.tally.verify(self.counter, count)
        for reader in self.readers.values():
            readers.assert_read_once([reader], count)
            reader.leave()
        ends = {(INPUT, partition): len(range(partition, count, PARTITIONS)) for partition in range(PARTITIONS)}
        for group in ("classic", "consumer", "streams"):
            until(f"{group} has committed all", lambda: groups.offsets(self.bootstrap, group).items() >= ends.items())
        groups.until_no_lag(self.bootstrap, "share", INPUT, PARTITIONS)
        repeats = share_consumers.assert_delivered([self.member], {f"{number}{Tally.SUFFIX}" for number in range(count)})
        return f"{count} records read by four kinds of groups ({repeats} shared again without an answer), {committed} whole transactions"


def leave_groups_at_rest(cluster: Cluster) -> None:
    """One has committed all of a topic, and one has finished only its even offsets."""
    cluster.create_spread(RESTING, 1)
    copier.fill(cluster.bootstrap, RESTING, 1, range(COUNT))
    reader = Reader(cluster.bootstrap, "has-read", RESTING, CONSUMER)
    groups.configure(cluster.bootstrap, "has-shared", EARLIEST)
    share_consumers.consume(cluster.bootstrap, "has-shared", RESTING, COUNT, keeps=lambda offset: offset % 2 == 0)
    readers.assert_read_once([reader], COUNT)
    reader.leave()


def standing(cluster: Cluster, asked: int) -> dict:
    """What no change of a node may change, as far as possible in the words of the node that is asked."""
    bootstrap = cluster.bootstrap
    metadata = cluster.ask("Metadata", 12, {"topics": None}, asked)
    features = cluster.ask("ApiVersions", 3, {"client_software_name": "tests", "client_software_version": "1"}, asked)
    quorum = cluster.ask("DescribeQuorum", 2, {"topics": [{"topic_name": "__cluster_metadata", "partitions": [{}]}]}, asked, 30)
    return {
        "cluster": metadata["cluster_id"],
        "topics": {
            it["name"]: (it["topic_id"], {one["partition_index"]: one["replica_nodes"] for one in it["partitions"]})
            for it in metadata["topics"]
        },
        "features": {it["name"]: it["max_version_level"] for it in features["finalized_features"]},
        "voters": {it["replica_id"]: it["replica_directory_id"] for it in quorum["topics"][0]["partitions"][0]["current_voters"]},
        "offsets": (groups.offsets(bootstrap, "has-read"), groups.lags(bootstrap, "has-shared")),
        "members": {
            kind: [it["member_id"] for it in groups.describe(bootstrap, kind, kind.lower())["members"]]
            for kind in ("Consumer", "Share", "Streams")
        },
    }


def test_rolling_migration_and_rollback(tmp_path, report):
    cluster = Cluster(tmp_path, combined(Apache, Apache, Apache)).start()
    leave_groups_at_rest(cluster)
    cluster.create_spread(NUMBERS, PARTITIONS)
    with ExitStack() as stack:
        work, java = Work(cluster, tmp_path, stack), JavaProducer(tmp_path, cluster.bootstrap)
        work.until_progress()
        assert groups.types(cluster.bootstrap).items() >= KINDS.items()
        with java, faults.load(cluster, tmp_path, report, "Apache's cluster taken over and given back", rate=200) as load:
            before = standing(cluster, 1)
            assert before["features"].items() >= FEATURES.items()
            assert before["offsets"] == ({(RESTING, 0): COUNT}, {(RESTING, 0): COUNT // 2})
            for kind in (Ottla, Apache):
                for id in faults.active_last(cluster, cluster.brokers):
                    cluster.replace_node(id, kind)
                    for topic in before["topics"]:
                        cluster.until_in_sync(topic)
                    work.until_progress()
                    assert standing(cluster, id) == before, f"node {id} as {kind.__name__}"
        report(f"meanwhile {work.verify()}; {java.verify()}")
    assert share_consumers.consume(cluster.bootstrap, "has-shared", RESTING, COUNT // 2) == [
        (offset, 2) for offset in range(1, COUNT, 2)
    ]
    assert verify.longest_gap(load.summary) <= 5 * AIM_SECONDS
