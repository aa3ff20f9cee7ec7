"""`make test` does not run the soak, so this notices when a change to the shared test code breaks its programs."""

import os
import subprocess
import sys
from pathlib import Path

import java_clients
import pytest

pytestmark = pytest.mark.fast

HERE = Path(__file__).parent


def test_the_soak_loads_and_has_an_action_for_each_fault():
    script = "import faults, leak, probe, schedule, soak; assert set(faults.ACTIONS) == set(schedule.KINDS)"
    subprocess.run([sys.executable, "-c", script], cwd=HERE, env=os.environ | {"PYTHONPATH": "../e2e:../common"}, check=True)


def test_the_java_clients_compile(tmp_path):
    java_clients.build(tmp_path)
    assert (tmp_path / "Clients.class").exists()
