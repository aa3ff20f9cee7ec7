"""A clean clone of the last commit, and the environment of a new shell."""

import os
import re

import containers
import pytest
import try_it
from reporting import pytest_runtest_logreport, pytest_terminal_summary, report

# What make and the test runner add. Other variables stay, because they may configure proxies and package mirrors.
OF_THE_RUNNER = r"OTTLA_(?!KIND$).*|MAKE.*|MFLAGS|CARGO_(TARGET_DIR|INCREMENTAL)|TARGET|VERSION|SUITE|RESULTS|KIND_.*|BUILT|STORE"


def pytest_sessionstart():
    try_it.clean_up_when_terminated()


@pytest.fixture(scope="session")
def clone(tmp_path_factory):
    return containers.clone_source(tmp_path_factory.mktemp("clone"))


@pytest.fixture(scope="session")
def environment(tmp_path_factory):
    variables = {name: value for name, value in os.environ.items() if not re.fullmatch(OF_THE_RUNNER, name)}
    path = [it for it in os.get_exec_path() if not it.endswith(("/ottla/kind/bin", "/ottla/go/bin"))]
    kubeconfig = tmp_path_factory.mktemp("kube") / "config"
    return variables | {"PATH": os.pathsep.join(path), "KUBECONFIG": str(kubeconfig)}
