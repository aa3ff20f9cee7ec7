"""`kubectl ottla` works on a secured cluster without an explicit address or credentials."""

import json
import os
import shlex
import subprocess
import time

import ktool
import kube
import pytest
from plugin import TOOLS
from test_enabling_security import CLOSED
from test_users import secret

pytestmark = pytest.mark.full

NAME = "plugged"
PRIVATE = {
    "config": "the key of all tokens",
    "env": "the value of a variable",
    "annotation": "what a vault is opened with",
    "password": "what a user has chosen",
    "client": "what brokers tell the identity provider",
}
# Nobody logs in by a token here, so nothing asks this provider.
PROVIDER = {
    "issuer": "https://localhost",
    "audience": "kafka",
    "introspectionUrl": "https://localhost/ask",
    "clientSecret": "provider",
}
TOKENS = {"type": "oauth", "oauth": PROVIDER}


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    """Has the plugin, and is its directory for temporary files."""
    home = tmp_path_factory.mktemp("plugin")
    for name in ("kubectl-ottla", "kubectl_complete-ottla"):
        (home / name).symlink_to(TOOLS)
    return home


@pytest.fixture(scope="module")
def ottla(home):
    def run(*arguments, stdin="", cluster=NAME, namespace=kube.NAMESPACE):
        where = ["--context", f"kind-{kube.CLUSTER}"]
        where += ["-n", namespace] if namespace else []
        where += ["-k", cluster] if cluster else []
        variables = {"PATH": f"{home}:{os.environ['PATH']}", "TMPDIR": str(home)}
        try:
            return kube.run("kubectl", "ottla", *where, *arguments, stdin=stdin, seconds=400, **variables)
        finally:
            assert not list(home.glob("kubectl-ottla-*")), "a private key is left on disk"

    return run


def give(name, values):
    kube.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": values})


@pytest.fixture(scope="module", autouse=True)
def cluster(place, tmp_path_factory):
    """It has a secret of each kind that a spec can hold or name."""
    home = tmp_path_factory.mktemp("given")
    names = ("-subj", "/CN=given", "-addext", f"subjectAltName=DNS:*.{kube.NAMESPACE}.svc")
    files = ("-keyout", str(home / "tls.key"), "-out", str(home / "tls.crt"))
    kube.run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", *names, *files)
    give("shown", {it.name: it.read_text() for it in home.iterdir()})
    give("provider", {"username": "brokers", "password": PRIVATE["client"]})
    spec = {
        "listeners": [CLOSED, CLOSED | {"name": "tokens", "port": 9093, "certificateSecret": "shown", "authentication": TOKENS}],
        "authorization": {"type": "simple"},
        "config": {"delegation.token.secret.key": PRIVATE["config"], "group.initial.rebalance.delay.ms": 0},
        "pods": {
            "env": [{"name": "PRIVATE", "value": PRIVATE["env"]}],
            "metadata": {"annotations": {"example.org/token": PRIVATE["annotation"]}},
        },
        "rollout": {"approval": "manual"},
    }
    with kube.shared(NAME):
        kube.apply(kube.cluster(NAME, replicas=2, **spec))
        kube.until_ready("kafkacluster", NAME, 240)
        yield


def rows(table: str) -> list[list[str]]:
    return [line.split() for line in table.splitlines()]


def test_records_are_produced_and_consumed_and_a_group_is_reset(ottla):
    kube.apply(kube.topic("orders", NAME, partitions=2))
    kube.until_ready("kafkatopic", "orders")
    assert ["orders", "2", "2"] in rows(ottla("topics"))
    assert len(kube.get("configmap", f"{NAME}.kubectl")["data"]) == 2, "the CA and a short-lived certificate"
    assert "certificate.ottla.dev" not in json.dumps(kube.get("kafkacluster", NAME)["metadata"].get("annotations"))
    ottla("produce", "orders", "--key-separator=:", stdin="\ufeffada:tea\r\nbob:milk\r\n\r\n")  # as saved on Windows
    between = time.strftime("%FT%TZ", time.gmtime(time.time() + 1))
    time.sleep(1)
    ottla("produce", "orders", "--key-separator=:", stdin="ada:cake\n")
    assert ottla("tail", "orders", "--from=beginning", "--key=ada", "--count=2") == "tea\ncake\n"
    assert json.loads(ottla("tail", "orders", "--from=1h", "--filter=^m", "--count=1", "--json"))["key"] == "bob"
    assert ottla("tail", "orders", f"--from={between}", "--count=1") == "cake\n"
    with pytest.raises(kube.Refused, match="does not exist"):
        ottla("produce", "ordres", stdin="lost\n")

    ottla("reset-offsets", "kitchen", "--topic=orders", "--to=beginning", "--yes")
    with pytest.raises(kube.Refused, match="(?s)skips.*nothing was changed"):
        ottla("reset-offsets", "kitchen", "--to=end", stdin="n\n")
    assert ["kitchen", "Empty", "0", "3", "orders"] in rows(ottla("groups"))
    ottla("reset-offsets", "kitchen", f"--to={between}", stdin="y\n")
    assert ["kitchen", "Empty", "0", "1", "orders"] in rows(ottla("groups"))
    status = ottla("status")
    assert "all are fully replicated" in status and ["0", f"{NAME}-main-0-0", "main", "yes"] in [row[:4] for row in rows(status)]


def test_the_documented_command_runs_a_tool_in_a_secured_pod():
    set_up = ktool.definition("On Kubernetes").replace("demo-main-", f"{NAME}-main-")
    set_up = set_up.replace("kubectl exec", shlex.join(kube.command("exec")))
    # Deleted within seconds of the previous test's topic, it would trip the guard against mass deletions.
    kube.apply(kube.topic("described", NAME, deletionPolicy="Retain"))
    kube.until_ready("kafkatopic", "described")
    script = f"{set_up}ktool kafka-topics.sh --describe"
    kube.until("the broker describes the topic", lambda: "Topic: described" in kube.run("bash", "-c", script), 60)


def test_a_restart_in_another_namespace_needs_confirmation(ottla):
    def state():
        # Approval is manual here, so the pods alone would not show that a restart was requested.
        return kube.get("kafkacluster", NAME)["metadata"].get("annotations", {}).get("ottla.dev/restart"), kube.uids(NAME)

    before = state()
    for answer in ("", "n\n"):
        with pytest.raises(kube.Refused, match=f"(?s){NAME} is in another namespace, {kube.NAMESPACE}.*nothing was changed"):
            ottla("restart", "--no-wait", stdin=answer, namespace=None)
        assert state() == before


def test_a_restart_is_blocked_until_it_is_approved(ottla):
    before = kube.uids(NAME)
    with pytest.raises(kube.Refused, match="the restart plan is blocked"):
        ottla("restart")
    assert f"kubectl ottla approve --kafka={NAME}" in ottla("why") and kube.uids(NAME) == before
    assert "2 of 2 restarted" in ottla("approve", "--yes")
    between = kube.uids(NAME)
    assert not before.items() & between.items()
    kube.until("nothing is left", lambda: ottla("why").startswith("No problems found"), 120)
    assert "1 of 1 restarted" in ottla("restart", "--node=1")
    assert set(dict(between.items() & kube.uids(NAME).items())) == {f"{NAME}-main-0-0"}
    kube.until_settled(NAME, 120)


@pytest.mark.warns("PodUnschedulable", "StorageClassNotFound", "ReferenceNotFound")
def test_why_names_the_cause_and_a_command_that_runs(ottla):
    stuck = {
        "PodUnschedulable": {"pods": {"nodeSelector": {"there": "is-none"}}},
        "StorageClassNotFound": {"volume": {"class": "none"}},
        "ReferenceNotFound": {"pods": {"imagePullSecrets": [{"name": "none"}]}},
    }
    kube.apply(*(kube.cluster(reason.lower(), **spec) for reason, spec in stuck.items()))
    for reason in stuck:
        said, _ = kube.until(reason, lambda: f"{reason}: " in (it := ottla("why", cluster=reason.lower())) and it, 120)
        advice, command = said[said.index(f"{reason}: ") :].splitlines()[1:3]
        assert advice.startswith("  what to do: ") and kube.run(*command.split(), KUBE_EDITOR="cat")
    with pytest.raises(kube.Refused, match=f"-n {kube.NAMESPACE} -k {NAME}"):
        ottla("status", cluster=None)


@pytest.mark.warns("NoListener")  # The cluster has no mTLS listener for bob.
def test_a_bundle_has_no_secret(ottla, tmp_path):
    give("chosen", {"password": PRIVATE["password"]})
    chosen = {"type": "scram-sha-512", "password": {"valueFrom": {"secretKeyRef": {"name": "chosen", "key": "password"}}}}
    for name, proof in {"ada": {"type": "scram-sha-512"}, "bob": {"type": "tls"}, "cyd": chosen}.items():
        kube.apply(kube.user(name, NAME, authentication=proof))
        kube.until("it has its Secret", lambda: secret(name), 120)
    ottla("bundle", str(tmp_path / "bundle"))
    files = {it.name: it.read_text() for it in (tmp_path / "bundle").iterdir()}
    assert "broker started" in files[f"{NAME}-main-1-0.log"] and NAME in files["operator.log"]
    assert not [name for name, text in files.items() if text.startswith("not collected")]
    stored = [value for it in kube.items("secrets") for value in it.get("data", {}).values()]
    keys = [
        value
        for it in kube.items("secrets")
        for key, value in secret(it["metadata"]["name"]).items()
        if "key" in key or "password" in key
    ]
    parts = [*PRIVATE.values(), *(it for it in stored if len(it) > 16), *(max(it.splitlines(), key=len) for it in keys)]
    # A log could quote a key in other lines, or a part of it.
    parts += [line for it in keys if "PRIVATE KEY" in it for line in it.splitlines()[2:] if len(line) == 64]
    assert len(keys) > 10 and not [(name, part) for name, text in files.items() for part in parts if part in text]


def test_kubectl_completes_commands_and_clusters(home):
    def offered(*words):
        done = subprocess.run(
            ["kubectl", "__complete", "ottla", *words],
            env=os.environ | {"PATH": f"{home}:{os.environ['PATH']}"},
            capture_output=True,
            text=True,
        )
        return done.stdout.split()

    assert offered("res") == ["reset-offsets", "restart", "restore", ":4"]
    assert NAME in offered("--context", f"kind-{kube.CLUSTER}", "-n", kube.NAMESPACE, "why", "-k", "")
