"""Applies the manifests in examples/pipelines with locally built images, and runs the systems at their other ends."""

import contextlib
import json
import re
import shutil
import subprocess
import tempfile
from pathlib import Path

import kafka_images
import kube
import older_apache
import yaml
from stores import installed

POSTGRESQL = "postgresql=17"
POSTGRESQL_FILES = ("bin/postgres", "bin/initdb", "bin/psql", "lib/plpgsql.so", "lib/pgoutput.so", "lib/dict_snowball.so")
START_POSTGRESQL = """
initdb --pgdata=/tmp/data --username=postgres --encoding=UTF8 --no-locale --no-sync --auth-local=trust --auth-host=reject
echo 'host all all all scram-sha-256' >/tmp/hosts
echo 'local all all trust' >>/tmp/hosts
exec postgres -D /tmp/data -k /tmp -h '*' -c hba_file=/tmp/hosts -c wal_level=logical -c fsync=off
"""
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


def worker_image() -> str:
    files = {"/opt/kafka/bin/connect-distributed.sh": kube.ROOT / "tests/apache/connect-distributed.sh"}
    return kafka_images.apache("connect", "appuser", kafka_images.jars("connect"), files)


def plugin_image(profile: str) -> str:
    """An image with `cp`, and the jars of a profile in /plugin."""
    jars = kafka_images.jars(profile)

    def stage(context: Path) -> None:
        kube.run(kafka_images.STAGE, str(context / "base"), shutil.which("cp"))
        shutil.copytree(jars, context / "base/plugin")

    return kafka_images.load(profile, "FROM scratch\nCOPY base /\nENV PATH=/usr/bin\n", [sorted(jars.iterdir())], stage)


def postgresql_image() -> str:
    """conda-forge's programs look for their files at the path of their installation, so the image has that path."""
    create = ["micromamba", "create", "-qy", "--override-channels", "-c", "conda-forge", POSTGRESQL]
    home = installed("postgresql", POSTGRESQL, lambda target: [*create, "-p", str(target)])

    def stage(context: Path) -> None:
        root = context / "base"
        kube.run(kafka_images.STAGE, str(root), *map(shutil.which, ("bash", "sh", "locale")))
        (root / "bin").symlink_to("usr/bin")
        for file in POSTGRESQL_FILES:
            kube.run("install", "-D", str(home / file), f"{root}{home}/{file}")
        shutil.copytree(home / "share", f"{root}{home}/share", ignore=shutil.ignore_patterns("doc", "man", "terminfo"))
        kafka_images.stage_libraries(root, [home / file for file in POSTGRESQL_FILES])

    dockerfile = f"FROM scratch\nCOPY base /\nENV PATH=/usr/bin:{home}/bin PGHOST=/tmp PGUSER=postgres\nUSER 65532\n"
    return kafka_images.load("postgresql", dockerfile, [POSTGRESQL, POSTGRESQL_FILES], stage)


def example(name: str) -> dict[str, dict]:
    """The objects of an example by name, with the locally built image for the workers."""
    text = (kube.ROOT / f"examples/pipelines/{name}.yaml").read_text()
    objects = list(yaml.safe_load_all(text.replace("connect-file-4.4.0.jar", "connect-file-4.3.1.jar")))  # see images.xml
    for found in objects:
        if found["kind"] == "KafkaConnect":
            found["spec"]["image"] = worker_image()
    return {found["metadata"]["name"]: found for found in objects}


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

    def workers(self, connect: str) -> set[str]:
        """The UIDs of the pods."""
        return {pod["metadata"]["uid"] for pod in kube.items("pods", f"ottla.dev/connect={connect}", namespace=self.name)}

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
        spec = {"containers": [container | settings], "volumes": [{"name": "tmp"} | volume]}
        self.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}}, "spec": spec})
        self.kubectl("wait", f"pod/{name}", "--for=condition=Ready", "--timeout=5m")

    def serve(self, name: str, image: str, port: int, *command: str) -> None:
        """Runs a pod with a Service, and waits until its port is open."""
        service = {"selector": {"app": name}, "ports": [{"port": port}]}
        self.apply({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service})
        self.run_pod(
            name, image, list(command), {"emptyDir": {}}, readinessProbe={"tcpSocket": {"port": port}, "periodSeconds": 2}
        )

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
            print(self.kubectl("logs", "-l", "ottla.dev/connect", "--tail=60", "--prefix"))


class PostgreSql:
    def __init__(self, namespace: Namespace):
        self.namespace = namespace
        namespace.serve("postgres", postgresql_image(), 5432, "sh", "-ec", START_POSTGRESQL)

    def command(self, database: str, *statements: str) -> list[str]:
        options = [f"--command={statement}" for statement in statements]
        return self.namespace.command("exec", "postgres", "--", "psql", "-qAt", "--set=ON_ERROR_STOP=1", *options, database)

    def run(self, database: str, *statements: str) -> str:
        return kube.run(*self.command(database, *statements)).strip()

    @contextlib.contextmanager
    def repeating(self, database: str, statements: str):
        """Commits the statements five times a second during the block."""
        self.run(database, "create table repeating ()", "insert into repeating default values")
        loop = (
            f"do $$ begin while exists (select from repeating) loop {statements}; commit; perform pg_sleep(0.2); end loop; end $$"
        )
        with subprocess.Popen(self.command(database, loop)) as process:
            try:
                yield
            finally:
                self.run(database, "delete from repeating")
                status = process.wait(60)
        assert status == 0, "the load has ended early"
        self.run(database, "drop table repeating")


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
