"""`kubectl ottla`, and the one question that each test with a stuck cluster asks it."""

import os
import re
import subprocess
from pathlib import Path

import kube

TOOLS = Path(os.environ.get("OTTLA_BROKER", "target/release/ottla-broker")).resolve().with_name("ottla-tools")


def ottla(cluster: str, *arguments: str, namespace: str = kube.NAMESPACE, seconds: float = 120) -> str:
    command = ["kubectl-ottla", "--context", f"kind-{kube.CLUSTER}", "-n", namespace, "-k", cluster, *arguments]
    done = subprocess.run(command, executable=TOOLS, input="", capture_output=True, text=True, timeout=seconds)
    if done.returncode != 0:
        raise kube.Refused(f"{' '.join(command)} ended with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout


def why_names(cluster: str, reason: str, *words: str) -> str:
    """Asserts that `why` gives this reason with these words and a remedy, and returns that finding.

    Call it while the cluster stays stuck. One call is enough then; it asks again only because a status may flicker, as that of a pod
    that keeps crashing does.
    """

    def named():
        said = ottla(cluster, "why")
        # A finding begins with its reason. Its message may have several lines.
        for finding in re.split(r"^(?=[A-Z][a-z]+(?:[A-Z][a-z]+)*: )", said, flags=re.MULTILINE):
            if finding.startswith(f"{reason}: ") and all(word in finding for word in words):
                assert "\n  what to do: " in said[said.index(finding) :], said
                return finding
        raise kube.Refused(f"it says:\n{said}")

    return kube.until(f"`why` names {reason} with {words}", named, 60)[0]
