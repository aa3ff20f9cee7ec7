"""Applies a change that must be refused, and reverts it. The checks after the step find a broker that has restarted."""

import contextlib
import json
from collections.abc import Iterator
from typing import Any

import convergence
import kube
from deployment import NAME
from refusals import REFUSALS, json_patch
from schedule import Fault
from workloads import Workloads

QUOTA = "refusal"


def apply_and_revert(fault: Fault, workloads: Workloads) -> None:
    assert fault.refusal
    refusal = REFUSALS[fault.refusal]
    original = cluster()["spec"]
    changed = refusal.change(original)

    def misreported() -> str | None:
        degraded = kube.condition(cluster(), "Degraded")
        return None if refusal.is_reported_by(degraded) else f"Degraded is {degraded}"

    with resource_quota(refusal.quota) if refusal.quota else contextlib.nullcontext():
        patch(json_patch(changed, changed))
        convergence.until_none(f"{refusal.reason} is reported with '{refusal.cause}'", misreported)

        workloads.recorder.failed.wait(fault.seconds)
        workloads.audit()
        assert not (problem := misreported()), f"{refusal.reason} is no longer reported: {problem}"

        # The quota stays, because the revert alone must be enough.
        patch(json_patch(original, changed))
        convergence.until_conditions({"Degraded": "False"})
        convergence.until_stable(workloads)


def cluster() -> dict[str, Any]:
    found = kube.get("kafkacluster", NAME)
    assert found, f"the KafkaCluster {NAME} is gone"
    return found


def patch(operations: list[dict[str, Any]]) -> None:
    kube.kubectl("patch", "kafkacluster", NAME, "--type=json", "-p", json.dumps(operations))


@contextlib.contextmanager
def resource_quota(limit: str) -> Iterator[None]:
    kube.kubectl("create", "quota", QUOTA, f"--hard={limit}")
    try:
        kube.until("the quota is in effect", lambda: (kube.get("resourcequota", QUOTA) or {}).get("status", {}).get("used"))
        yield
    finally:
        kube.kubectl("delete", "quota", QUOTA)
