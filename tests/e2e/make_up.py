"""Creates the tests' kind cluster with the README's `make up`, and runs the README's other commands on it."""

import json
import os

import kube
import try_it

# The demo cluster is gone when the tests start, because they need its ports and its CPU.
# This variable carries the results of the commands to test_readme.py, which may run in another process.
RESULTS = "OTTLA_README_RESULTS"


def create_cluster(environment: dict[str, str]) -> None:
    """Brings an existing cluster up to date. `environment` is that of a reader's shell."""
    try_it.clean_up_when_terminated()
    variables = f"CLUSTER={kube.CLUSTER} PORT={kube.NODE_PORT} KIND_PATCHES=kind/tests.yaml VERSION={kube.VERSION}"
    command = f"BUILT=1 OTTLA_PROFILE=release {try_it.make_up(kube.ROOT)} {variables}"
    try_it.output_of(try_it.run(command, kube.ROOT, environment, seconds=1200))

    results = [try_it.run(it, kube.ROOT, environment) for it in try_it.later_commands(kube.ROOT, kube.NODE_PORT)]
    os.environ[RESULTS] = json.dumps([it | {"output": it["output"][-8000:]} for it in results])

    remove_demo()


def remove_demo() -> None:
    for kind in ("kafkatopics", "kafkaclusters"):
        kube.run(*kube.command("delete", kind, "--all", namespace="default"))

    leftovers = ("-l", "ottla.dev/cluster", "--ignore-not-found")
    kube.run(*kube.command("delete", "statefulsets,services", *leftovers, namespace="default"))
    kube.run(*kube.command("delete", "pods,pvc,secrets", *leftovers, kube.AT_ONCE, namespace="default"))


def readme_results() -> list[dict]:
    return json.loads(os.environ[RESULTS])
