"""A tenant's Kafka Connect pipeline, which copies numbered records from a file through a topic to another file.

Both files are on a PVC in the tenant's namespace, so they outlive the workers' pods and the cluster's namespace.
"""

import time
from pathlib import Path
from typing import Any

import convergence
import deployment
import kube
import pipelines
import processes
from deliveries import Deliveries
from deployment import CONNECT, CONNECT_NAMESPACE, CONNECT_TEAM, NAME
from recorder import Recorder
from results import BACKLOG
from settings import PLAIN
from test_shared_cluster import Team

WORKERS = 2
FEED_SECONDS = 1
RECORDS_PER_FEED = 10
TOPIC = f"{CONNECT_TEAM}.lines"
MOUNT_PATH = "/mnt/files"
VOLUME = {"persistentVolumeClaim": {"claimName": "files"}}
CONNECTORS: dict[str, dict[str, Any]] = {
    "source": {
        "class": "org.apache.kafka.connect.file.FileStreamSourceConnector",
        "writes": [TOPIC],
        "config": {"file": f"{MOUNT_PATH}/input", "topic": TOPIC},
    },
    "sink": {
        "class": "org.apache.kafka.connect.file.FileStreamSinkConnector",
        "config": {"file": f"{MOUNT_PATH}/output", "topics": TOPIC},
    },
}


class Pipeline:
    def __init__(self, recorder: Recorder, files: Path):
        self.recorder = recorder
        self.files = files
        self.deliveries = Deliveries()
        self.output_position = 0

    def feed(self, _number: int) -> None:
        """Reads the sink's new lines, and gives the source more."""
        with open(self.files / "output", "rb") as output:
            output.seek(self.output_position)
            self.deliveries.receive(output.read().decode(errors="replace"), time.time())
            self.output_position = output.tell()

        unexpected = self.deliveries.unexpected
        assert not unexpected, f"Connect's sink wrote lines that its source was not given, such as {unexpected[:5]}"
        self.recorder.results.sample(BACKLOG, "sink", self.recorder.now(), self.deliveries.backlog)

        with open(self.files / "input", "a") as source:
            source.write(self.deliveries.give(RECORDS_PER_FEED, time.time()))

    def check(self) -> None:
        """Also waits for a record that is not written yet, so that a stalled pipeline cannot pass."""
        until_ready()
        due = self.deliveries.given + 1

        def gaps() -> str | None:
            missing = self.deliveries.missing(due)
            return f"it lacks {len(missing)} of {due}, such as {missing[:5]}" if missing else None

        convergence.until_none("Connect's sink has every record", gaps)


def create(team: Team, recorder: Recorder) -> Pipeline:
    namespace = pipelines.Namespace(team.namespace, team.name)
    files = create_files(namespace)
    deployment.apply_team_topic(team, "lines", 3, PLAIN)

    connectors = [resource("KafkaConnector", name, {"connect": CONNECT} | spec) for name, spec in CONNECTORS.items()]
    namespace.apply(connect_resource(), *connectors)
    until_ready()
    return Pipeline(recorder, files)


def create_files(namespace: pipelines.Namespace) -> Path:
    """Returns the PVC's directory on this machine, by way of an idle pod that mounts it."""
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    namespace.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "files"}, "spec": spec})
    security = kube.RESTRICTED | {"runAsUser": 1000}
    namespace.run_pod("files", pipelines.worker_image(), ["sleep", "infinity"], VOLUME, securityContext=security)

    files = processes.find(namespace.get("pod", "files") or {}, "sleep") / "root/tmp"
    for name in ("input", "output"):
        (files / name).touch()
        (files / name).chmod(0o666)
    return files


def connect_resource() -> dict[str, Any]:
    """The example has the image and the properties for the file connectors."""
    spec = pipelines.example("files")["files"]["spec"] | {
        "cluster": NAME,
        "clusterNamespace": kube.NAMESPACE,
        "groupId": f"{CONNECT_TEAM}.{CONNECT}",
        "replicas": WORKERS,
        "resources": {"requests": {"cpu": "50m", "memory": "256Mi"}, "limits": {"memory": "768Mi"}},
        "pods": {
            "env": [{"name": "KAFKA_HEAP_OPTS", "value": "-Xmx192m"}],
            "volumes": [{"name": "files", "mountPath": MOUNT_PATH} | VOLUME],
        },
    }
    return resource("KafkaConnect", CONNECT, spec)


def resource(kind: str, name: str, spec: dict[str, Any]) -> dict[str, Any]:
    return kube.resource(kind, name, spec) | {"metadata": {"name": name}}


def until_ready() -> None:
    expected = convergence.SETTLED | {"Degraded": "False"}
    names = [("kafkaconnect", CONNECT), *(("kafkaconnector", name) for name in CONNECTORS)]
    namespace = pipelines.Namespace(CONNECT_NAMESPACE)

    def differing() -> list[tuple[str, str, dict[str, Any]]]:
        resources = {name: namespace.get(kind, name) for kind, name in names}
        conditions = [(name, kind, kube.condition(found, kind)) for name, found in resources.items() for kind in expected]
        return [(name, kind, condition) for name, kind, condition in conditions if condition.get("status") != expected[kind]]

    convergence.until_none("the KafkaConnect and its connectors are ready", differing)
