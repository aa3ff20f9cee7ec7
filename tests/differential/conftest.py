"""Both brokers, on directories of the same kind, with the same settings."""

from concurrent.futures import ThreadPoolExecutor

import allowed
import nodes
import pytest
from brokers import Broker
from compare import Normal, compare
from scenarios import access, on_use, tiered_topic

SETTINGS = {
    "num.partitions": "1",
    "auto.create.topics.enable": "false",
    "offsets.topic.num.partitions": "3",
    "transaction.state.log.num.partitions": "3",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": "200",
    "group.min.session.timeout.ms": "1000",
    "group.consumer.min.session.timeout.ms": "1000",
    "group.consumer.min.heartbeat.interval.ms": "100",
    "group.consumer.assignment.interval.ms": "0",
    "share.coordinator.state.topic.num.partitions": "3",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "group.share.min.record.lock.duration.ms": "1000",
    "group.share.max.share.sessions": "20",
    "group.streams.initial.rebalance.delay.ms": "0",
    **{
        f"group.{kind}.{key}": value
        for kind in ("share", "streams")
        for key, value in (
            ("min.session.timeout.ms", "1000"),
            ("min.heartbeat.interval.ms", "100"),
            ("assignment.interval.ms", "0"),
            ("max.size", "3"),
        )
    },
    # Batches carry a time of their own, that of a year ago.
    "log.retention.ms": "-1",
}


class Pair:
    """Runs a scenario against both at once, each on a thread of its own, and judges the answers."""

    def __init__(self, apache: nodes.Node, ottla: nodes.Node):
        self.nodes = (apache, ottla)
        self.brokers = tuple(Broker(name, node.port, node.sasl_port) for name, node in (("Apache", apache), ("ours", ottla)))
        served = [broker.advertised() for broker in self.brokers]
        for broker in self.brokers:
            broker.common = {api: overlap(served[0][api], served[1][api]) for api in served[0].keys() & served[1].keys()}
        self.served = served[1]
        self.asked: dict[tuple[str, int], int] = {}
        self.allowed = 0

    def node_of(self, broker: Broker) -> nodes.Node:
        return self.nodes[self.brokers.index(broker)]

    def run(self, scenario) -> list:
        for broker in self.brokers:
            broker.steps = []
        with ThreadPoolExecutor(2) as threads:
            for done in [threads.submit(scenario, broker) for broker in self.brokers]:
                done.result()
        for broker in self.brokers:
            broker.main.close()
        apache, ottla = (broker.steps for broker in self.brokers)
        for step in ottla:
            self.asked[step.api, step.version] = self.asked.get((step.api, step.version), 0) + 1
        differences = compare(apache, ottla, tuple(Normal(node) for node in self.nodes))
        left = allowed.unexplained(differences)
        self.allowed += len(differences) - len(left)
        return left


@pytest.hookimpl(tryfirst=True)  # pytest-xdist reads the groups after that
def pytest_collection_modifyitems(items):
    """Tests that share two brokers run in order on one worker, where the last can check what the others have covered."""
    for item in items:
        pairs = [name for name in ("pair", "making_topics", "closed") if name in item.fixturenames]
        item.add_marker(pytest.mark.xdist_group(pairs[0] if pairs else item.path.stem))


def overlap(one: range, two: range) -> range:
    return range(max(one.start, two.start), min(one.stop, two.stop))


@pytest.fixture(scope="session")
def pair(tmp_path_factory):
    yield from running(tmp_path_factory, SETTINGS)


@pytest.fixture(scope="module")
def making_topics(tmp_path_factory):
    """Another pair, where topics are made on their first use."""
    yield from running(tmp_path_factory, SETTINGS | on_use.SETTINGS)


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """Another pair, which also have a listener where clients say who they are and may do what entries allow."""
    yield from running(tmp_path_factory, SETTINGS | access.SETTINGS, prepared=access.listen)


@pytest.fixture(scope="module")
def earlier_pair(tmp_path_factory):
    """Ours beside the release of Apache Kafka before this one."""
    yield from running(tmp_path_factory, SETTINGS, nodes.EarlierApache)


@pytest.fixture(scope="module")
def tiered_pair(tmp_path_factory):
    """Another pair, each with a directory as its object store."""
    yield from running(tmp_path_factory, SETTINGS | tiered_topic.SETTINGS, prepared=tiered_topic.add_store)


def running(tmp_path_factory, settings: dict[str, str], kind: type[nodes.Apache] = nodes.Apache, prepared=lambda node: None):
    apache = kind(tmp_path_factory.mktemp("apache"), settings)
    ottla = nodes.Ottla(tmp_path_factory.mktemp("ottla"), settings)
    for node in (apache, ottla):
        prepared(node)
        node.format("--standalone", "-t", nodes.CLUSTER_ID)
        node.start(wait=False)
    for node in (apache, ottla):
        node.wait_ready()
    pair = Pair(apache, ottla)
    FIGURES.append(pair)
    yield pair
    for node in (ottla, apache):
        node.stop()


FIGURES: list[Pair] = []


def pytest_terminal_summary(terminalreporter):
    for pair in FIGURES:
        terminalreporter.section("figures")
        terminalreporter.write_line(f"{sum(pair.asked.values())} requests to each broker, {len(pair.asked)} APIs and versions")
        terminalreporter.write_line(f"{pair.allowed} differences that are allowed")
        for row in allowed.TABLE + allowed.TIERED:
            terminalreporter.write_line(f"  {row.seen} x {'FAULT ' if row.fault else ''}{row.api} {row.path}: {row.reason}")
