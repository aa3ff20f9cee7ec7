"""`kubectl ottla adopt` takes over Strimzi and Bitnami clusters under load, gives them back, and commits."""

import contextlib

import kube
import pytest
from adoption import strimzi_crds
from adoption.bitnami import Bitnami
from adoption.load import differences
from adoption.namespace import Namespace, repeating
from adoption.steps import Adoption
from adoption.strimzi import Strimzi
from adoption.strimzi_layout import Pool

# Alone, because Strimzi's CRDs make `kafkatopics` and `kafkausers` ambiguous for other tests.
pytestmark = [pytest.mark.full, pytest.mark.alone]

SOURCES = {
    "strimzi": lambda namespace: Strimzi(namespace, Pool("dual-role", 3)),
    "bitnami": lambda namespace: Bitnami(namespace, 3),
    "strimzi-single": lambda namespace: Strimzi(namespace, Pool("kafka", 1, is_jbod=False)),
    "bitnami-single": lambda namespace: Bitnami(namespace, 1),
}
THERE_AND_BACK = [
    Adoption.adopt,
    Adoption.roll_back,
    Adoption.adopt,
    Adoption.refuse_to_commit_drift,
    Adoption.commit,
    Adoption.run_old_pipeline,
    Adoption.allow_garbage_collection,
    Adoption.delete_old_resources,
]


def print_state(namespace):
    """pytest shows this after a failure."""
    commands = [("get", "pods,pvc,services,events"), ("get", "kafkaclusters", "-o", "yaml")]
    commands += [("logs", it["metadata"]["name"], "--all-containers", "--prefix", "--tail=30") for it in namespace.items("pods")]
    for command in commands:
        with contextlib.suppress(kube.Refused):
            print(namespace.kubectl(*command))


@pytest.fixture
def adoption(request):
    namespace = Namespace(f"adopt-{request.param}")
    source = SOURCES[request.param](namespace)
    with contextlib.ExitStack() as cleanup:
        if isinstance(source, Strimzi):
            cleanup.callback(strimzi_crds.uninstall)
        namespace.create()
        cleanup.callback(namespace.remove)
        cleanup.callback(print_state, namespace)
        source.install()
        cleanup.enter_context(source.controller())
        yield Adoption(source)


def run(adoption, steps, report):
    adoption.start()
    for step in steps:
        with repeating(adoption.check_pods, 1):
            step(adoption)
            report(f"{adoption.namespace.name} after {step.__name__}: {adoption.verify()}")


@pytest.mark.timeout(5400, func_only=True)
@pytest.mark.parametrize("adoption", ["strimzi", "bitnami"], indirect=True)
def test_clients_keep_working_through_adoption_rollback_and_later_operations(adoption, report):
    halfway = [Adoption.dry_run, Adoption.adopt_one, Adoption.interfere]
    afterwards = [Adoption.scale_up, Adoption.scale_down, Adoption.upgrade, Adoption.renew_certificates]
    run(adoption, halfway + THERE_AND_BACK + afterwards, report)


@pytest.mark.parametrize("adoption", ["strimzi-single", "bitnami-single"], indirect=True)
def test_a_single_node_is_adopted_only_with_allow_downtime(adoption, report):
    run(adoption, [Adoption.refuse_downtime, *THERE_AND_BACK], report)


@pytest.mark.parametrize(
    "read, problems",
    [
        ({0: "a", 2: "b", 3: "in flight"}, []),
        ({2: "b"}, ["lost or moved"]),
        ({0: "a", 3: "b"}, ["lost or moved"]),
        ({0: "a", 1: "aborted", 2: "b"}, ["aborted or never sent"]),
        ({0: "a", 2: "b", 3: "b"}, ["duplicated"]),
    ],
)
def test_the_verification_detects_wrong_records(read, problems):
    acked = [["orders", 0, 0, "a"], ["orders", 0, 2, "b"]]
    assert list(differences(acked, [["orders", 0, *it] for it in read.items()])) == problems
