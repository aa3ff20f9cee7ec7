"""Creates and removes what a run needs: kind, MinIO, the Kafka cluster, and two tenants with their topics and users."""

import base64
import contextlib
import json
import os
from pathlib import Path

import kube
import make_up
from example_cluster import ALL_ACLS
from settings import BACKUP_RETENTION, BROKER_CONFIG, TOPICS
from test_disaster_recovery import minio_store
from test_shared_cluster import Team, acl, namespace, tenant
from test_users import LISTENERS, login
from workloads import Login

NAME = "soak"
# The store and the teams survive the deletion of the cluster's namespace.
STORE_NAMESPACE = namespace("store")
TEAMS = {"red": "scram-sha-512", "blue": "tls"}
CONNECT = "pipes"
CONNECT_TEAM = "blue"
CONNECT_NAMESPACE = namespace(CONNECT_TEAM)
USERS = {"admin": "tls", "plain": "tls", "tiered": "scram-sha-512"}
NAMESPACES = [*map(namespace, TEAMS), kube.NAMESPACE, STORE_NAMESPACE]


@contextlib.contextmanager
def kind_cluster(private: Path):
    """As in the e2e tests, OTTLA_E2E_KEEP reuses an existing cluster and keeps it."""
    os.environ["KUBECONFIG"] = str(private / "kubeconfig")
    readers_environment = dict(os.environ)
    for line in kube.run(str(kube.ROOT / "kind/tools.sh"), seconds=3600).splitlines():
        name, _, value = line.removeprefix("export ").partition("=")
        os.environ[name] = value.replace("$PATH", os.environ["PATH"])

    remove_kind_cluster()
    try:
        make_up.create_cluster(readers_environment)
        kube.kubectl("annotate", "--overwrite", "storageclass", "directory", "storageclass.kubernetes.io/is-default-class=true")
        yield
    finally:
        remove_kind_cluster()


def remove_kind_cluster() -> None:
    if "OTTLA_E2E_KEEP" not in os.environ:
        kube.run("kind", "delete", "cluster", "--name", kube.CLUSTER)


@contextlib.contextmanager
def backup_retention_in_minutes():
    """The CRD's shortest retention is an hour, with which nothing would expire. The operator also understands minutes."""
    crd = ("crd", "kafkaclusters.ottla.dev")
    field = "schema.openAPIV3Schema.properties.spec.properties.backup.properties.retention.pattern"
    original = kube.kubectl("get", *crd, "-o", f"jsonpath={{.spec.versions[0].{field}}}")

    def set_pattern(pattern):
        change = {"op": "replace", "path": f"/spec/versions/0/{field.replace('.', '/')}", "value": pattern}
        kube.kubectl("patch", *crd, "--type=json", "-p", json.dumps([change]))

    set_pattern(f"{original}|^{BACKUP_RETENTION}$")
    try:
        yield
    finally:
        set_pattern(original)


def create_namespace(name: str) -> None:
    kube.kubectl("create", "namespace", name)
    kube.kubectl("label", "namespace", name, "pod-security.kubernetes.io/enforce=restricted")


def delete_namespaces(*names: str) -> None:
    for name in names:
        kube.kubectl("delete", "namespace", name, "--ignore-not-found", seconds=400)


def cluster_resource() -> dict:
    return kube.cluster(
        NAME,
        replicas=3,
        volume={"size": "5Gi"},
        resources={"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "512Mi"}},
        listeners=LISTENERS,
        authorization={"type": "simple", "superUsers": ["CN=admin"]},
        tieredStorage={"store": "minio"},
        backup={"store": "minio", "retention": BACKUP_RETENTION},
        reassignment={"balance": {"mode": "auto", "windowMinutes": 2}},
        config=BROKER_CONFIG,
    )


def create_cluster() -> None:
    create_namespace(STORE_NAMESPACE)
    kube.run(str(kube.ROOT / "kind/minio.sh"), kube.CLUSTER, STORE_NAMESPACE, seconds=900)
    store, keys = minio_store()
    store["spec"]["s3"]["endpoint"] = f"http://minio.{STORE_NAMESPACE}:9000"

    create_namespace(kube.NAMESPACE)
    kube.apply(store, keys, cluster_resource())
    kube.until_ready("kafkacluster", NAME, 300)
    kube.until_settled(NAME, 300)


def create_teams() -> dict[str, Team]:
    teams = {name: Team(name) for name in TEAMS}
    kube.apply(*(tenant(name, cluster=NAME, limits={"partitions": 30, "users": 5}) for name in teams))
    return teams


def create_topics(teams: dict[str, Team]) -> None:
    for topic, (partitions, config) in TOPICS.items():
        team, _, name = topic.rpartition(".")
        if team:
            apply_team_topic(teams[team], name, partitions, config)
        else:
            kube.apply(kube.topic(name, NAME, partitions=partitions, replicas=3, config=config))
            kube.until_ready("kafkatopic", name, 120)


def apply_team_topic(team: Team, name: str, partitions: int, config: dict) -> None:
    spec = {"topicName": f"{team.name}.{name}", "partitions": partitions, "replicas": 3, "config": config}
    # An operator that is killed while it creates the topic adopts it afterward, and would keep it.
    team.apply("KafkaTopic", name, "Ready", cluster=NAME, deletionPolicy="Delete", **spec)


def create_users(teams: dict[str, Team]) -> dict[str, Login]:
    logins = {name: create_team_user(team, "app", TEAMS[name]) for name, team in teams.items()}
    for name, mechanism in USERS.items():
        kube.apply(kube.user(name, NAME, authentication={"type": mechanism}, authorization={"type": "simple", "acls": ALL_ACLS}))
        kube.until_ready("kafkauser", name, 120)
        logins[name] = read_login(name, name, kube.NAMESPACE)
    return logins


def create_team_user(team: Team, name: str, mechanism: str) -> Login:
    topics = acl(f"{team.name}.", "Read", "Write", pattern="prefix")
    groups = {"resource": topics["resource"] | {"type": "group"}, "operations": ["Read"]}
    transactions = {"resource": topics["resource"] | {"type": "transactionalId"}, "operations": ["Write"]}
    team.user(name, "Ready", topics, groups, transactions, cluster=NAME, authentication={"type": mechanism})
    return read_login(f"{team.name}.{name}", name, team.namespace)


def read_login(user: str, secret: str, in_namespace: str) -> Login:
    (found,) = kube.items("secrets", fields=f"metadata.name={secret}", namespace=in_namespace)
    data = {key: base64.b64decode(value).decode(errors="replace") for key, value in found["data"].items()}
    servers, kcat_options = login(user, data)
    return Login({"bootstrap.servers": servers} | dict(it.split("=", 1) for it in kcat_options[1::2]), data["client.properties"])


def worker_pods() -> list[dict]:
    return kube.items("pods", f"ottla.dev/connect={CONNECT}", namespace=CONNECT_NAMESPACE)


def save_diagnostics(directory: Path) -> None:
    kinds = "kafkaclusters,kafkatenants,kafkatopics,kafkausers,kafkaconnects,kafkaconnectors,pods,pvc"
    commands = {
        "resources.yaml": ["get", kinds, "-A", "-o", "yaml"],
        "events.txt": ["get", "events", "-A", "--sort-by=.lastTimestamp"],
        "operator.log": ["-n", "ottla-system", "logs", "deployment/ottla"],
    }
    for pod in kube.uids(NAME):
        commands[f"{pod}.log"] = ["logs", pod, "-c", "broker"]
        commands[f"{pod}.previous.log"] = ["logs", pod, "-c", "broker", "--previous"]
    for pod in worker_pods():
        name = pod["metadata"]["name"]
        commands[f"{name}.log"] = ["-n", CONNECT_NAMESPACE, "logs", name]
        commands[f"{name}.previous.log"] = ["-n", CONNECT_NAMESPACE, "logs", name, "--previous"]

    directory.mkdir()
    for name, command in commands.items():
        with contextlib.suppress(kube.Refused):
            (directory / name).write_text(kube.kubectl(*command))
