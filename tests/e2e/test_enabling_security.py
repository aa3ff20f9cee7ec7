"""TLS, authentication and ACLs are enabled and disabled again while clients use the same port. No client fails, and no pod
restarts.
"""

import json
import subprocess
from contextlib import ExitStack

import kube
import pytest
from applications import Applications, kcat, librdkafka
from plugin import why_names

pytestmark = pytest.mark.full

NAME = "closing"
OPEN = {"name": "internal", "port": 9092, "type": "internal"}
CLOSED = OPEN | {"tls": True, "authentication": {"type": "scram-sha-512"}}


def security(name=NAME):
    return kube.get("kafkacluster", name)["status"]["security"]


def until_all(stage, name=NAME):
    """All nodes have the listener's protections and the authorizer at this stage. Returns the seconds."""

    def reached():
        found = security(name)
        stages = {found["protections"][it] for it in ("internal.tls", "internal.authentication", "authorization")}
        return stages == {stage} and "pendingNodes" not in found

    return kube.until(f"all protections {stage}", reached, 180)[1]


def processes(name):
    pods = kube.items("pods", f"ottla.dev/cluster={name}")
    return {(pod["metadata"]["uid"], pod["status"]["containerStatuses"][0]["restartCount"]) for pod in pods}


def grant_what_is_proposed():
    """As somebody would who pastes the status into the user, until nothing is proposed any more."""
    granted = []

    def is_enforced():
        found = security()
        if news := [entry for entry in found.get("proposedAcls", {}).get("till", []) if entry not in granted]:
            granted.extend(news)
            kube.apply(till(authorization={"type": "simple", "acls": granted}))
        return found["protections"]["authorization"] == "Enforced"

    kube.until("the proposed entries are enough", is_enforced, 180)
    assert {entry["resource"]["type"] for entry in granted} == {"topic", "group"}


def till(**more):
    return kube.user("till", NAME, authentication={"type": "scram-sha-512"}, **more)


def close(before, inside):
    kube.patch(NAME, listeners=[CLOSED], authorization={"type": "simple"}, security={"target": "closed", "quietSeconds": 15})
    kube.apply(till())
    kube.until_ready("kafkauser", "till", 120)
    moved = inside()
    kube.until("Java is named", lambda: any('internal.tls: "producer-1"' in it for it in security().get("openClients", [])))
    until_all("Trial")
    why_names(NAME, "Closing", "tls on listener internal")
    before.judge()
    grant_what_is_proposed()
    until_all("Enforced")
    return moved


@pytest.mark.warns("NoListener")  # The user outlasts its listener.
def test_security_is_enabled_and_disabled_under_load(tmp_path, report):
    kube.apply(kube.cluster(NAME, replicas=3))
    kube.until_served(NAME)
    before, plain = processes(NAME), {"bootstrap.servers": kube.bootstrap(NAME)}
    with ExitStack() as stack:

        def started(name, user=None):
            applications = stack.enter_context(Applications(NAME, user, tmp_path / name, report))
            applications.start()
            return applications

        moved = close(started("open"), lambda: started("closed", "till"))
        assert security()["protections"]["nodes"] == "Enforced"
        with pytest.raises(kube.Refused):
            kcat(plain, "-L", "-m", "2")
        assert "authorization failed" in kcat(librdkafka("till"), "-L", "-t", f"{NAME}-open")

        kube.patch(NAME, security={"target": "open"})
        report(f"open again after {until_all('Trial'):.0f} s")
        back = started("again")
        moved.judge()
        kube.patch(NAME, listeners=[OPEN], authorization=None, security=None)
        until_all("Absent")
        back.judge()
    assert processes(NAME) == before


def test_kubectl_warns_about_an_unauthenticated_listener_by_name():
    def warned(*listeners):
        command = kube.command("apply", "--dry-run=server", "-f", "-")
        cluster = json.dumps(kube.cluster("warned", listeners=list(listeners)))
        return subprocess.run(command, input=cluster, capture_output=True, text=True, check=True).stderr

    assert "spec.listeners[side]: no authentication" in warned(CLOSED, OPEN | {"name": "side", "port": 9093})
    assert warned(CLOSED) == ""

    outside = {"name": "outside", "port": 9094, "type": "nodeport"}
    assert "spec.listeners[outside]: no TLS" in warned(outside | {"authentication": CLOSED["authentication"]})
    assert warned(OPEN | {"authentication": {"type": "none"}}, outside | kube.UNSECURED) == ""
