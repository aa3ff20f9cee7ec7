"""The examples as they are, in a namespace of their own, whose policies are not what one would wish for."""

import contextlib
import json

import kube
import yaml

FILES = ("kafka-cluster.yaml", "kafka-topic.yaml", "kafka-user.yaml", "clusters/one-node.yaml")


@contextlib.contextmanager
def namespace(name: str):
    """Restricted, as that of the other tests; it goes with all that is in it."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    kube.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}})
    kube.until("service account", lambda: kube.items("serviceaccounts", namespace=name))
    try:
        yield
    finally:
        kube.kubectl("delete", "namespace", name, "--wait=false")
        # All brokers at once: none would find the others in a state to be left.
        kube.kubectl("delete", "pods", "--all", "-n", name, "--grace-period=1", "--wait=false")
        kube.kubectl("wait", "--for=delete", f"namespace/{name}", "--timeout=120s", seconds=150)


def put(name: str, found: dict, *options: str) -> None:
    """An object beside them."""
    found = found | {"metadata": found["metadata"] | {"namespace": name}}
    kube.kubectl("apply", "-n", name, *options, "-f", "-", stdin=json.dumps(found))


def apply(name: str) -> None:
    for file in FILES:
        kube.kubectl("apply", "-n", name, "-f", str(kube.ROOT / "examples" / file))


def until_ready(name: str, seconds: float) -> float:
    """How long it took from now until all were, clusters, topics and users."""
    applied = [yaml.safe_load((kube.ROOT / "examples" / file).read_text()) for file in FILES]

    def lacking():
        found = [it for kind in ("kafkaclusters", "kafkatopics", "kafkausers") for it in kube.items(kind, namespace=name)]
        ready = [it["metadata"]["name"] for it in found if kube.condition(it).get("status") == "True"]
        return [it["metadata"]["name"] for it in applied if it["metadata"]["name"] not in ready]

    try:
        return kube.until("the examples Ready", lambda: not lacking(), seconds)[1]
    except AssertionError as late:
        pods = [(it["metadata"]["name"], it["status"]) for it in kube.items("pods", namespace=name)]
        events = [it["message"] for it in kube.items("events", namespace=name) if it["type"] == "Warning"]
        raise AssertionError(f"{late}: {lacking()}\n{json.dumps(pods)[:4000]}\n{events[-20:]}") from None


def pods(name: str) -> list[dict]:
    return kube.items("pods", "ottla.dev/cluster", namespace=name)
