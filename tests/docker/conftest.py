"""The images on a developer's machine. They need a Docker engine, `make images`, and the ports 9092, 9094 and 9096."""

import subprocess

import containers
import pytest


@pytest.fixture(autouse=True)
def clean():
    containers.remove_all()
    yield
    for container in containers.containers():
        print(containers.logs(container)[-4000:])  # shown after a failure
    containers.remove_all()


@pytest.fixture
def compose(tmp_path):
    """Takes the name of an example."""
    has_plugin = subprocess.run(["docker", "compose", "version"], capture_output=True).returncode == 0
    return lambda example: containers.Compose(example, tmp_path, ["docker", "compose"] if has_plugin else ["docker-compose"])
