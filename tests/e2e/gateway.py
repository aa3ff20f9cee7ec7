"""The Gateway API's CRDs, and Traefik as its controller and data plane, in the network of kind's control plane."""

import contextlib
import functools
import json
import os
import subprocess
import sys
from pathlib import Path

import kube
from stores import installed

MODULE = "sigs.k8s.io/gateway-api@v1.7.1"
TRAEFIK = "traefik=3.7.1"
API = "gateway.networking.k8s.io/v1"
ADDRESS, PORT = "127.0.0.1", 8443
PARENT = {"name": "edge", "namespace": "default"}
PRINT_CERTIFICATE = f"""
import contextlib, socket, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
connection = socket.create_connection(("{ADDRESS}", {PORT}), timeout=20)
with contextlib.suppress(ssl.SSLEOFError, ConnectionResetError):
    print(context.wrap_socket(connection, server_hostname=sys.argv[1]).getpeercert(binary_form=True))
"""


@functools.cache
def crd_options() -> list[str]:
    """Traefik watches every kind of the standard channel, and serves nothing while one is missing."""
    module = json.loads(kube.run("go", "mod", "download", "-C", "/", "-json", MODULE, seconds=300))
    files = sorted(Path(module["Dir"], "config/crd/standard").glob("*.yaml"))
    return [f"--filename={it}" for it in files if "kind: CustomResourceDefinition" in it.read_text().splitlines()]


def install_crds() -> None:
    kube.kubectl("apply", "--server-side", *crd_options())
    kube.kubectl("wait", "--for=condition=Established", "--timeout=90s", *crd_options())


def remove_crds() -> None:
    kube.kubectl("delete", "--ignore-not-found", *crd_options())


def routes() -> list[dict]:
    return kube.api().read(f"/apis/{API}/namespaces/{kube.NAMESPACE}/tlsroutes")["items"]


def serve(hosts: set[str]) -> None:
    """Applies the Gateway with one listener for each host name, so that it rejects the routes of all others."""
    passthrough = {
        "port": PORT,
        "protocol": "TLS",
        "tls": {"mode": "Passthrough"},
        "allowedRoutes": {"namespaces": {"from": "All"}},
    }
    listeners = [passthrough | {"name": host, "hostname": host} for host in sorted(hosts)]

    for kind, name, spec in [
        ("GatewayClass", "traefik", {"controllerName": "traefik.io/gateway-controller"}),
        ("Gateway", PARENT["name"], {"gatewayClassName": "traefik", "listeners": listeners}),
    ]:
        manifest = {"apiVersion": API, "kind": kind, "metadata": {"name": name}, "spec": spec}
        kube.run(*kube.command("apply", "-f", "-", namespace=PARENT["namespace"]), stdin=json.dumps(manifest))


def forwards(host: str, as_pod) -> bool:
    """Whether a new connection reaches a broker. Without a route, Traefik closes it or presents its own certificate."""
    certificate = kube.run(*as_pod([sys.executable, "-c", PRINT_CERTIFICATE, host])).strip()
    return bool(certificate) and "TRAEFIK DEFAULT CERT" not in certificate


def write_kubeconfig(file: Path) -> None:
    settings = json.loads(kube.kubectl("config", "view", "--raw", "--minify", "--flatten", "-o", "json"))
    settings["clusters"][0]["cluster"]["server"] = "https://127.0.0.1:6443"  # as the control plane sees it
    file.touch(mode=0o600)
    file.write_text(json.dumps(settings))


@contextlib.contextmanager
def traefik(home: Path, as_pod):
    """Runs Traefik, which logs to the test's output. `as_pod` is from `java.inside`."""
    create = ["micromamba", "create", "-qy", "--override-channels", "-c", "conda-forge", TRAEFIK]
    program = installed("traefik", TRAEFIK, lambda target: [*create, "-p", str(target)]) / "bin/traefik"

    # A file, because Traefik ignores its flags if it finds one in a default location.
    config = {
        "global": {"checkNewVersion": False, "sendAnonymousUsage": False},
        "entryPoints": {"kafka": {"address": f"{ADDRESS}:{PORT}"}},
        "providers": {"kubernetesGateway": {"namespaces": [PARENT["namespace"], kube.NAMESPACE]}},
        "log": {"level": "WARN", "noColor": True},
    }
    (home / "traefik.yaml").write_text(json.dumps(config))
    write_kubeconfig(home / "kubeconfig")

    # With an inherited KUBERNETES_SERVICE_HOST, it would connect to the cluster that runs the tests.
    environment = {"PATH": os.environ["PATH"], "KUBECONFIG": str(home / "kubeconfig")}
    with subprocess.Popen(as_pod([str(program), f"--configfile={home}/traefik.yaml"]), env=environment) as process:
        try:
            yield
        finally:
            process.kill()
