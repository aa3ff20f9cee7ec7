"""A namespace that holds one fixture. Requests bypass kubectl, which costs too much CPU for a control loop."""

import base64
import contextlib
import json
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import httpx
import kube

IN_PODS = Path(__file__).parent / "in_pods"


def manifest(api_version: str, kind: str, metadata: dict, **fields) -> dict:
    return {"apiVersion": api_version, "kind": kind, "metadata": metadata, **fields}


def kind_of(found: dict) -> str:
    return f"{found['kind'].lower()}.{found['apiVersion'].split('/')[0]}"


def is_deleted(found: dict) -> bool:
    return "deletionTimestamp" in found["metadata"]


@contextlib.contextmanager
def repeating(turn: Callable[[], None], seconds: float):
    """Calls `turn` in a thread. A failed request is logged. Any other error stops the thread and is raised at the end."""
    stopped = threading.Event()

    def loop():
        while not stopped.wait(seconds):
            try:
                turn()
            except kube.Refused as error:
                print(error, flush=True)

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(loop)
        try:
            yield
        finally:
            stopped.set()
            running.result()


@dataclass
class Namespace:
    name: str

    def create(self) -> None:
        kube.kubectl("create", "namespace", self.name)
        kube.until("the default ServiceAccount", lambda: self.get("serviceaccount", "default"))
        self.apply(
            manifest("v1", "ConfigMap", {"name": "programs"}, data={it.name: it.read_text() for it in IN_PODS.glob("*.py")})
        )

    def remove(self) -> None:
        """Also removes finalizers whose controller is gone. An adoption's admission policy must not block the deletion."""
        kube.kubectl("delete", "namespace", self.name, "--wait=false")
        self.kubectl("delete", "pods", "--all", kube.AT_ONCE, "--wait=false")

        def is_gone():
            if (topics := "kafkatopics.kafka.strimzi.io") in kube.api().kinds:
                for it in self.items(topics):
                    self.patch(topics, it["metadata"]["name"], {"metadata": {"finalizers": None}})
            return kube.get("namespace", self.name) is None

        kube.until(f"namespace {self.name} deleted", is_gone, 300)

        def has_no_policy():
            found = kube.items("validatingadmissionpolicybindings") + kube.items("validatingadmissionpolicies")
            return not any(f".{self.name}." in it["metadata"]["name"] for it in found)

        kube.until("the admission policy is garbage collected", has_no_policy, 120)

    def kubectl(self, *arguments: str, seconds: float = 180) -> str:
        return kube.run(*kube.command(*arguments, namespace=self.name), seconds=seconds)

    def items(self, kind: str, labels: str = "") -> list[dict]:
        return kube.items(kind, labels, namespace=self.name)

    def get(self, kind: str, name: str) -> dict | None:
        return next(iter(kube.items(kind, fields=f"metadata.name={name}", namespace=self.name)), None)

    def secret(self, name: str) -> dict[str, bytes]:
        return {key: base64.b64decode(it) for key, it in (self.get("secret", name) or {}).get("data", {}).items()}

    def request(self, method: str, kind: str, path: str, body: dict | list, content_type: str = "json") -> dict:
        root, plural, _ = kube.api().kinds[kind]
        url, headers = f"{root}/namespaces/{self.name}/{plural}/{path}", {"Content-Type": f"application/{content_type}"}
        try:
            response = kube.api().client.request(method, url, content=json.dumps(body), headers=headers)
        except httpx.HTTPError as error:
            raise kube.Refused(f"{method} {url}: {error!r}") from error
        if response.is_error:
            raise kube.Refused(f"{method} {url}: {response.text}")
        return response.json()

    def apply(self, wanted: dict) -> dict:
        """A server-side apply that overwrites the changes of others."""
        path = f"{wanted['metadata']['name']}?fieldManager=fixture&force=true"
        return self.request("PATCH", kind_of(wanted), path, wanted, "apply-patch+yaml")

    def patch(self, kind: str, name: str, patch: dict) -> None:
        self.request("PATCH", kind, name, patch, "merge-patch+json")

    def delete(self, kind: str, name: str) -> None:
        self.request("DELETE", kind, name, {})

    def set_status(self, found: dict, status: dict) -> None:
        status = status | {"observedGeneration": found["metadata"]["generation"]}
        if found.get("status") != status:
            patch = [{"op": "add", "path": "/status", "value": status}]
            self.request("PATCH", kind_of(found), f"{found['metadata']['name']}/status", patch, "json-patch+json")


def python_pod(image: str, name: str, command: list[str], secrets: list[str]) -> dict:
    """Returns the spec of a pod that runs a program of in_pods/. Each Secret is mounted at /secrets/NAME."""
    volumes = {"/programs": {"name": "programs", "configMap": {"name": "programs"}}, "/tmp": {"name": "tmp", "emptyDir": {}}}
    volumes |= {f"/secrets/{it}": {"name": it, "secret": {"secretName": it}} for it in secrets}
    mounts = [{"name": it["name"], "mountPath": path} for path, it in volumes.items()]
    container = {
        "name": name,
        "image": image,
        "command": ["python3", *command],
        "workingDir": "/programs",
        "volumeMounts": mounts,
    }
    return {"containers": [container], "volumes": list(volumes.values()), "terminationGracePeriodSeconds": 1}
