"""Writes the fixture for the operator's `simulation::released`. tests/write-release-objects.sh runs it with a release installed.

Each snapshot is `NAME.json`, with the Kubernetes objects and the identity of each volume, and the metadata log `NAME.metadata`:

- `adopting`: a Bitnami cluster whose node is adopted, before the commit
- `adopted`: that cluster after the commit
- `secured`: a cluster with a backup, users, tenants, a contested topic and Kafka Connect

`export.json` is an export of `secured`, from before the tenant `blue` was deleted. `revoked.crt` belongs to a deleted user.
"""

import base64
import json
import socket
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

import adoption.namespace
import kube
import pipelines
import plugin
import yaml
from adoption.bitnami import Bitnami

# The simulation uses these names.
NAMESPACE, CLUSTER = "shop", "demo"
TEAMS = ["red", "blue"]
SHOP = pipelines.Namespace(NAMESPACE)

RESOURCES = [
    "kafkaclusters",
    "kafkaobjectstores",
    "kafkatenants",
    "kafkatopics",
    "kafkausers",
    "kafkaconnects",
    "kafkaconnectors",
]
BUILT_IN = ["pvc", "secrets", "configmaps", "services", "endpointslices", "networkpolicies", "pdb", "statefulsets", "pods"]
# Kubernetes and the tests create these.
FOREIGN_CONFIG_MAPS = ["kube-root-ca.crt", "programs"]
NOT_FOREIGN = "owner!=helm,endpointslice.kubernetes.io/managed-by!=endpointslice-controller.k8s.io"


def main(target: Path) -> None:
    target.mkdir()
    write_adoption(target)
    write_secured(target)

    for file in target.iterdir():
        assert_portable(file)


def write_adoption(target: Path) -> None:
    namespace = adoption.namespace.Namespace(NAMESPACE)
    namespace.create()
    source = Bitnami(namespace, 1)
    source.install()
    kube.until("the old node is ready", lambda: any(map(kube.is_ready, namespace.items("pods"))), 600)

    adopt = ["adopt", source.argument, "--yes", "--settle=0"]
    ottla(*adopt, "--allow-downtime")
    SHOP.until("kafkacluster", CLUSTER, "AwaitingCommit")
    write_snapshot(target, "adopting", [NAMESPACE])

    ottla(*adopt, "--commit")
    until_settled()
    write_snapshot(target, "adopted", [NAMESPACE])

    namespace.remove()


def write_secured(target: Path) -> None:
    for name in (NAMESPACE, *TEAMS):
        kube.kubectl("create", "namespace", name)
    create_cluster()

    create_topics()
    create_users()
    for team in TEAMS:
        create_tenant(team)
    create_pipeline()

    (target / "revoked.crt").write_bytes(base64.b64decode(SHOP.get("secret", "revoked")["data"]["user.crt"]))
    SHOP.kubectl("delete", "kafkauser", "revoked")
    kube.until("the revocation", lambda: "revoked-certificates" in SHOP.get("secret", f"{CLUSTER}-clients-ca")["data"], 300)
    until_settled()
    ottla("backup", "export", str(target / "export.json"))
    (target / "export.json").chmod(0o644)

    SHOP.kubectl("delete", "kafkatenant", "blue")
    for kind, name in (("kafkatopic", "blue.events"), ("kafkauser", "blue.app")):
        pipelines.Namespace("blue").until(kind, name, "NotPermitted")
    kube.until("the record of the removed grant", lambda: b"__ottla_withdrawn:" in metadata_log(), 300)
    until_settled()

    assert b"__ottla_owner:" in metadata_log(), "no owner is recorded"
    write_snapshot(target, "secured", [NAMESPACE, *TEAMS])


def create_cluster() -> None:
    kube.run(str(kube.ROOT / "kind/minio.sh"), kube.CLUSTER, "default", seconds=900)
    store, keys, *_ = yaml.safe_load_all((kube.ROOT / "kind/minio.yaml").read_text())
    store["spec"]["s3"]["endpoint"] = "http://minio.default:9000"

    listeners = [
        {"name": "internal", "port": 9092, "type": "internal", "tls": True, "authentication": {"type": "scram-sha-512"}},
        {"name": "mutual", "port": 9093, "type": "internal", "tls": True, "authentication": {"type": "tls"}},
    ]
    # These keep the metadata log small.
    config = {"metadata.max.idle.interval.ms": 0, "offsets.topic.num.partitions": 3, "transaction.state.log.num.partitions": 3}
    spec = {
        "nodePools": [kube.pool("main", ["broker", "controller"], 3, "Retain", {"size": "5Gi"})],
        "listeners": listeners,
        "authorization": {"type": "simple"},
        "backup": {"store": "minio"},
        "config": config | {"log.retention.hours": 72, "message.max.bytes": 2_000_000},
    }
    SHOP.apply(store, keys, resource("KafkaCluster", CLUSTER, spec))
    until_settled()
    SHOP.kubectl("wait", f"kafkacluster/{CLUSTER}", "--for=condition=BackupCurrent", "--timeout=10m")


def create_topics() -> None:
    """The rejected copy sorts before the owner."""
    create(SHOP, "KafkaTopic", "orders", partitions=2, config={"retention.ms": 86_400_000}, deletionPolicy="Delete")
    create(SHOP, "KafkaTopic", "copy-of-orders", "Conflict", topicName="orders", config={"retention.ms": 1000})


def create_users() -> None:
    create(SHOP, "KafkaUser", "app", **user("scram-sha-512", "orders"), quotas={"producerByteRate": 1_000_000})
    for name in ("job", "revoked"):
        create(SHOP, "KafkaUser", name, **user("tls", "orders"))


def create_tenant(team: str) -> None:
    create(SHOP, "KafkaTenant", team, namespaces=[team], prefix=f"{team}.")

    namespace = pipelines.Namespace(team)
    create(namespace, "KafkaTopic", f"{team}.events", clusterNamespace=NAMESPACE, partitions=1)
    create(namespace, "KafkaUser", f"{team}.app", clusterNamespace=NAMESPACE, **user("scram-sha-512", f"{team}.events"))


def create_pipeline() -> None:
    """The simulation has neither the input's volume nor consumer groups, so the only connector waits for its file."""
    example = pipelines.example("files")
    del example["files"]["spec"]["pods"]

    SHOP.apply(example["files"], example["lines"], example["lines-source"])
    SHOP.until("kafkaconnect", "files")
    SHOP.until("kafkaconnector", "lines-source")


def user(authentication: str, topic: str) -> dict:
    acls = [{"resource": {"type": "topic", "name": topic}, "operations": ["Write"]}]
    return {"authentication": {"type": authentication}, "authorization": {"type": "simple", "acls": acls}}


def resource(kind: str, name: str, spec: dict) -> dict:
    return kube.resource(kind, name, spec) | {"metadata": {"name": name}}


def create(namespace: pipelines.Namespace, kind: str, name: str, reason: str = "Ready", **spec) -> None:
    namespace.apply(resource(kind, name, {"cluster": CLUSTER} | spec))
    namespace.until(kind.lower(), name, reason)


def ottla(*arguments: str) -> None:
    print(plugin.ottla(CLUSTER, *arguments, namespace=NAMESPACE, seconds=1800), flush=True)


def until_settled() -> None:
    def is_settled() -> bool:
        cluster = SHOP.get("kafkacluster", CLUSTER)
        conditions = [kube.condition(cluster, it).get("status") for it in ("Ready", "Progressing")]
        return conditions == ["True", "False"] and "pendingNodes" not in cluster["status"].get("security", {})

    kube.until("the cluster is settled", is_settled, 600)


def write_snapshot(target: Path, name: str, namespaces: list[str]) -> None:
    objects = [identity(kube.get("crd", f"{it}.ottla.dev")) for it in RESOURCES]
    for namespace in namespaces:
        objects += [identity(kube.get("namespace", namespace)), *stored_objects(namespace)]

    volumes = {volume: volume_identity(volume) for volume in volume_names()}
    header = json.dumps({"time": datetime.now(UTC).isoformat(), "volumes": volumes}).removesuffix("}")
    lines = ",\n".join(json.dumps(it, sort_keys=True, separators=(",", ":")) for it in objects)
    (target / f"{name}.json").write_text(f'{header}, "objects": [\n{lines}\n]}}\n')
    (target / f"{name}.metadata").write_bytes(metadata_log())


def identity(found: dict) -> dict:
    metadata = {key: found["metadata"][key] for key in ("name", "uid", "creationTimestamp")}
    return {"apiVersion": found["apiVersion"], "kind": found["kind"], "metadata": metadata}


def stored_objects(namespace: str) -> list[dict]:
    """Of the field managers, the simulation needs only those that have patched a resource's status."""
    objects = [it for kind in RESOURCES + BUILT_IN for it in kube.items(kind, NOT_FOREIGN, namespace=namespace)]
    for found in objects:
        managers = found["metadata"].pop("managedFields", [])
        patches = [it for it in managers if (it["operation"], it.get("subresource")) == ("Update", "status")]
        if patches and found["apiVersion"].startswith("ottla.dev/"):
            found["metadata"]["managedFields"] = patches

    return [it for it in objects if it["kind"] != "ConfigMap" or it["metadata"]["name"] not in FOREIGN_CONFIG_MAPS]


def volume_names() -> list[str]:
    return [it["spec"]["volumeName"] for it in kube.items("pvc", namespace=NAMESPACE)]


def read_files(volume: str, pattern: str) -> bytes:
    """The concatenation of the volume's files that match, in the order of their names."""
    spec = kube.get("pv", volume)["spec"]
    directory = (spec.get("hostPath") or spec["local"])["path"]
    script = 'set -o pipefail; find "$0" -path "$1" | sort | xargs cat'
    (machine,) = kube.machines()
    return subprocess.check_output(["docker", "exec", machine, "bash", "-c", script, directory, pattern], timeout=120)


def volume_identity(volume: str) -> dict[str, str]:
    lines = read_files(volume, "*/meta.properties").decode().splitlines()
    properties = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
    return {"clusterId": properties["cluster.id"], "directoryId": properties["directory.id"]}


def metadata_log() -> bytes:
    return max((read_files(volume, "*/__cluster_metadata-0/*.log") for volume in volume_names()), key=len)


def assert_portable(file: Path) -> None:
    contents = [file.read_bytes()]
    if file.suffix == ".json":
        stored = json.loads(contents[0])
        secrets = [it for it in stored.get("objects") or stored["items"] if it["kind"] == "Secret"]
        contents += [base64.b64decode(value) for it in secrets for value in it.get("data", {}).values()]

    # A very short host name would match random bytes.
    names = [it for it in (socket.gethostname(), str(kube.ROOT), str(plugin.TOOLS.parent), str(file.parent)) if len(it) > 4]
    found = [name for name in names if any(name.encode() in it for it in contents)]
    assert not found, f"{file.name} contains {found}, which belongs to this machine"


if __name__ == "__main__":
    main(Path(sys.argv[1]))
