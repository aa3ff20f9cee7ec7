"""What clients may do, and what those learn who may not: a pair of brokers of their own, where entries decide."""

import nodes
from brokers import UNKNOWN_ID, Broker

from .mutations import requests
from .producer import PROTOCOLS, Producer
from .setup import coordinators, create, fill

LOGIN = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="x" password="x" user_ada="a" user_root="r";'
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS;User:root",
    "delegation.token.secret.key": "of all nodes",
    "delegation.token.max.lifetime.ms": "3600000",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
    "listener.name.sasl_plaintext.plain.sasl.jaas.config": LOGIN,
}
ALLOW, DENY, LITERAL, PREFIXED, ANY = 3, 2, 3, 4, 1
TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID = 2, 3, 4, 5
OPERATIONS = {
    "ALL": 2, "READ": 3, "WRITE": 4, "CREATE": 5, "DELETE": 6, "ALTER": 7, "DESCRIBE": 8, "CLUSTER_ACTION": 9,
    "DESCRIBE_CONFIGS": 10, "ALTER_CONFIGS": 11, "IDEMPOTENT_WRITE": 12,
}  # fmt: skip
# What reaches nodes among themselves, or ends what others need.
APART = {"GetTelemetrySubscriptions"}


def listen(node: nodes.Node) -> None:
    """One more listener, on which clients say who they are."""
    node.sasl_port = nodes.free_port()
    node.properties["listeners"] += f",SASL_PLAINTEXT://{node.host}:{node.sasl_port}"


def _entry(resource: int, name: str, operation: int, permission: int = ALLOW, pattern: int = LITERAL, **more) -> dict:
    return {
        "resource_type": resource, "resource_name": name, "resource_pattern_type": pattern, "principal": "User:ada",
        "host": "*", "operation": operation, "permission_type": permission,
    } | more  # fmt: skip


def _everywhere(operation: int, permission: int = ALLOW) -> list[dict]:
    named = ((TOPIC, "*"), (GROUP, "*"), (CLUSTER, "kafka-cluster"), (TRANSACTIONAL_ID, "*"))
    return [_entry(resource, name, operation, permission) for resource, name in named]


ALL = {"resource_type_filter": ANY, "pattern_type_filter": ANY, "operation": ANY, "permission_type": ANY}
# Their default, the empty string, matches nothing.
ALL |= {"resource_name_filter": None, "principal_filter": None, "host_filter": None}


def _only(broker: Broker, entries: list[dict]) -> None:
    """From here on there are these entries and no other."""
    with broker.connection() as admin:
        admin.exchange("DeleteAcls", 3, {"filters": [ALL]})
        if entries:
            answer = admin.exchange("CreateAcls", 3, {"creations": entries})
            assert not any(result["error_code"] for result in answer["results"]), answer
        broker.fence()
        there = admin.exchange("DescribeAcls", 3, ALL)["resources"]
        assert sum(len(resource["acls"]) for resource in there) == len(entries), there


def _as_ada(name: str, entries: list[dict]):
    """Every API is asked in every version, for a topic that is there and for one that is not."""

    def scenario(broker: Broker) -> None:
        coordinators(broker)
        topic = f"access-{name}"
        made = create(broker, topic, 2)
        fill(broker, topic)
        _only(broker, entries)
        for label, table in {
            "": requests(topic, made, topic),
            " of a topic that is not there": requests("nowhere", UNKNOWN_ID, "nobody"),
        }.items():
            for api, right in table.items():
                if api in APART:
                    continue
                # A client that was sent away comes again.
                with broker.user("ada", "a") as ada:
                    for version in broker.versions(api):
                        ada.ask(api, version, right(version) if callable(right) else right, f"{name}{label}")

    return scenario


MADE = {
    "without an entry": _as_ada("nothing", []),
    "everything denied": _as_ada("denied", _everywhere(2) + _everywhere(2, DENY)),
    **{f"only {name}": _as_ada(name.lower(), _everywhere(code)) for name, code in OPERATIONS.items()},
    "reading denied": _as_ada("unread", _everywhere(2) + _everywhere(3, DENY)),
}


def super_users(broker: Broker) -> None:
    """They may do everything, whatever entries say."""
    topic = "access-super"
    made = create(broker, topic, 2)
    coordinators(broker)
    _only(broker, [_entry(TOPIC, "*", 2, DENY, principal="User:*")])
    with broker.user("root", "r") as root:
        for api, right in requests(topic, made, topic).items():
            for version in broker.versions(api):
                root.ask(api, version, right(version) if callable(right) else right, "super user")


def entries_made_and_removed(broker: Broker) -> None:
    _only(broker, [])
    right = _entry(TOPIC, "orders", 3)
    odd = [
        right, right, right | {"operation": 1}, right | {"operation": 99}, right | {"permission_type": 1},
        right | {"resource_type": 1}, right | {"resource_type": 99}, right | {"resource_pattern_type": 1},
        right | {"resource_pattern_type": 2}, right | {"resource_name": ""}, right | {"principal": "ada"},
        right | {"principal": "User:"}, right | {"host": ""}, right | {"host": "nowhere"}, right | {"host": "10.0.0.0/8"},
        right | {"host": "10.0.0.0/33"}, right | {"host": "10.0.0/8"}, right | {"host": "::/0"},
        right | {"resource_type": CLUSTER}, _entry(CLUSTER, "kafka-cluster", 7), _entry(TOPIC, "ord", 4, pattern=PREFIXED),
    ]  # fmt: skip
    for version in broker.versions("CreateAcls"):
        for entry in odd:
            broker.ask("CreateAcls", version, {"creations": [entry, entry]}, f"{entry}")
    broker.fence()
    filters = [
        ALL, ALL | {"resource_name_filter": "orders"}, ALL | {"resource_name_filter": "orders", "pattern_type_filter": 2},
        ALL | {"pattern_type_filter": PREFIXED}, ALL | {"principal_filter": "User:ada"}, ALL | {"principal_filter": "User:bob"},
        ALL | {"host_filter": "nowhere"}, ALL | {"operation": 4}, ALL | {"permission_type": DENY}, ALL | {"resource_type_filter": 99},
    ]  # fmt: skip
    for version in broker.versions("DescribeAcls"):
        for wanted in filters:
            broker.ask("DescribeAcls", version, wanted, f"those of {wanted}")
    for wanted in filters[1:]:
        broker.ask("DeleteAcls", None, {"filters": [wanted, wanted]}, f"without those of {wanted}")
        broker.fence()
    for version in broker.versions("DeleteAcls"):
        broker.ask("DeleteAcls", version, {"filters": [ALL]}, "without any")


def some_topic_is_enough_for_a_producer_id(broker: Broker) -> None:
    coordinators(broker)
    body = {"transactional_id": None, "transaction_timeout_ms": 1000}
    write = OPERATIONS["WRITE"]
    for label, entries in {
        "one topic": [_entry(TOPIC, "orders", write)],
        "a prefix": [_entry(TOPIC, "ord", write, pattern=PREFIXED)],
        "denied again": [_entry(TOPIC, "orders", write), _entry(TOPIC, "ord", write, DENY, PREFIXED)],
        "only read": [_entry(TOPIC, "orders", OPERATIONS["READ"])],
    }.items():
        _only(broker, entries)
        with broker.user("ada", "a") as ada:
            ada.ask("InitProducerId", None, body, label)


def a_transaction_with_one_right_missing(broker: Broker) -> None:
    coordinators(broker)
    topics = {name: {"name": name, "topic_id": create(broker, name)} for name in ("source", "sink")}
    needed = {
        "the id": _entry(TRANSACTIONAL_ID, "ada-", OPERATIONS["WRITE"], pattern=PREFIXED),
        "the sink": _entry(TOPIC, "sink", OPERATIONS["WRITE"]),
        "the source": _entry(TOPIC, "source", OPERATIONS["READ"]),
        "the group": _entry(GROUP, "copying", OPERATIONS["READ"]),
    }
    hidden = Producer(broker, "not of ada").init()
    for missing in ("nothing", *needed):
        _only(broker, [entry for name, entry in needed.items() if name != missing])
        for protocol in PROTOCOLS:
            label = f"without {missing}, protocol {protocol}"
            producer = Producer(broker, f"ada-{label}", protocol).init()
            producer.write("sink")
            with broker.user("ada", "a") as ada:
                producer.connection = ada
                producer.add({"sink": [0], "source": [0]}, label)
                producer.write("sink", label)
                producer.add_offsets("copying", label)
                producer.commit_offset("copying", topics["source"], 1, label)
                producer.describe(label)
                ada.ask("ListTransactions", None, {"producer_id_filters": [producer.id, hidden.id]}, label)
                producer.end(True, label)
                producer.init(label)
                ada.ask("FindCoordinator", None, {"key_type": 1, "coordinator_keys": [producer.name, hidden.name]}, label)


def users_and_their_passwords(broker: Broker) -> None:
    right = {"name": "bob", "mechanism": 1, "iterations": 4096, "salt": b"salt", "salted_password": b"x" * 32}
    for upsertions, deletions in (
        ([right], []),
        ([right, right], []),
        ([right | {"iterations": 4095}, right | {"name": "", "mechanism": 2}], []),
        ([right | {"iterations": 16385}], [{"name": "carl", "mechanism": 1}]),
        ([right | {"mechanism": 3}], []),
        ([right | {"mechanism": 2, "name": "carl"}], [{"name": "bob", "mechanism": 2}]),
    ):
        broker.ask("AlterUserScramCredentials", None, {"upsertions": upsertions, "deletions": deletions}, "odd and right")
        broker.fence()
    for users in (None, [], [{"name": "bob"}], [{"name": "nobody"}], [{"name": "bob"}, {"name": "bob"}]):
        broker.ask("DescribeUserScramCredentials", None, {"users": users}, f"of {users}")
    for name, mechanism in (("bob", 1), ("carl", 2), ("carl", 2)):
        deletions = [{"name": name, "mechanism": mechanism}]
        broker.ask("AlterUserScramCredentials", None, {"upsertions": [], "deletions": deletions}, f"without {name}")
        broker.fence()


def before_a_client_has_said_who_it_is(broker: Broker) -> None:
    """Connections of their own: each of these may end one."""
    plain = {"mechanism": "PLAIN"}

    def said(label: str, *steps: tuple[str, int, dict]) -> None:
        with broker.stranger() as client:
            for api, version, body in steps:
                client.force(api, version, body, label)

    versions = ("ApiVersions", 3, {"client_software_name": "d", "client_software_version": "1"})
    proof = lambda text: ("SaslAuthenticate", 2, {"auth_bytes": text})  # noqa: E731
    said("nothing before a name", ("Metadata", 9, {"topics": []}))
    said("versions once", versions, versions)
    said("another mechanism", ("SaslHandshake", 1, {"mechanism": "GSSAPI"}))
    said("a proof without a mechanism", proof(b"\0ada\0a"))
    said("versions after a mechanism", ("SaslHandshake", 1, plain), versions)
    for text in (b"\0ada\0b", b"\0bob\0a", b"ada\0a", b"", b"root\0ada\0a", b"\0ada\0", b"\0\0a"):
        said(f"proof {text!r}", ("SaslHandshake", 1, plain), proof(text))
    said("twice", ("SaslHandshake", 1, plain), proof(b"\0ada\0a"), ("SaslHandshake", 1, plain), proof(b"\0ada\0a"), versions)


def a_consumer_group_shows_only_what_the_client_may_describe(broker: Broker) -> None:
    coordinators(broker)
    for name in ("seen-open", "seen-secret"):
        create(broker, name)
    _only(broker, [_entry(GROUP, "*", OPERATIONS["READ"]), _entry(TOPIC, "seen-open", OPERATIONS["DESCRIBE"])])
    join = {"member_id": "m", "member_epoch": 0, "rebalance_timeout_ms": 9999, "topic_partitions": []}
    named = join | {"group_id": "seen-by-name", "subscribed_topic_names": ["seen-open", "seen-secret"]}
    with broker.user("ada", "a") as ada, broker.user("root", "r") as root:
        for client in (ada, root):
            client.ask("ConsumerGroupHeartbeat", None, named, "both topics")
        ada.ask("ConsumerGroupHeartbeat", None, join | {"group_id": "seen", "subscribed_topic_regex": "seen-.*"}, "an expression")
        described = {"group_ids": ["seen", "seen-by-name"]}
        broker.until(lambda: ada.exchange("ConsumerGroupDescribe", 1, described)["groups"][0]["group_epoch"] > 1, "its topics")
        ada.ask("ConsumerGroupHeartbeat", None, {"group_id": "seen", "member_id": "m", "member_epoch": 1}, "what it matches")
        ada.ask("ConsumerGroupDescribe", None, described, "one group reads a secret")
        for group in described["group_ids"]:
            root.ask("ConsumerGroupHeartbeat", None, {"group_id": group, "member_id": "m", "member_epoch": -1}, "left")
