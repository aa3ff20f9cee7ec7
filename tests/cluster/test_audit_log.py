"""Each administrative change has exactly one audit line, on the node that the client is connected to."""

import json
import re
import socket

import codec
import pytest
from cluster import Cluster, separate
from nodes import Ottla, exchange

pytestmark = pytest.mark.fast

CONTROLLER, BROKER = 1, 11
SECRET = "hunter2-hunter2"
TOPIC_CONFIG, BROKER_CONFIG, LOGGER_CONFIG = 2, 4, 8
TOPIC, CLUSTER, LITERAL, DENY, ALLOW, ALL, DELETE = 2, 4, 3, 2, 3, 2, 6
ANY, ALTER = 1, 7
OFFSETS = {
    "group_id": "g",
    "generation_id_or_member_epoch": -1,
    "topics": [{"name": "t", "partitions": [{"partition_index": 0, "committed_offset": 7}]}],
}


class AuditedCluster(Cluster):
    def lines(self, node):
        lines = [line for line in self.nodes[node].log.read_text().splitlines() if " ottla_audit: " in line]
        return [{key: json.loads(value) for key, value in re.findall(r'(\w+)=("(?:[^"\\]|\\.)*")', line)} for line in lines]

    def audit(self, api, version, body, node=BROKER, client="adminclient-1"):
        """Sends a request, and returns the resource, details and result of each new line."""
        before = {id: len(self.lines(id)) for id in self.nodes}
        address = self.voter_addresses.get(node, (self.nodes[node].host, self.nodes[node].port))
        with socket.create_connection(address, 60) as connection:
            exchange(connection, codec.encode(api, version, 1, body, client))

        new = {id: self.lines(id)[count:] for id, count in before.items()}
        lines = new.pop(node)
        assert not any(new.values()), new
        sender = {"principal": "User:ANONYMOUS", "address": "127.0.0.1", "client_id": client, "api": api}
        assert all(sender.items() <= line.items() for line in lines), lines
        return [(line["resource"], line["details"], line["result"]) for line in lines]


@pytest.fixture
def audited(tmp_path):
    settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "allow.everyone.if.no.acl.found": "true",
        "auto.create.topics.enable": "true",
    }
    cluster = AuditedCluster(tmp_path, separate([Ottla], [Ottla]), settings, replication=1).start()
    cluster.create("t", [[BROKER]])
    return cluster


def topics(*names):
    return {"timeout_ms": 30_000, "topics": [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in names]}


def config(kind, resource, name, value):
    return {"resources": [{"resource_type": kind, "resource_name": resource, "configs": [{"name": name, "value": value}]}]}


def acl(kind, name, permission, operation):
    resource = {"resource_type": kind, "resource_name": name, "resource_pattern_type": LITERAL}
    return resource | {"principal": "User:*", "host": "*", "permission_type": permission, "operation": operation}


@pytest.mark.parametrize("node", [BROKER, CONTROLLER])
def test_changes_and_denials_are_logged_once(audited, node):
    size = "partitions=1, replicas=1"
    assert audited.audit("CreateTopics", 7, topics("new", "t", 'a\n"b'), node) == [
        ("Topic:new", size, "SUCCESS"),
        ("Topic:t", size, "TOPIC_ALREADY_EXISTS"),
        ('Topic:a\n"b', size, "INVALID_TOPIC_EXCEPTION"),
    ]

    retention = config(TOPIC_CONFIG, "t", "retention.ms", "5000")
    assert audited.audit("IncrementalAlterConfigs", 1, retention, node) == [("Topic:t", "set retention.ms=5000", "SUCCESS")]

    quota = {"entity": [{"entity_type": "user", "entity_name": "ada"}], "ops": [{"key": "producer_byte_rate", "value": 9.0}]}
    lines = audited.audit("AlterClientQuotas", 1, {"entries": [quota]}, node)
    assert lines == [("Quota:user=ada", "set producer_byte_rate=9", "SUCCESS")]

    acls = [acl(CLUSTER, "kafka-cluster", ALLOW, ALL), acl(CLUSTER, "kafka-cluster", DENY, DELETE), acl(TOPIC, "t", DENY, ALL)]
    lines = audited.audit("CreateAcls", 3, {"creations": acls}, node)
    assert lines[2:] == [("Topic:LITERAL:t", "DENY ALL for User:* from *", "SUCCESS")]

    lines = audited.audit("DeleteTopics", 5, {"timeout_ms": 30_000, "topic_names": ["t", "new"]}, node)
    assert lines == [("Topic:t", "", "TOPIC_AUTHORIZATION_FAILED"), ("Topic:new", "", "SUCCESS")]


def test_a_topic_that_is_deleted_by_id_is_named(audited):
    topic_id = audited.ask("Metadata", 12, {"topics": [{"name": "t"}]})["topics"][0]["topic_id"]
    lines = audited.audit("DeleteTopics", 6, {"timeout_ms": 30_000, "topics": [{"name": None, "topic_id": topic_id}]})
    assert [(resource, result) for resource, _, result in lines] == [("Topic:t", "SUCCESS")]


def test_secrets_are_not_logged(audited):
    for name in ["ssl.key.password", "ssl.key.pasword"]:
        lines = audited.audit("IncrementalAlterConfigs", 1, config(BROKER_CONFIG, str(BROKER), name, SECRET))
        assert [details for _, details, _ in lines] == [f"set {name}=[hidden]"]

    user = {"name": "ada", "mechanism": 1, "iterations": 4096, "salt": SECRET.encode(), "salted_password": SECRET.encode()}
    lines = audited.audit("AlterUserScramCredentials", 0, {"upsertions": [user]})
    assert lines == [("User:ada", "set SCRAM-SHA-256", "SUCCESS")]

    assert len(audited.audit("ExpireDelegationToken", 2, {"hmac": SECRET.encode()})) == 1
    assert not any(SECRET in node.log.read_text() for node in audited.nodes.values())


def wait_for_coordinator(audited):
    audited.until("a coordinator", lambda: audited.ask("FindCoordinator", 2, {"key": "g"})["error_code"] == 0, 60)
    audited.until(
        "a commit", lambda: audited.ask("OffsetCommit", 8, OFFSETS)["topics"][0]["partitions"][0]["error_code"] == 0, 60
    )


def test_only_changes_are_logged(audited):
    wait_for_coordinator(audited)

    for api, version, body in [
        ("CreateTopics", 7, topics("new") | {"validate_only": True}),
        ("IncrementalAlterConfigs", 1, config(TOPIC_CONFIG, "t", "retention.ms", "1") | {"validate_only": True}),
        ("ElectLeaders", 2, {"topic_partitions": [{"topic": "t", "partitions": [0]}]}),
        ("ListPartitionReassignments", 0, {}),
        ("DescribeCluster", 0, {}),
        ("Metadata", 8, {"topics": [{"name": "not valid"}], "allow_auto_topic_creation": True}),
    ]:
        assert audited.audit(api, version, body) == [], api
    assert audited.audit("OffsetCommit", 8, OFFSETS, client="consumer-g-1") == []

    assert audited.audit("OffsetCommit", 8, OFFSETS) == [("Group:g", "topic=t, partition=0, offset=7", "SUCCESS")]
    assert audited.audit("DeleteGroups", 2, {"groups_names": ["g"]}) == [("Group:g", "", "SUCCESS")]

    audited.ask("Metadata", 8, {"topics": [{"name": "auto"}], "allow_auto_topic_creation": True})
    audited.until("the line for the new topic", lambda: audited.lines(BROKER)[-1]["resource"] == "Topic:auto", 30)


def test_failures_are_limited_and_hide_no_change(audited):
    lines = audited.audit("CreateTopics", 7, topics(*(f"not valid {number}" for number in range(500)), "valid"))
    assert [result for *_, result in lines] == ["INVALID_TOPIC_EXCEPTION"] * 100 + ["SUCCESS", "OMITTED"]
    assert lines[-1][1].startswith("400 more")


def test_the_root_logger_does_not_turn_it_off(audited):
    lines = audited.audit("IncrementalAlterConfigs", 1, config(LOGGER_CONFIG, str(BROKER), "root", "FATAL"))
    assert lines == [(f"BrokerLogger:{BROKER}", "set root=FATAL", "SUCCESS")]


@pytest.mark.parametrize("node", [BROKER, CONTROLLER])
def test_each_deleted_acl_and_each_denied_filter_is_logged(audited, node):
    match_any = {"pattern_type_filter": ANY, "operation": ANY, "permission_type": ANY}
    match_any |= dict.fromkeys(["resource_name_filter", "principal_filter", "host_filter"])
    request = {"filters": [match_any | {"resource_type_filter": TOPIC}]}
    audited.audit("CreateAcls", 3, {"creations": [acl(TOPIC, "a", ALLOW, ALL), acl(TOPIC, "b", DENY, DELETE)]}, node)

    assert sorted(audited.audit("DeleteAcls", 3, request, node)) == [
        ("Topic:LITERAL:a", "ALLOW ALL for User:* from *", "SUCCESS"),
        ("Topic:LITERAL:b", "DENY DELETE for User:* from *", "SUCCESS"),
    ]
    assert audited.audit("DeleteAcls", 3, request, node) == []

    acls = [acl(CLUSTER, "kafka-cluster", ALLOW, ALL), acl(CLUSTER, "kafka-cluster", DENY, ALTER)]
    audited.audit("CreateAcls", 3, {"creations": acls}, node)
    lines = audited.audit("DeleteAcls", 3, request, node)
    assert lines == [("Topic:ANY:ANY", "ANY ANY for ANY from ANY", "CLUSTER_AUTHORIZATION_FAILED")]


@pytest.mark.parametrize("node", [BROKER, CONTROLLER])
def test_each_reassigned_partition_has_its_own_result(audited, node):
    audited.create("moved", [[BROKER]] * 3)
    partitions = [{"partition_index": index, "replicas": replicas} for index, replicas in enumerate([[BROKER], [99], None])]
    request = {"timeout_ms": 30_000, "topics": [{"name": "moved", "partitions": partitions}]}

    assert audited.audit("AlterPartitionReassignments", 0, request, node) == [
        ("Topic:moved", f"partition=0, replicas=[{BROKER}]", "SUCCESS"),
        ("Topic:moved", "partition=1, replicas=[99]", "INVALID_REPLICA_ASSIGNMENT"),
        ("Topic:moved", "partition=2, cancel", "NO_REASSIGNMENT_IN_PROGRESS"),
    ]


def test_a_long_value_does_not_hide_the_next_config(audited):
    replicas = ",".join(f"{index}:{BROKER}" for index in range(1000))
    request = config(TOPIC_CONFIG, "t", "leader.replication.throttled.replicas", replicas)
    request["resources"][0]["configs"].append({"name": "retention.ms", "value": "1"})

    assert audited.audit("IncrementalAlterConfigs", 1, request)[1:] == [("Topic:t", "set retention.ms=1", "SUCCESS")]


def test_a_name_in_another_message_does_not_start_a_line(audited):
    key = "listener.name.first\nsecond.ssl.keystore.type"
    audited.audit("IncrementalAlterConfigs", 1, config(BROKER_CONFIG, str(BROKER), key, "PEM"))

    logs = "".join(node.log.read_text() for node in audited.nodes.values())
    assert "second.ssl.keystore.type has no effect" in logs
    assert "\nsecond" not in logs


def test_repeated_changes_are_limited(audited):
    acls = [acl(TOPIC, name, ALLOW, ALL) for name in ["a"] * 500 + ["b"]]
    lines = audited.audit("CreateAcls", 3, {"creations": acls})

    assert [resource for resource, *_ in lines] == ["Topic:LITERAL:a"] * 101 + ["Topic:LITERAL:b", ""]


def test_legacy_alter_configs_says_that_it_deletes_overrides(audited):
    request = config(TOPIC_CONFIG, "t", "retention.ms", "5000")
    assert audited.audit("AlterConfigs", 2, request) == [("Topic:t", "retention.ms=5000, delete all other overrides", "SUCCESS")]

    request["resources"][0]["configs"] = []
    assert audited.audit("AlterConfigs", 2, request) == [("Topic:t", "delete all overrides", "SUCCESS")]


def test_a_reset_with_a_custom_client_id_is_logged_but_not_each_commit(audited):
    wait_for_coordinator(audited)
    broker = audited.nodes[BROKER]

    with socket.create_connection((broker.host, broker.port), 60) as connection:

        def commit(**fields):
            before = len(audited.lines(BROKER))
            partition = {"partition_index": 0, "committed_offset": 7, "committed_leader_epoch": -1} | fields
            request = OFFSETS | {"topics": [{"name": "t", "partitions": [partition]}]}
            exchange(connection, codec.encode("OffsetCommit", 8, 1, request, "custom"))
            return [line["result"] for line in audited.lines(BROKER)[before:]]

        assert commit(committed_leader_epoch=0) == []
        assert [commit(partition_index=9) for _ in range(2)] == [["UNKNOWN_TOPIC_OR_PARTITION"], []]
        assert [commit(committed_offset=offset) for offset in range(3)] == [["SUCCESS"], [], []]

        for api, field in [("DescribeGroups", "groups"), ("ConsumerGroupDescribe", "group_ids")]:
            exchange(connection, codec.encode(api, 0, 1, {field: ["g"]}, "custom"))
            assert [commit(committed_leader_epoch=0) for _ in range(2)] == [["SUCCESS"], []], api


def test_a_member_removal_with_a_custom_client_id_is_logged(audited):
    for reason, expected in [("closing", []), ("removed by an admin", ["member=m"])]:
        request = {"group_id": "g", "members": [{"member_id": "m", "group_instance_id": None, "reason": reason}]}
        assert [details for _, details, _ in audited.audit("LeaveGroup", 5, request, client="custom")] == expected
