"""`make test` does not run the soak, so this notices when a change to the shared test code breaks its programs."""

import os
import select
import subprocess
import sys
from pathlib import Path

import java_clients
import pytest

pytestmark = pytest.mark.fast

HERE = Path(__file__).parent
ENVIRONMENT = os.environ | {"PYTHONPATH": "../e2e:../common"}
# Like ottla-verify without a cluster, this client keeps running after the end of its input.
SOAK_WITH_ONE_CLIENT = """
import pathlib, sys, types, workloads
soak = types.SimpleNamespace(output=pathlib.Path(sys.argv[1]), as_pod=list)
with workloads.Workloads.running(soak, "client", ["sh", "-c", "echo started; exec sleep 60"]) as client:
    client.wait()
"""


def test_the_soak_loads_and_has_an_action_for_each_fault():
    script = "import faults, leak, probe, schedule, soak; assert set(faults.ACTIONS) == set(schedule.KINDS)"
    subprocess.run([sys.executable, "-c", script], cwd=HERE, env=ENVIRONMENT, check=True)


def test_the_java_clients_compile(tmp_path):
    java_clients.build(tmp_path)
    assert (tmp_path / "Clients.class").exists()


def test_the_clients_of_a_killed_soak_stop(tmp_path):
    os.mkfifo(tmp_path / "client.out")
    command = [sys.executable, "-c", SOAK_WITH_ONE_CLIENT, tmp_path]

    with subprocess.Popen(command, cwd=HERE, env=ENVIRONMENT) as soak, open(tmp_path / "client.out") as output:
        assert output.readline() == "started\n"
        soak.kill()

        assert select.select([output], [], [], 20)[0], "the client still has its output open"
