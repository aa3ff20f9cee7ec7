"""A small Gateway API implementation for tests: the real TLSRoute CRD, and HAProxy as the data plane."""

import contextlib
import datetime
import json
import subprocess
import threading
from pathlib import Path

import kube

MODULE = "sigs.k8s.io/gateway-api@v1.5.1"
ROUTES = "tlsroutes.gateway.networking.k8s.io"
ADDRESS, PORT = "127.0.0.1", 8443
FRONTEND = f"""
defaults
  mode tcp
  timeout connect 5s
  timeout client 10m
  timeout server 10m
frontend kafka
  bind {ADDRESS}:{PORT}
  tcp-request inspect-delay 5s
  tcp-request content accept if {{ req.ssl_hello_type 1 }}
"""


def install_crd() -> None:
    module = json.loads(kube.run("go", "mod", "download", "-C", "/", "-json", MODULE, seconds=300))
    kube.kubectl("apply", "--server-side", "-f", f"{module['Dir']}/config/crd/standard/gateway.networking.k8s.io_tlsroutes.yaml")
    kube.kubectl("wait", f"crd/{ROUTES}", "--for=condition=Established")


def routes() -> list[dict]:
    return kube.api().read(f"/apis/gateway.networking.k8s.io/v1/namespaces/{kube.NAMESPACE}/tlsroutes")["items"]


class Gateway(contextlib.ExitStack):
    """Forwards and accepts all routes, except those in `delayed` and `rejected`. `as_pod` is from `java.inside`."""

    def __init__(self, home: Path, as_pod):
        super().__init__()
        self.file, self.as_pod = home / "haproxy.cfg", as_pod
        self.delayed: set[str] = set()
        self.rejected: set[str] = set()  # names of routes or hosts
        self.proxies: list[subprocess.Popen] = []
        self.stop = threading.Event()
        thread = threading.Thread(target=self.control)
        thread.start()
        self.callback(lambda: [it.kill() for it in self.proxies])
        self.callback(thread.join)
        self.callback(self.stop.set)

    def control(self) -> None:
        while not self.stop.wait(1):
            # Like any controller, it tries again if an object has changed or is gone.
            with contextlib.suppress(kube.Refused):
                seen = [it for it in routes() if it["metadata"]["name"] not in self.delayed]
                self.forward([it for it in seen if not self.rejects(it)])
                for route in seen:
                    self.report(route)

    def rejects(self, route: dict) -> bool:
        return not self.rejected.isdisjoint([route["metadata"]["name"], *route["spec"]["hostnames"]])

    def forward(self, accepted: list[dict]) -> None:
        addresses = {it["metadata"]["name"]: it["spec"]["clusterIP"] for it in kube.items("services")}
        rules, backends = [], {}  # a previous host name has a route of its own to the same backend
        for route in accepted:
            (backend,) = route["spec"]["rules"][0]["backendRefs"]
            if name := backend["name"] in addresses and backend["name"]:
                rules.append(f"  use_backend {name} if {{ req.ssl_sni -i {' '.join(route['spec']['hostnames'])} }}\n")
                backends[name] = f"backend {name}\n  server service {addresses[name]}:{backend['port']}\n"
        config = "".join([FRONTEND, *rules, *backends.values()])
        if not self.file.exists() or self.file.read_text() != config:
            self.file.write_text(config)
            # The previous process keeps its connections.
            takeover = ["-sf", str(self.proxies[-1].pid)] if self.proxies else []
            self.proxies.append(
                subprocess.Popen(self.as_pod(["haproxy", "-q", "-db", "-n", "500", "-f", str(self.file), *takeover]))
            )

    def report(self, route: dict) -> None:
        name, generation = route["metadata"]["name"], route["metadata"]["generation"]
        status, reason = ("False", "NoMatchingListenerHostname") if self.rejects(route) else ("True", "Accepted")
        accepted = {"type": "Accepted", "status": status, "reason": reason, "observedGeneration": generation}
        if any(accepted.items() <= it["conditions"][0].items() for it in route.get("status", {}).get("parents", [])):
            return
        resolved = {"type": "ResolvedRefs", "status": "True", "reason": "ResolvedRefs", "observedGeneration": generation}
        common = {"message": "", "lastTransitionTime": datetime.datetime.now(datetime.UTC).strftime("%FT%TZ")}
        parent = {"controllerName": "example.org/haproxy", "conditions": [accepted | common, resolved | common]}
        patch = {"status": {"parents": [parent | {"parentRef": it} for it in route["spec"]["parentRefs"]]}}
        kube.kubectl("patch", ROUTES, name, "--subresource=status", "--type=merge", "-p", json.dumps(patch))
