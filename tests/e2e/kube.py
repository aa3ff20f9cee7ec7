"""What is in the Kubernetes cluster, kubectl to change it, and waiting for what becomes of that."""

import contextlib
import functools
import json
import os
import subprocess
from pathlib import Path

import httpx
import wait
from apiserver import Api
from version import IMAGE_TAG

ROOT = Path(__file__).parent.parent.parent
VERSION = IMAGE_TAG
BASE = os.environ.get("OTTLA_E2E_NAMESPACE", "e2e")
NAMESPACE = "-".join([BASE, *filter(None, [os.environ.get("PYTEST_XDIST_WORKER")])])  # one for each process of pytest-xdist
CLUSTER = os.environ.get("OTTLA_E2E_CLUSTER", "ottla-e2e")
KEPT = {"demo"}  # clusters that several tests share
NODE_PORT, BROKER_PORT = 32192, 32193  # mapped to this machine by `make up`
UNSECURED = {"tls": False, "authentication": {"type": "none"}}  # an open external listener must state this
AT_ONCE = "--grace-period=1"
# What a container may do in the namespace of the tests.
RESTRICTED = {
    "allowPrivilegeEscalation": False,
    "capabilities": {"drop": ["ALL"]},
    "readOnlyRootFilesystem": True,
    "runAsNonRoot": True,
    "seccompProfile": {"type": "RuntimeDefault"},
}


def run(*command: str, stdin: str = "", seconds: float = 120, **environment: str) -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds, env=os.environ | environment)
    if done.returncode != 0:
        raise Refused(f"{' '.join(command)[:300]} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


# kcat waits 5 s for metadata, which one lost DNS query uses up. A later `-m` overrides this.
PATIENT = ("-m", "20")


class Refused(AssertionError):
    """A command failed; its words."""


def command(*arguments: str, namespace: str = NAMESPACE) -> list[str]:
    """kubectl, for what runs beside a test."""
    return ["kubectl", "--context", f"kind-{CLUSTER}", "-n", namespace, *arguments]


def kubectl(*arguments: str, stdin: str = "", seconds: float = 120) -> str:
    return run(*command(*arguments), stdin=stdin, seconds=seconds, GOGC="off")  # it ends before its garbage matters


def apply(*objects: dict) -> None:
    """As `kubectl apply`; `Refused` if admission says no."""
    kubectl("apply", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "List", "items": list(objects)}))


@functools.cache
def api() -> Api:
    """For all that is only read."""
    return Api(json.loads(kubectl("config", "view", "--raw", "--minify", "--flatten", "-o", "json")))


def get(kind: str, name: str) -> dict | None:
    return next(iter(items(kind, fields=f"metadata.name={name}")), None)


def items(kind: str, labels: str = "", fields: str = "", namespace: str = "") -> list[dict]:
    """Of a kind by any of its names, in the namespace of the tests unless told otherwise."""
    try:
        return api().items(kind, namespace or NAMESPACE, labels, fields)
    except httpx.HTTPError as error:
        raise Refused(f"{kind}: {error!r}") from error


def patch(cluster: str, **spec) -> None:
    """Merges fields into a cluster's spec; null takes one out."""
    kubectl("patch", "kafkacluster", cluster, "--type=merge", "-p", json.dumps({"spec": spec}))


def is_ready(found: dict | None) -> bool:
    """A pod or a machine serves, and is not on its way out."""
    if found is None or "deletionTimestamp" in found["metadata"]:
        return False
    return any(it["type"] == "Ready" and it["status"] == "True" for it in found["status"].get("conditions", []))


def uids(cluster: str) -> dict[str, str]:
    """Of each pod of a cluster, by its name."""
    return {pod["metadata"]["name"]: pod["metadata"]["uid"] for pod in items("pods", f"ottla.dev/cluster={cluster}")}


def images(cluster: str) -> set[str]:
    """The broker images of a cluster's pods."""
    return {pod["spec"]["containers"][0]["image"] for pod in items("pods", f"ottla.dev/cluster={cluster}")}


def reasons() -> set[str]:
    """Of all that the operator has told lately, in the namespace of the tests."""
    return {event["reason"] for event in items("events") if event.get("reportingComponent") == "ottla-operator"}


JUDGED: set[str] = set()  # names of events that `warnings` has returned


def warnings() -> list[tuple[str, str, str]]:
    """Reason, message and object's UID of what the operator has warned of since this was last asked for, in the namespace of the tests."""
    ours = [it for it in items("events") if it.get("reportingComponent") == "ottla-operator" and it["type"] == "Warning"]
    news = [it for it in ours if it["metadata"]["name"] not in JUDGED]
    JUDGED.update(it["metadata"]["name"] for it in news)
    return [(it["reason"], it.get("message", ""), it["involvedObject"]["uid"]) for it in news]


def events(name: str, reason: str) -> list[str]:
    """What has been told of a cluster under this reason."""
    uid = get("kafkacluster", name)["metadata"]["uid"]
    found = items("events", fields=f"involvedObject.uid={uid},reason={reason}")
    return [event["message"] for event in found]


def condition(resource: dict | None, kind: str = "Ready") -> dict:
    """A condition that speaks of the current generation; empty if there is none."""
    if resource is None:
        return {}
    status = resource.get("status", {})
    if status.get("observedGeneration") != resource["metadata"]["generation"]:
        return {}
    return next((found for found in status.get("conditions", []) if found["type"] == kind), {})


def until(what: str, probe, seconds: float = 60):
    """Returns the first true result of `probe`, and how long it took. A command that fails is retried."""
    # Five kubectl calls per second take half a CPU, which the cluster needs.
    return wait.poll(what, probe, seconds, interval=lambda elapsed: min(0.2 + elapsed / 20, 1), retry_on=Refused)


def until_ready(kind: str, name: str, seconds: float = 60) -> float:
    """How long it took from now."""
    try:
        return until(f"{kind} {name} Ready", lambda: condition(get(kind, name)).get("status") == "True", seconds)[1]
    except AssertionError as late:
        raise AssertionError(f"{late}: {json.dumps((get(kind, name) or {}).get('status'))}") from None


def until_settled(cluster: str, seconds: float = 60) -> None:
    """Ready with nothing under way: while one of its nodes restarts a cluster is Ready, too."""
    conditions = {"Ready": "True", "Progressing": "False"}

    def settled():
        found = get("kafkacluster", cluster)
        return all(condition(found, kind).get("status") == status for kind, status in conditions.items())

    until(f"kafkacluster {cluster} settled", settled, seconds)


def until_restarted(cluster: str, before: dict[str, str], seconds: float) -> float:
    """How long it took until none of the pods was there any more that `uids` has told of."""
    return until("all have restarted", lambda: not before.items() & uids(cluster).items(), seconds)[1]


def until_served(cluster: str) -> None:
    """Ready, and the service leads to it: nodes learn of a pod's readiness a moment later, and kcat, unlike other clients,
    does not try again."""

    until_ready("kafkacluster", cluster, 180)
    until(f"{cluster} reached through its service", lambda: inside(bootstrap(cluster), "-L"))


def until_gone(kind: str, name: str, seconds: float = 60) -> None:
    until(f"{kind} {name} gone", lambda: get(kind, name) is None, seconds)


def delete(kind: str, name: str) -> None:
    kubectl("delete", kind, name, "--wait=true", "--timeout=90s")


FORCE = ("--server-side=true", "--force-conflicts")  # the manual's flags for `helm upgrade`


def helm(*arguments: str) -> str:
    context = ("--kube-context", f"kind-{CLUSTER}", "--namespace", "ottla-system")
    return run("helm", *arguments, *context, seconds=240)


CLEARED: set[str] = set()  # UIDs of the resources that `clear` has found


def clear(*kept: str) -> None:
    """Nothing of what was applied stays but the clusters `kept`, and no volume or CA of others."""
    if items("pods", "ottla-test=load"):
        kubectl("delete", "pods", "-l", "ottla-test=load", "--wait=true", AT_ONCE)
    CLEARED.update(it["metadata"]["uid"] for kind in ("kafkaclusters", "kafkatopics", "kafkausers") for it in items(kind))
    names, users = ([item["metadata"]["name"] for item in items(kind)] for kind in ("kafkatopics", "kafkausers"))
    clusters = [item["metadata"]["name"] for item in items("kafkaclusters") if item["metadata"]["name"] not in kept]
    for kind, found in (("kafkatopics", names), ("kafkaclusters", clusters), ("kafkausers", users)):
        if found:
            kubectl("delete", f"{kind}.ottla.dev", *found, "--ignore-not-found", "--wait=true", "--timeout=90s")
    others = ",".join(["ottla.dev/cluster", *(f"ottla.dev/cluster!={name}" for name in kept)])
    until("pods of cleared clusters gone", lambda: killed(others), 150)
    if items("pvc", others):
        kubectl("delete", "pvc", "-l", others, "--wait=true", "--timeout=90s")
    if items("secrets", others):
        kubectl("delete", "secrets", "-l", others, "--ignore-not-found")


def killed(labels: str) -> bool:
    """Whether no such pod is left. Those that are have a second to end: no node of a cleared cluster has to hand anything over."""
    left = items("pods", labels)
    if any(pod["metadata"].get("deletionGracePeriodSeconds", 2) > 1 for pod in left):
        kubectl("delete", "pods", "-l", labels, "--wait=false", AT_ONCE)
    return not left


@contextlib.contextmanager
def shared(name: str):
    """A cluster of this name outlives the single test, and goes at the end; after a failure with what the next test clears, for it is looked at."""
    KEPT.add(name)
    try:
        yield
    except BaseException:
        KEPT.discard(name)
        raise
    KEPT.discard(name)
    clear(*KEPT)


def topic(name: str, cluster: str, **spec) -> dict:
    return resource("KafkaTopic", name, {"cluster": cluster} | spec)


def user(name: str, cluster: str, **spec) -> dict:
    return resource("KafkaUser", name, {"cluster": cluster} | spec)


def cluster(name: str, **spec) -> dict:
    """A KafkaCluster of one node, with one internal listener unless told otherwise."""
    policy, volume, replicas = spec.pop("deletionPolicy", "Delete"), spec.pop("volume", {}), spec.pop("replicas", 1)
    main = pool("main", ["broker", "controller"], replicas, policy, volume)
    internal = {"name": "internal", "port": 9092, "type": "internal"}
    return resource("KafkaCluster", name, {"nodePools": [main], "listeners": [internal]} | spec)


def pool(name: str, roles: list[str], replicas: int, policy: str = "Delete", volume: dict | None = None) -> dict:
    """A node pool with one volume a node."""
    volumes = [{"id": 0, "size": "1Gi"} | (volume or {})]
    return {"name": name, "roles": roles, "replicas": replicas, "storage": {"deletionPolicy": policy, "volumes": volumes}}


def resource(kind: str, name: str, spec: dict) -> dict:
    metadata = {"name": name, "namespace": NAMESPACE}
    return {"apiVersion": "ottla.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec}


def bootstrap(name: str, listener: str = "internal") -> str:
    (found,) = [entry for entry in get("kafkacluster", name)["status"]["listeners"] if entry["name"] == listener]
    return found["bootstrapServers"]


def inside(servers: str, *arguments: str, stdin: str = "") -> str:
    """kcat in a pod. What a consumer did is told where it fails."""
    debug = ("-d", "broker,protocol,topic") if "-C" in arguments else ()
    return kubectl("exec", "-i", "client", "--", "/usr/bin/kcat", "-b", servers, *PATIENT, *debug, *arguments, stdin=stdin)


def outside(servers: str, *arguments: str, stdin: str = "") -> str:
    """kcat on this machine."""
    return run("kcat", "-b", servers, *PATIENT, *arguments, stdin=stdin)


def operator() -> str:
    """Name of the operator's pod."""
    pods = items("pods", "app.kubernetes.io/name=ottla-operator", namespace="ottla-system")
    (name,) = [pod["metadata"]["name"] for pod in pods if pod["status"]["phase"] == "Running"]
    return name


def kill(pod: str, namespace: str = "", signal: str = "KILL") -> None:
    """Sends the signal to what runs in it. After KILL, Kubernetes starts it again."""
    (found,) = items("pods", fields=f"metadata.name={pod}", namespace=namespace)
    script = 'for p in $(grep -l "pod$0" /proc/[0-9]*/cgroup 2>/dev/null | cut -d/ -f3); do [ "$(cat /proc/$p/comm)" = pause ] || kill -s $1 $p; done'
    run("docker", "exec", found["spec"]["nodeName"], "bash", "-c", script, found["metadata"]["uid"].replace("-", "."), signal)


def machines() -> list[str]:
    """Those of the Kubernetes cluster."""
    return run("kind", "get", "nodes", "--name", CLUSTER).split()


def process_rss_mib(command: str) -> float:
    """Resident memory of a process, the largest of that name on any machine."""
    script = f'for p in /proc/[0-9]*; do [ "$(cat $p/comm 2>/dev/null)" = {command[:15]} ] && grep VmRSS $p/status; done; true'
    lines = [line for machine in machines() for line in run("docker", "exec", machine, "bash", "-c", script).splitlines()]
    assert lines, f"no process {command}"
    return max(int(line.split()[1]) for line in lines) / 1024
