"""Testcontainers' Kafka modules start the image ottla-dev as they are.

Each of the `programs` takes an image and a network. For each way of its module it prints the broker's address, and keeps it until it reads a line.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import apache
import pytest
from containers import DEV, NAME, ROOT, docker, read, run, write

pytestmark = pytest.mark.full

PROGRAMS = Path(__file__).parent / "programs"
RETRY = ROOT / "kind/retry.sh"
# Both would pull an image.
ALONE = {"TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_CHECKS_DISABLE": "true"}
# Where the tests themselves run in a container, the modules would look for the port at its gateway.
LOOPBACK = {"TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1", "TESTCONTAINERS_CONNECTION_MODE": "docker_host"}


def serve_each(command: list, image: str, ways: int) -> None:
    docker("network", "create", "--opt", "com.docker.network.bridge.host_binding_ipv4=127.0.0.1", NAME)
    options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "env": os.environ | ALONE | LOOPBACK}
    with subprocess.Popen([*command, image, NAME], **options) as program:
        for _ in range(ways):
            bootstrap = program.stdout.readline().strip()
            assert bootstrap, "the program has ended"
            write("notes", "one", bootstrap=bootstrap)
            assert read("notes", bootstrap=bootstrap) == ["one"]
            print(file=program.stdin, flush=True)
    assert program.returncode == 0


@pytest.mark.fast
def test_python():
    libraries = apache.PEERS / "testcontainers"
    image = f"{NAME}:7.0.0"  # `with_kraft` reads the tag as Confluent's version
    docker("tag", DEV, image)
    try:
        serve_each(["env", f"PYTHONPATH={libraries}", sys.executable, PROGRAMS / "python/start.py"], image, 2)
    finally:
        docker("rmi", image)


def test_go(tmp_path):
    go = shutil.which("go", path=f"{os.environ['PATH']}:/usr/local/go/bin")
    run(RETRY, go, "-C", PROGRAMS / "go", "build", "-mod=readonly", "-buildvcs=false", "-o", tmp_path / "start", ".", seconds=550)
    serve_each([tmp_path / "start"], DEV, 1)


def test_java(tmp_path):
    fetch = ("dependency:copy-dependencies", f"-DoutputDirectory={tmp_path}")
    run(RETRY, "mvn", "-q", "-B", "-f", PROGRAMS / "java/pom.xml", *fetch, seconds=500)
    serve_each(["java", "-cp", f"{tmp_path}/*", PROGRAMS / "java/Start.java"], DEV, 2)
