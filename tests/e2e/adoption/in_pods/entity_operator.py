"""entity_operator.py CLUSTER topic|user: a stand-in for Strimzi's topic or user operator. Both ignore a paused Kafka.

Deleting a managed KafkaTopic deletes its topic. Users without a KafkaUser lose their passwords and ACLs.
It also sets the dynamic TLS properties, because the cluster operator's stand-in has no Kafka client.
"""

import base64
import json
import ssl
import sys
import time
import urllib.request
from pathlib import Path

from confluent_kafka import KafkaException, TopicCollection, admin

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
FINALIZER = "strimzi.io/topic-operator"
SHA_512 = admin.ScramMechanism.SCRAM_SHA_512
RESOURCE_TYPES = {"topic": "TOPIC", "group": "GROUP", "cluster": "BROKER", "transactionalId": "TRANSACTIONAL_ID"}
CONFIGURED_BROKERS: set[int] = set()


def request(path: str, patch: dict | None = None, root: str = "apis/kafka.strimzi.io/v1") -> dict:
    url = f"https://kubernetes.default.svc/{root}/namespaces/{(ACCOUNT / 'namespace').read_text()}/{path}"
    headers = {"Authorization": f"Bearer {(ACCOUNT / 'token').read_text()}", "Content-Type": "application/merge-patch+json"}
    sent = urllib.request.Request(url, patch and json.dumps(patch).encode(), headers, method="PATCH" if patch else "GET")
    with urllib.request.urlopen(sent, timeout=30, context=ssl.create_default_context(cafile=ACCOUNT / "ca.crt")) as response:
        return json.load(response)


def results(futures: dict) -> list:
    return [it.result() for it in futures.values()]


def report(found: dict, condition: str, **status) -> None:
    status |= {"observedGeneration": found["metadata"]["generation"], "conditions": [{"type": condition, "status": "True"}]}
    if not status.items() <= found.get("status", {}).items():
        request(f"{found['kind'].lower()}s/{found['metadata']['name']}/status", {"status": status})


def reconcile_brokers(client: admin.AdminClient) -> None:
    (kafka,) = request("kafkas")["items"]
    entries = [
        admin.ConfigEntry(key, value, incremental_operation=admin.AlterConfigOpType.SET)
        for key, value in kafka["spec"]["kafka"]["config"].items()
        if key.startswith("ssl.")
    ]
    for broker in client.list_topics(timeout=30).brokers.keys() - CONFIGURED_BROKERS:
        results(client.incremental_alter_configs([admin.ConfigResource("BROKER", str(broker), incremental_configs=entries)]))
        CONFIGURED_BROKERS.add(broker)


def reconcile_topics(client: admin.AdminClient) -> None:
    reconcile_brokers(client)
    existing = client.list_topics(timeout=30).topics
    for topic in request("kafkatopics")["items"]:
        metadata, spec, name = topic["metadata"], topic["spec"], topic["metadata"]["name"]
        is_managed = metadata.get("annotations", {}).get("strimzi.io/managed") != "false"
        if "deletionTimestamp" in metadata:
            if is_managed and name in existing:
                results(client.delete_topics([name]))
            request(f"kafkatopics/{name}", {"metadata": {"finalizers": None}})
            continue
        if FINALIZER not in metadata.get("finalizers", []):
            request(f"kafkatopics/{name}", {"metadata": {"finalizers": [FINALIZER]}})
        if not is_managed:
            report(topic, "Unmanaged")
        elif name not in existing:
            results(client.create_topics([admin.NewTopic(name, spec["partitions"], spec["replicas"], config=spec["config"])]))
        else:
            (described,) = results(client.describe_topics(TopicCollection([name])))
            report(topic, "Ready", topicName=name, topicId=str(described.topic_id).replace("+", "-").replace("/", "_"))


def user_name(user: dict) -> str:
    return ("CN=" if user["spec"]["authentication"]["type"] == "tls" else "") + user["metadata"]["name"]


def acls(user: dict):
    for rule in user["spec"]["authorization"]["acls"]:
        resource = rule["resource"]
        pattern = (
            RESOURCE_TYPES[resource["type"]],
            "kafka-cluster" if resource["type"] == "cluster" else resource["name"],
            "PREFIXED" if resource.get("patternType") == "prefix" else "LITERAL",
        )
        for operation in rule["operations"]:
            yield admin.AclBinding(*pattern, f"User:{user_name(user)}", "*", operation.upper(), "ALLOW")


def reconcile_acls(client: admin.AdminClient, users: list[dict]) -> None:
    wanted = {it for user in users for it in acls(user)}
    existing = set(client.describe_acls(admin.AclBindingFilter("ANY", None, "ANY", None, None, "ANY", "ANY")).result())
    if wanted - existing:
        results(client.create_acls(list(wanted - existing)))
    for it in existing - wanted:
        fields = it.restype, it.name, it.resource_pattern_type, it.principal, it.host, it.operation, it.permission_type
        results(client.delete_acls([admin.AclBindingFilter(*fields)]))


def reconcile_passwords(client: admin.AdminClient, users: list[dict]) -> None:
    wanted = {user_name(it) for it in users if it["spec"]["authentication"]["type"] == "scram-sha-512"}
    existing = set(client.describe_user_scram_credentials().result())
    changes = [admin.UserScramCredentialDeletion(name, SHA_512) for name in existing - wanted]
    for name in wanted - existing:
        password = base64.b64decode(request(f"secrets/{name}", root="api/v1")["data"]["password"])
        changes.append(admin.UserScramCredentialUpsertion(name, admin.ScramCredentialInfo(SHA_512, 4096), password))
    if changes:
        results(client.alter_user_scram_credentials(changes))


def reconcile_users(client: admin.AdminClient) -> None:
    users = request("kafkausers")["items"]
    reconcile_acls(client, users)
    reconcile_passwords(client, users)
    for user in users:
        report(user, "Ready", username=user_name(user), secret=user["metadata"]["name"])


def main(cluster: str, role: str) -> None:
    identity = f"/secrets/{cluster}-entity-{role}-operator-certs/entity-operator"
    settings = {
        "bootstrap.servers": f"{cluster}-kafka-bootstrap:9091",
        "security.protocol": "SSL",
        "ssl.ca.location": f"/secrets/{cluster}-cluster-ca-cert/ca.crt",
        "ssl.certificate.location": f"{identity}.crt",
        "ssl.key.location": f"{identity}.key",
    }
    client = admin.AdminClient(settings)
    while True:
        try:
            {"topic": reconcile_topics, "user": reconcile_users}[role](client)
        except (KafkaException, OSError) as error:
            print(f"failed to reconcile {role}s: {error!r}")
        time.sleep(5)


if __name__ == "__main__":
    main(*sys.argv[1:])
