"""Containers, networks and volumes of these tests. All their names begin with NAME."""

import shlex
import subprocess
from pathlib import Path

import wait
from version import IMAGE_TAG, SOURCE_VERSION

ROOT = Path(__file__).parents[2]
VERSION = IMAGE_TAG
BROKER, DEV = f"ottla-broker:{VERSION}", f"ottla-dev:{VERSION}"
NAME = "ottla-dev-test"
HERE = "localhost:9092"  # the port that people publish


def run(*command, stdin: str = "", seconds: float = 120, **options) -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=seconds, **options)
    assert done.returncode == 0, f"{shlex.join(map(str, command))}:\n{done.stdout}{done.stderr}"
    return done.stdout


def clone_source(directory: Path) -> Path:
    changes = run("git", "status", "--short", "--untracked-files=no", cwd=ROOT)
    assert not changes, f"this test runs in a clone, which would lack your changes. Commit them first:\n{changes}"

    run("git", "clone", "--quiet", ROOT, directory)
    return directory


def docker(*arguments, **options) -> str:
    return run("docker", *arguments, **options)


def containers() -> list[str]:
    return docker("ps", "--all", "--quiet", "--filter", f"name=^{NAME}").split()


def logs(container: str) -> str:
    return subprocess.run(["docker", "logs", container], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True).stdout


def remove_all() -> None:
    if found := containers():
        docker("rm", "--force", "--volumes", *found)
    for kind in ("network", "volume"):
        if found := docker(kind, "ls", "--quiet", "--filter", f"name=^{NAME}").split():
            docker(kind, "rm", *found)


def assert_has_license_files(image: str) -> None:
    container = docker("create", image).strip()
    try:
        for name in ("LICENSE", "NOTICE"):
            assert (ROOT / name).read_text() in docker("cp", f"{container}:/{name}", "-")  # a tar stream
    finally:
        docker("rm", container)


def until(what: str, holds, seconds: float = 90) -> None:
    wait.until(what, holds, seconds, interval=0.1)


def start(image: str, *options: str, **variables: str) -> None:
    """The container NAME, with its port 9092 on this machine."""
    environment = [f"--env={name}={value}" for name, value in variables.items()]
    docker("run", "--detach", "--name", NAME, "--publish", "127.0.0.1:9092:9092", *options, *environment, image)


def ready(container: str = NAME) -> None:
    """Waits until a container of the image ottla-dev logs that it is ready."""

    def says_so() -> bool:
        assert docker("inspect", "--format", "{{.State.Running}}", container) == "true\n", "it has ended"
        return "ottla-dev: ready" in logs(container)

    until("ready", says_so)


def kcat(*arguments: str, bootstrap: str = HERE, stdin: str = "") -> str:
    """Runs kcat on the host. It must retry, because Docker accepts and drops connections before the broker listens."""
    return run("kcat", "-b", bootstrap, "-E", "-m", "60", "-X", "broker.address.family=v4", *arguments, stdin=stdin)


def write(topic: str, *records: str, options=(), bootstrap: str = HERE) -> None:
    kcat("-P", "-t", topic, *options, bootstrap=bootstrap, stdin="".join(f"{it}\n" for it in records))


def read(topic: str, options=(), bootstrap: str = HERE) -> list[str]:
    return kcat("-C", "-t", topic, "-e", "-q", "-X", "fetch.wait.max.ms=10", *options, bootstrap=bootstrap).splitlines()


class Compose:
    """A file of examples/compose, with the images under test."""

    def __init__(self, example: str, home: Path, program: list[str]):
        text = (ROOT / f"examples/compose/{example}.yaml").read_text().replace(f":{SOURCE_VERSION}", f":{VERSION}")
        (home / "docker-compose.yml").write_text(text.replace("container_name: broker", f"container_name: {NAME}"))
        self.home, self.words = home, [*program, "--project-name", NAME]

    def __call__(self, *arguments: str, stdin: str = "") -> str:
        return run(*self.words, *arguments, cwd=self.home, stdin=stdin)

    def up(self) -> None:
        """Until each container that has a check is healthy."""
        self("up", "--detach")
        health = "{{if .State.Health}}{{.State.Health.Status}}{{else}}healthy{{end}}"
        until("healthy", lambda: set(docker("inspect", "--format", health, *containers()).split()) == {"healthy"})
