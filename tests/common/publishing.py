"""A rehearsal of `make publish`: a registry on loopback, a throwaway key and no transparency log."""

import contextlib
import json
import os
import select
import socket
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import nodes
from containers import ROOT, run, until
from stores import installed

VERSION = "0.0.0-rehearsal"
NAMES = ("broker", "dev", "operator", "tools")
COSIGN = "cosign=2.6.0"
# Installing the package would start a server on all interfaces.
UNPACK_REGISTRY = 'mkdir -p "$0" && cd "$0" && apt-get download -qq docker-registry && dpkg-deb --extract ./*.deb .'


@dataclass
class Rehearsal:
    home: Path
    host: str
    environment: dict[str, str]

    @property
    def chart(self) -> tuple[str, ...]:
        """Helm's arguments for the published chart."""
        return f"oci://{self.host}/team/charts/ottla", "--version", VERSION, "--plain-http"

    @property
    def files(self) -> Path:
        return self.home / f"ottla-{VERSION}"

    def image(self, name: str) -> str:
        return f"{self.host}/team/ottla-{name}:{VERSION}"

    def attempt(self, *command) -> subprocess.CompletedProcess:
        options = {"cwd": self.home, "env": self.environment, "timeout": 600}
        return subprocess.run(command, input="", capture_output=True, text=True, **options)

    def publish(self, key: str = "cosign.key") -> subprocess.CompletedProcess:
        release = f"TARGET={self.home}", f"VERSION={VERSION}", f"COSIGN_KEY={self.home / key}"
        destination = f"REGISTRY={self.host}/team", "PLAIN_HTTP=1", "TRANSPARENCY_LOG=0"
        return self.attempt("make", "--silent", "--no-print-directory", "-C", ROOT, "publish", *release, *destination)

    def remove_local_images(self) -> None:
        self.attempt("docker", "rmi", *map(self.image, NAMES), *(f"ottla-{name}:{VERSION}" for name in NAMES))


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


@contextlib.contextmanager
def registry(home: Path):
    package = installed("registry", "docker-registry", lambda target: ["bash", "-c", UNPACK_REGISTRY, str(target)])
    port = nodes.free_port()
    host = f"127.0.0.1:{port}"
    config = {"version": "0.1", "http": {"addr": host}, "storage": {"filesystem": {"rootdirectory": str(home / "registry")}}}
    (home / "registry.json").write_text(json.dumps(config))

    command = [package / "usr/bin/docker-registry", "serve", home / "registry.json"]
    with (home / "registry.log").open("w") as log, subprocess.Popen(command, env={}, stdout=log, stderr=log) as process:
        try:
            until("the registry listens", lambda: is_listening(port))
            yield host
        finally:
            process.kill()


@contextlib.contextmanager
def loopback_only():
    """Variables that send each request for another host to a proxy that forwards nothing. Fails if it got one."""
    with socket.create_server(("127.0.0.1", 0)) as proxy:
        url = f"http://127.0.0.1:{proxy.getsockname()[1]}"
        yield {"HTTP_PROXY": url, "HTTPS_PROXY": url, "NO_PROXY": "127.0.0.1"}
        assert not select.select([proxy], [], [], 0)[0], f"a request was not for the registry: {proxy.accept()[0].recv(200)}"


def cosign_environment(home: Path) -> dict[str, str]:
    create = ["micromamba", "create", "-qy", "--override-channels", "-c", "conda-forge", COSIGN]
    cosign = installed("cosign", COSIGN, lambda target: [*create, "-p", str(target)])
    return {
        "PATH": f"{cosign}/bin:{os.environ['PATH']}",
        "HOME": str(home),  # without the user's registry credentials
        "COSIGN_PASSWORD": "rehearsal",
        # Unless it has a key for the log, `cosign verify` downloads Sigstore's keys, even if it ignores the log.
        "SIGSTORE_REKOR_PUBLIC_KEY": str(home / "cosign.pub"),
    }


def make_release(directory: Path) -> None:
    """The steps of `make release`, with the binaries under test."""
    binaries = Path(nodes.BINARY).parent
    variables = {"BUILT": "1", "OTTLA_PROFILE": binaries.name}
    run(ROOT / "tools/images.sh", binaries.parent, VERSION, *NAMES, env=os.environ | variables, seconds=600)
    run(sys.executable, ROOT / "tools/release.py", VERSION, directory, seconds=600)


@contextlib.contextmanager
def rehearse(home: Path):
    """Yields a release that is ready to publish."""
    with registry(home) as host, loopback_only() as proxy:
        rehearsal = Rehearsal(home, host, cosign_environment(home) | proxy)
        try:
            make_release(rehearsal.files)
            rehearsal.remove_local_images()
            for name in ("cosign", "other"):
                rehearsal.attempt("cosign", "generate-key-pair", "--output-key-prefix", name).check_returncode()
            yield rehearsal
        finally:
            rehearsal.remove_local_images()
