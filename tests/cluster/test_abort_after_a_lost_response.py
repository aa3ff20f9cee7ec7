"""A producer aborts while the response to a stored batch is lost. Its next transaction loses nothing (decision 14).

librdkafka then reuses the batch's sequence numbers, so it must get an error that it can recover from.
"""

import contextlib
import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator

import apache
import pytest
import transactions
from cluster import Cluster, combined
from confluent_kafka import KafkaException
from lossy_proxy import LossyProxy, send_directly
from nodes import Ottla
from wait import until

pytestmark = pytest.mark.full

DOWNGRADE = 2
TIMEOUT = 120
# Runs a command of `Transact.java`, and returns "ok" or the error.
type Client = Callable[[str], str]


@pytest.fixture(scope="module", params=[1, 2], ids=["transaction version 1", "transaction version 2"])
def proxied(request, tmp_path_factory) -> Iterator[tuple[Cluster, dict[int, LossyProxy]]]:
    cluster = Cluster(tmp_path_factory.mktemp("shared-proxied"), combined(Ottla, Ottla, Ottla), internal=True)
    proxies = {id: LossyProxy() for id in cluster.nodes}
    for id, node in cluster.nodes.items():
        proxies[id].target = (node.host, node.port)
        _, internal, _ = node.properties["listeners"].split(",")
        node.properties["advertised.listeners"] = f"PLAINTEXT://127.0.0.1:{proxies[id].port},{internal}"

    cluster.start()
    if request.param == 1:
        update = {"feature": "transaction.version", "max_version_level": 1, "upgrade_type": DOWNGRADE}
        assert cluster.ask("UpdateFeatures", 2, {"feature_updates": [update], "timeout_ms": 9000}, seconds=30)["error_code"] == 0
    yield cluster, proxies

    for id, node in cluster.nodes.items():
        node.kill()
        proxies[id].close()


@contextlib.contextmanager
def librdkafka(bootstrap: str, topic: str, _home) -> Iterator[Client]:
    producer = transactions.producer(bootstrap, topic)

    def run(line: str) -> str:
        command, _, value = line.partition(" ")
        calls = {
            "begin": producer.begin_transaction,
            "send": lambda: producer.produce(topic, value),
            "flush": lambda: producer.flush(TIMEOUT),
            "abort": lambda: producer.abort_transaction(TIMEOUT),
            "commit": lambda: producer.commit_transaction(TIMEOUT),
        }
        try:
            calls[command]()
        except KafkaException as failure:
            return failure.args[0].name()
        return "ok"

    yield run


def java(bootstrap: str, topic: str, _home):
    return program(apache.java(str(apache.LOGGING.with_name("Transact.java")), bootstrap, topic))


def franz_go(bootstrap: str, topic: str, home):
    settings = home / "settings.json"
    settings.write_text(json.dumps({"bootstrap.servers": bootstrap, "transactional.id": topic}))
    return program([apache.PEERS / "go-clients/go-clients", "franz-transact", settings, topic])


@contextlib.contextmanager
def program(command: list) -> Iterator[Client]:
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def run(line: str) -> str:
            print(line, file=process.stdin, flush=True)
            return process.stdout.readline().strip()

        try:
            yield run
        finally:
            process.kill()


def nothing(_cluster: Cluster, _topic: str) -> None:
    pass


def failover(cluster: Cluster, topic: str) -> None:
    cluster.kill(1)
    cluster.until("a new leader", lambda: cluster.leaders(topic)[0] in (2, 3))
    cluster.restart(1)


def restart(cluster: Cluster, topic: str) -> None:
    """The leader loads the producer from a snapshot."""
    cluster.stop(1)
    cluster.restart(1)
    cluster.until_in_sync(topic)
    cluster.move_leaders(topic, {0: 1})


def abort_after_a_lost_response(run: Client, proxy: LossyProxy) -> None:
    assert [run(line) for line in ("begin", "send first", "flush")] == ["ok"] * 3
    proxy.lose_next_response()
    assert run("send second") == "ok"
    until("the batch is stored", lambda: proxy.lost_request)

    # The abort must start while the client cannot retry the batch.
    threading.Timer(3, proxy.heal).start()
    time.sleep(1)
    assert run("abort") == "ok"


@pytest.mark.parametrize("event", [nothing, failover, restart])
@pytest.mark.parametrize("client", [librdkafka, java, franz_go])
def test_the_next_transaction_is_stored(proxied, tmp_path, client, event):
    cluster, proxies = proxied
    name = f"{client.__name__}-{event.__name__}"
    cluster.create(name, [[1, 2, 3]])

    def retry_late() -> None:
        send_directly(proxies[cluster.leaders(name)[0]].target, proxies[1].lost_request)

    with client(cluster.bootstrap, name, tmp_path) as run:
        abort_after_a_lost_response(run, proxies[1])
        transactions.until_none_is_open(cluster.bootstrap, name)
        event(cluster, name)
        cluster.until_in_sync(name)
        retry_late()

        if client is librdkafka:
            results = [run(line) for line in ("begin", "send committed", "commit", "abort")]
            assert results == ["ok", "ok", "UNKNOWN_PRODUCER_ID", "ok"]

        assert [run(line) for line in ("begin", "send committed", "flush")] == ["ok"] * 3
        retry_late()
        assert run("commit") == "ok"

    transactions.until_none_is_open(cluster.bootstrap, name)
    assert transactions.read(cluster.bootstrap, name) == ["committed"]
    assert transactions.read(cluster.bootstrap, name, isolation="read_uncommitted") == ["first", "second", "committed"]
