"""A small request takes little memory, log space and CPU time, even if it pairs one long name with many entries.

The first test derives its requests from the schemas, so it covers a new API once mutations.py has a request for it.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import codec
import nodes
import pytest
from brokers import Broker, Connection
from codec import NUMBERS, Field
from conftest import SETTINGS
from scenarios import access
from scenarios.mutations import requests
from scenarios.setup import coordinators, create, fill

pytestmark = pytest.mark.full

LONG_NAME = "n" * 32_000
ENTRIES = 2_000
# An eighth of what a copy per entry would take.
MAX_BYTES = len(LONG_NAME) * ENTRIES // 8

# For this many entries, hashing the long name or comparing all pairs takes seconds.
CPU_ENTRIES = 100_000
MAX_CPU_SECONDS = 1.5

INVALID_TOPIC, INCONSISTENT_GROUP_PROTOCOL, INVALID_COMMIT_OFFSET_SIZE, INVALID_REQUEST = 17, 23, 28, 42

TOPIC = "request-costs"
FAST_APIS = {"Fetch", "ListOffsets", "OffsetCommit"}
USERS = {"super user": None, "no ACLs": ("ada", "a"), "no topic ACLs": ("bob", "b")}
OWN_SETTINGS = {
    "auto.create.topics.enable": "true",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": access.LOGIN.removesuffix(";") + ' user_bob="b";',
}
# Changes that lead a valid request down other paths.
OVERRIDES = {"Fetch": {"session": {"session_epoch": 0}, "follower": {"replica_id": 2}}}
PARTITION_FIELDS = {"index", "partition", "partition_index"}


@dataclass
class Cost:
    peak_bytes: int
    logged_bytes: int
    cpu_seconds: float


class MeasuredNode(nodes.Ottla):
    def cpu_seconds(self) -> float:
        threads = Path(f"/proc/{self.process.pid}/task").glob("*/schedstat")
        return sum(int(it.read_text().split()[0]) for it in threads) / 1e9

    def cost_of(self, connection: Connection, api: str, version: int, body: dict) -> Cost:
        Path(f"/proc/{self.process.pid}/clear_refs").write_text("5")  # resets the peak
        resident_kib, logged, cpu = self.rss_kib(), self.log.stat().st_size, self.cpu_seconds()

        outcome = connection.exchange(api, version, body, 60)
        assert outcome != "unanswered" and self.is_running(), self.tail()

        peak_bytes = (self.status_kib("VmHWM") - resident_kib) << 10
        return Cost(peak_bytes, self.log.stat().st_size - logged, self.cpu_seconds() - cpu)


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node = MeasuredNode(tmp_path_factory.mktemp("request-costs"), SETTINGS | access.SETTINGS | OWN_SETTINGS)
    access.listen(node)
    node.format("--standalone", "-t", nodes.CLUSTER_ID)
    yield node.start()
    node.stop()


@pytest.fixture(scope="module")
def broker(node):
    broker = Broker("ours", node.port, node.sasl_port)
    broker.common = broker.advertised()
    coordinators(broker)

    kinds = (access.GROUP, access.TRANSACTIONAL_ID)
    acls = [access._entry(kind, "*", access.OPERATIONS["ALL"], principal="User:bob") for kind in kinds]
    broker.main.exchange("CreateAcls", 3, {"creations": acls})
    broker.fence()
    return broker


@pytest.fixture(scope="module")
def valid_requests(broker):
    topic_id = create(broker, TOPIC, 2)
    fill(broker, TOPIC)
    return requests(TOPIC, topic_id, TOPIC)


def with_many_entries(fields: list[Field], body: dict, version: int, has_long_name: bool = False) -> Iterator[tuple[str, dict]]:
    """Each combination of one long string and one long list that lies beside or below it, with a label."""
    fields = [field for field in fields if version in field.versions]

    for field in fields:
        if field.type == "string" and not field.is_array and not has_long_name:
            for label, variant in with_many_entries(fields, body | {field.name: LONG_NAME}, version, True):
                yield f"long {field.name}, {label}", variant

    for field in fields:
        first = first_entry(field, body)
        if field.is_array and has_long_name:
            yield f"repeated {field.name}", body | {field.name: [first] * ENTRIES}
            yield f"distinct {field.name}", body | {field.name: [numbered(field, first, it) for it in range(ENTRIES)]}

        if field.fields is not None:
            for label, inner in with_many_entries(field.fields, first, version, has_long_name):
                yield f"{field.name}: {label}", body | {field.name: [inner] if field.is_array else inner}


def first_entry(field: Field, body: dict) -> Any:
    value = body.get(field.name)
    if not value:
        return codec.zero(field.type)
    return value[0] if field.is_array else value


def numbered(field: Field, entry: Any, number: int) -> Any:
    """The entry with another partition index, or else another name."""
    if field.fields is None:
        return {"int32": number, "int64": number, "string": f"e{number}"}.get(field.type, entry)

    scalars = [it for it in field.fields if not it.is_array and (it.type == "string" or it.type in NUMBERS)]
    keys = [it for it in scalars if it.name in PARTITION_FIELDS] or scalars
    return entry | {key.name: numbered(key, entry.get(key.name, key.default), number) for key in keys[:1]}


def variants(api: str, valid: Any, versions: range) -> Iterator[tuple[str, tuple[int, dict]]]:
    for version in versions:
        body = valid(version) if callable(valid) else valid
        for path, override in OVERRIDES.get(api, {"plain": {}}).items():
            for label, variant in with_many_entries(codec.request(api).fields, body | override, version):
                yield f"{path}, {label}", (version, variant)


APIS = [api for api, valid in requests("", codec.NO_ID, "").items() if any(variants(api, valid, codec.request(api).versions))]


@pytest.mark.parametrize("user", USERS)
@pytest.mark.parametrize("api", [pytest.param(it, marks=pytest.mark.fast) if it in FAST_APIS else it for it in APIS])
def test_a_long_name_is_not_copied_or_logged_for_each_entry(node, broker, valid_requests, api, user):
    in_last_version = dict(variants(api, valid_requests[api], broker.versions(api)))

    too_costly = {}
    with Connection(broker, user=USERS[user]) as connection:
        for label, (version, body) in in_last_version.items():
            cost = node.cost_of(connection, api, version, body)
            if max(cost.peak_bytes, cost.logged_bytes) > MAX_BYTES:
                too_costly[f"version {version}, {label}"] = cost

    assert not too_costly


def long_topic(name_field: str, list_field: str, index_field: str | None = None) -> list[dict]:
    """The first partition is repeated, so that the broker also looks for duplicates."""
    indexes = [0, *range(CPU_ENTRIES)]
    return [{name_field: LONG_NAME, list_field: [{index_field: it} for it in indexes] if index_field else indexes}]


SLOW_REQUESTS = {
    "Produce": lambda: (12, {"acks": 1, "topic_data": long_topic("name", "partition_data", "index")}),
    "Fetch": lambda: (12, {"replica_id": -1, "topics": long_topic("topic", "partitions", "partition")}),
    "ListOffsets": lambda: (9, {"replica_id": -1, "topics": long_topic("name", "partitions", "partition_index")}),
    "OffsetForLeaderEpoch": lambda: (4, {"topics": long_topic("topic", "partitions", "partition")}),
    "WriteTxnMarkers": lambda: (1, {"markers": [{"topics": long_topic("name", "partition_indexes")}]}),
}


@pytest.mark.parametrize("user", USERS)
@pytest.mark.parametrize("api", SLOW_REQUESTS)
def test_a_long_name_is_not_hashed_for_each_partition(node, broker, api, user):
    with Connection(broker, user=USERS[user]) as connection:
        cost = node.cost_of(connection, api, *SLOW_REQUESTS[api]())

    assert cost.cpu_seconds < MAX_CPU_SECONDS


def test_topics_that_cannot_be_auto_created_are_not_compared_in_pairs(node, broker):
    topics = [{"name": f"invalid/{it:06}"} for it in range(CPU_ENTRIES // 2)]

    cost = node.cost_of(broker.main, "Metadata", 12, {"topics": topics, "allow_auto_topic_creation": True})

    assert cost.cpu_seconds < MAX_CPU_SECONDS


@pytest.mark.fast
@pytest.mark.parametrize("count, is_rejected", [(100, False), (101, True)])
def test_a_member_offers_at_most_100_protocols(broker, valid_requests, count, is_rejected):
    protocols = [{"name": f"p{it}"} for it in range(count)]
    request = valid_requests["JoinGroup"] | {"group_id": "protocols", "member_id": "", "protocols": protocols}

    response = broker.main.exchange("JoinGroup", 9, request)

    assert (response["error_code"] == INCONSISTENT_GROUP_PROTOCOL) == is_rejected


@pytest.mark.fast
@pytest.mark.parametrize("length, is_rejected", [(1024, False), (1025, True)])
def test_a_subtopology_id_has_at_most_1024_bytes(broker, valid_requests, length, is_rejected):
    request = valid_requests["StreamsGroupHeartbeat"] | {"active_tasks": [{"subtopology_id": "s" * length, "partitions": [0]}]}

    response = broker.main.exchange("StreamsGroupHeartbeat", 0, request)

    assert (response["error_code"] == INVALID_REQUEST) == is_rejected


@pytest.mark.fast
@pytest.mark.parametrize("count, error_code", [(2, 0), (1000, INVALID_COMMIT_OFFSET_SIZE)])
def test_a_long_group_id_commits_a_limited_number_of_offsets(broker, valid_requests, count, error_code):
    topics = [{"name": TOPIC, "partitions": [{"partition_index": 0}] * count}]

    response = broker.main.exchange("OffsetCommit", 9, {"group_id": LONG_NAME, "topics": topics})

    assert {it["error_code"] for it in response["topics"][0]["partitions"]} == {error_code}


@pytest.mark.fast
def test_an_offset_fetch_returns_a_partition_at_most_16_times(broker, valid_requests):
    repeated = {"group_id": "repeated", "topics": [{"name": TOPIC, "partition_indexes": [0, 0, 0]}] * 5}
    other = {"group_id": "other", "topics": [{"name": TOPIC, "partition_indexes": [0, 1]}]}

    batched = broker.main.exchange("OffsetFetch", 9, {"groups": [repeated, repeated, other]})["groups"]
    single = broker.main.exchange("OffsetFetch", 7, repeated | {"topics": repeated["topics"] * 2})

    assert [sum(len(topic["partitions"]) for topic in it["topics"]) for it in [*batched, single]] == [15, 1, 2, 16]


@pytest.mark.fast
def test_only_16_partitions_get_the_message_about_an_invalid_topic(broker):
    response = broker.main.exchange("DescribeProducers", 0, {"topics": [{"name": "a/b", "partition_indexes": [0] * 20}]})

    partitions = response["topics"][0]["partitions"]
    assert [(it["error_code"], bool(it["error_message"])) for it in partitions] == [(INVALID_TOPIC, it < 16) for it in range(20)]
