"""Applies the manifests in examples/pipelines with locally built images, and runs the systems at their other ends."""

import base64
import contextlib
import json
import re
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path

import kafka_images
import kube
import older_apache
import plugin
import unchanged_examples
import yaml
from applications import kcat

START_APACHE = """
echo "$0" >/tmp/server.properties
java -cp '/opt/kafka/libs/*' kafka.tools.StorageTool format -c /tmp/server.properties -t 4L6g3nShT-eMCtK--X86sw
exec java -cp '/opt/kafka/libs/*' kafka.Kafka /tmp/server.properties
"""
APACHE_PROPERTIES = """
process.roles=broker,controller
node.id=0
controller.quorum.voters=0@127.0.0.1:9093
controller.listener.names=CONTROLLER
listeners=PLAINTEXT://:9092,CONTROLLER://127.0.0.1:9093
advertised.listeners=PLAINTEXT://{address}
log.dirs=/tmp/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
"""
# The profile of tests/apache/images.xml that stands in for each image.
PROFILES = {"apache/kafka:4.4.0": "connect", "apache/kafka:4.3.2": "connect-for-iceberg"}
DEFAULTS = json.loads((kube.ROOT / "tests/connect-defaults.json").read_text())
DEFAULT_IMAGE = DEFAULTS["image"]


def worker_image(image: str = DEFAULT_IMAGE) -> str:
    """An image with the same version of Kafka Connect as `image`."""
    files = {"/opt/kafka/bin/connect-distributed.sh": kube.ROOT / "tests/apache/connect-distributed.sh"}
    return kafka_images.apache(PROFILES[image], "appuser", kafka_images.jars(PROFILES[image]), files)


def plugin_image(jar: Path) -> str:
    """An image with `cp`, and the jar in /plugin."""

    def stage(context: Path) -> None:
        kube.run(kafka_images.STAGE, str(context / "base"), shutil.which("cp"))
        kube.run("install", "-D", str(jar), f"{context}/base/plugin/{jar.name}")

    return kafka_images.load("plugin", "FROM scratch\nCOPY base /\nENV PATH=/usr/bin\n", [jar], stage)


def manifests(name: str) -> dict[str, dict]:
    """The objects of an example by name."""
    objects = yaml.safe_load_all((kube.ROOT / f"examples/pipelines/{name}.yaml").read_text())
    return {found["metadata"]["name"]: found for found in objects}


def example(name: str) -> dict[str, dict]:
    """The objects of an example by name, with the locally built image for the workers."""
    objects = manifests(name)
    for found in objects.values():
        if found["kind"] == "KafkaConnect":
            found["spec"]["image"] = worker_image(found["spec"].get("image", DEFAULT_IMAGE))
    return objects


def resource(kind: str, name: str, **spec) -> dict:
    return kube.resource(kind, name, spec) | {"metadata": {"name": name}}


def secret(name: str, data: dict[str, str]) -> dict:
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}


@contextlib.contextmanager
def secured_cluster(name: str):
    """Yields a new namespace with the cluster of the examples."""
    with unchanged_examples.namespace(name):
        namespace = Namespace(name)
        namespace.kubectl("apply", "-f", str(kube.ROOT / "examples/kafka-cluster.yaml"))
        namespace.until("kafkacluster", "demo")
        yield namespace
        namespace.print_state()


class Namespace:
    """A namespace with workers. With `user`, kubectl acts as that user."""

    def __init__(self, name: str, user: str = ""):
        self.name = name
        self.options = [f"--as={user}"] if user else []

    def command(self, *arguments: str) -> list[str]:
        return kube.command(*self.options, *arguments, namespace=self.name)

    def kubectl(self, *arguments: str, stdin: str = "") -> str:
        return kube.run(*self.command(*arguments), stdin=stdin, seconds=660)

    def apply(self, *objects: dict) -> None:
        self.kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": list(objects)}))

    def patch(self, kind: str, name: str, **fields) -> None:
        self.kubectl("patch", kind, name, "--type=merge", "-p", json.dumps(fields))

    def get(self, kind: str, name: str) -> dict | None:
        return next(iter(kube.items(kind, fields=f"metadata.name={name}", namespace=self.name)), None)

    def until(self, kind: str, name: str, reason: str = "Ready") -> dict:
        """Waits until the condition Ready has this reason, and returns the resource."""

        def reported():
            found = self.get(kind, name)
            if kube.condition(found).get("reason") != reason:
                raise kube.Refused(json.dumps((found or {}).get("status")))
            return found

        return kube.until(f"{kind} {name} has the reason {reason}", reported, 420)[0]

    def secret_data(self, name: str) -> dict[str, bytes]:
        return {key: base64.b64decode(value) for key, value in self.get("secret", name)["data"].items()}

    def client_settings(self, secret: str, user: str) -> dict[str, str]:
        """librdkafka's properties for a user with a password."""
        data = self.secret_data(secret)
        keys = {"bootstrap.servers": "bootstrap.servers", "ssl.ca.pem": "cluster-ca.crt", "sasl.password": "password"}
        login = {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": user}
        return login | {name: data[key].decode() for name, key in keys.items()}

    def connector_command(self, *arguments: str) -> str:
        return plugin.ottla("demo", "connector", *arguments, namespace=self.name)

    def until_printed(self, numbers: list[int]) -> None:
        """Waits until the sink of the file example has printed exactly these lines."""

        def printed():
            return [int(it) for it in re.findall(r"^line (\d+)$", self.kubectl("logs", "files-connect-0"), re.MULTILINE)]

        until_equal("the sink prints its lines", printed, numbers)

    @contextlib.contextmanager
    def forwarding(self, target: str, port: int):
        """Yields an address on this machine that leads to the port."""
        with subprocess.Popen(self.command("port-forward", target, f":{port}"), stdout=subprocess.PIPE, text=True) as forward:
            try:
                address = re.search(r"127\.0\.0\.1:\d+", forward.stdout.readline())
                if not address:
                    raise kube.Refused(f"failed to forward a port to {target}")
                yield address[0]
            finally:
                forward.terminate()

    def workers(self, connect: str) -> set[str]:
        """The UIDs of the pods."""
        labels = f"app.kubernetes.io/name=ottla-connect,ottla.dev/connect={connect}"
        return {pod["metadata"]["uid"] for pod in kube.items("pods", labels, namespace=self.name)}

    @contextlib.contextmanager
    def rolling_restart(self, connect: str):
        """Waits for the restart that the block causes."""
        before = self.workers(connect)
        yield
        kube.until("all workers have restarted", lambda: not before & self.workers(connect), 600)
        self.until("kafkaconnect", connect)

    def run_pod(self, name: str, image: str, command: list[str], volume: dict, **settings) -> None:
        """Runs a pod with the volume at /tmp, and waits until it is ready."""
        mounts = [{"name": "tmp", "mountPath": "/tmp"}]
        container = {"name": name, "image": image, "command": command, "securityContext": kube.RESTRICTED, "volumeMounts": mounts}
        spec = {"containers": [container | settings], "volumes": [{"name": "tmp"} | volume], "enableServiceLinks": False}
        self.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec})
        self.kubectl("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=5m")

    def serve(self, name: str, image: str, port: int, *command: str, volume: dict | None = None) -> None:
        """Runs a pod with a Service, and waits until its port is open. `volume` replaces the empty /tmp."""
        service = {"selector": {"app": name}, "ports": [{"port": port}]}
        self.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service})
        probe = {"tcpSocket": {"port": port}, "periodSeconds": 2}
        self.run_pod(name, image, list(command), volume or {"emptyDir": {}}, readinessProbe=probe)

    def serve_apache(self, name: str) -> str:
        """Runs one node of Apache Kafka, and returns its address."""
        address = f"{name}.{self.name}.svc:9092"
        image = kafka_images.apache("apache", "1001", older_apache.jars("4.0.2"), {"/LICENSE": kube.ROOT / "LICENSE"})
        self.serve(name, image, 9092, "sh", "-ec", START_APACHE, APACHE_PROPERTIES.format(address=address))
        return address

    def print_state(self) -> None:
        """pytest shows this after a failure."""
        with contextlib.suppress(kube.Refused):
            print(self.kubectl("get", "pods,kafkaconnects,kafkaconnectors,kafkausers,kafkatopics"))
            print(self.kubectl("logs", "-l", "ottla.dev/connect", "--tail=60", "--prefix", "--all-containers", "--ignore-errors"))


class Application:
    """kcat with a user that may read and write all topics."""

    def __init__(self, namespace: Namespace):
        acls = [{"resource": {"type": "topic", "name": "*"}, "operations": ["Read", "Write"]}]
        authorization = {"type": "simple", "acls": acls}
        user = {"cluster": "demo", "authentication": {"type": "scram-sha-512"}, "authorization": authorization}
        namespace.apply(resource("KafkaUser", "application", **user))
        namespace.until("kafkauser", "application")
        self.settings = namespace.client_settings("application", "application")

    def produce(self, topic: str, values: list[str]) -> None:
        # A broker can learn of the user or the topic a moment after the operator.
        kube.until(f"{topic} is visible", lambda: "partition 0" in kcat(self.settings, "-L", "-t", topic))
        kcat(self.settings, "-P", "-t", topic, "-X", "enable.idempotence=true", stdin="".join(f"{it}\n" for it in values))

    def values(self, topic: str) -> list[str]:
        """Without tombstones."""
        return [line for line in kcat(self.settings, "-C", "-t", topic, "-e", "-q").splitlines() if line]


def until_equal(what: str, read: Callable[[], list], expected: list, seconds: float = 180) -> None:
    def is_equal():
        if (found := read()) != expected:
            raise kube.Refused(f"found {len(found)} items and expected {len(expected)}: {str(found)[:1000]}")
        return True

    kube.until(what, is_equal, seconds)


class SinkFile:
    """A file with Debezium's changes, on a volume that all workers and a reading pod share on one Kubernetes node."""

    PATH = "/mnt/sink/changes"
    CLAIM = "sink"

    def __init__(self, namespace: Namespace):
        self.namespace = namespace
        self.source = {"persistentVolumeClaim": {"claimName": self.CLAIM}}
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "100Mi"}}}
        namespace.apply({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": self.CLAIM}, "spec": spec})
        security = kube.RESTRICTED | {"runAsUser": 1000}
        namespace.run_pod("reader", worker_image(), ["sleep", "infinity"], self.source, securityContext=security)

    def volume(self) -> dict:
        return {"name": "sink", "mountPath": "/mnt/sink"} | self.source

    def changes(self) -> set[tuple[str, int]]:
        """The operation and the row's ID of each change. A killed worker can leave an incomplete line."""
        text = self.namespace.kubectl("exec", "reader", "--", "cat", "/tmp/changes")
        changes = [re.search(r'"id":(\d+),.*"op":"(\w)"', change) for change in text.split('{"before":')]
        return {(change[2], int(change[1])) for change in changes if change}

    @contextlib.contextmanager
    def measuring_gaps(self):
        """Yields a list. After the block, it has the seconds for which each size of the file lasted."""
        script = "while [ ! -e /tmp/stop ]; do echo $(stat -c %s /tmp/changes) $(date +%s.%N); sleep 0.25; done"
        gaps = []
        with tempfile.TemporaryFile("w+") as samples:
            with subprocess.Popen(self.namespace.command("exec", "reader", "--", "sh", "-c", script), stdout=samples):
                try:
                    yield gaps
                finally:
                    self.namespace.kubectl("exec", "reader", "--", "touch", "/tmp/stop")

            samples.seek(0)
            times = {}
            for size, time in map(str.split, samples):
                times.setdefault(size, []).append(float(time))
            gaps += [it[-1] - it[0] for it in times.values()]
