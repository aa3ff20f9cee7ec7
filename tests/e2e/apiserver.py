"""The API server, asked without kubectl: a run of that takes a fifth of a CPU-second, and tests ask all the time while they wait."""

import base64
import functools
import json
import ssl
import tempfile

import httpx


class Api:
    """What is read of it, each kind by any of its names. `settings`: those of kubectl, as JSON."""

    def __init__(self, settings: dict):
        server, user = settings["clusters"][0]["cluster"], settings["users"][0]["user"]
        decoded = lambda text: base64.b64decode(text).decode()  # noqa: E731
        self.server = server["server"]
        self.context = ssl.create_default_context(cadata=decoded(server["certificate-authority-data"]))
        with tempfile.NamedTemporaryFile("w") as file:
            file.write(decoded(user["client-certificate-data"]) + decoded(user["client-key-data"]))
            file.flush()
            self.context.load_cert_chain(file.name)
        self.client = self.connect()

    def connect(self) -> httpx.Client:
        return httpx.Client(base_url=self.server, verify=self.context, timeout=60)

    def items(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> list[dict]:
        root, plural, namespaced = self.kinds[kind]
        path = f"{root}/namespaces/{namespace}/{plural}" if namespaced else f"{root}/{plural}"
        asked = {"labelSelector": labels, "fieldSelector": fields}
        answer = self.client.get(path, params={name: text for name, text in asked.items() if text}).raise_for_status()
        found = json.loads(answer.content)
        of_kind = {"apiVersion": found["apiVersion"], "kind": found["kind"].removesuffix("List")}  # a list says it once
        return [of_kind | item for item in found["items"]]

    @functools.cached_property
    def kinds(self) -> dict[str, tuple[str, str, bool]]:
        """By each name of a kind, also as NAME.GROUP: where it is served, its plural, and whether its objects are in namespaces."""
        found: dict[str, tuple[str, str, bool]] = {}
        groups = [group["preferredVersion"]["groupVersion"] for group in self.read("/apis")["groups"]]
        groups.sort(key=lambda it: not it.startswith("ottla.dev/"))  # Strimzi has kinds with the same names
        for root in ("/api/v1", *(f"/apis/{group}" for group in groups)):
            for kind in self.read(root)["resources"]:
                for name in (kind["name"], kind.get("singularName") or kind["kind"].lower(), *kind.get("shortNames", [])):
                    found.setdefault(name, (root, kind["name"], kind["namespaced"]))
                    found.setdefault(f"{name}.{root.split('/')[2]}", (root, kind["name"], kind["namespaced"]))
        return found

    def read(self, path: str) -> dict:
        return self.client.get(path).raise_for_status().json()
