"""Changes to the KafkaCluster that the operator or Kubernetes must refuse. Each would otherwise restart or add brokers."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

Spec = dict[str, Any]


@dataclass(frozen=True)
class Refusal:
    change: Callable[[Spec], Spec]  # from the current spec to the top-level fields that replace its own
    reason: str
    cause: str  # a part of the message
    quota: str | None = None  # the limit of a ResourceQuota that exists meanwhile

    def is_reported_by(self, degraded: dict[str, str]) -> bool:
        return degraded.get("status") == "True" and degraded["reason"] == self.reason and self.cause in degraded["message"]


def set_invalid_property(spec: Spec) -> Spec:
    return {"config": spec["config"] | {"num.partitions": 0}}


def mount_missing_secret(spec: Spec) -> Spec:
    volume = {"name": "extra", "mountPath": "/mnt/extra", "secret": {"secretName": "no-such-secret"}}
    return {"pods": spec.get("pods", {}) | {"volumes": [volume]}}


def add_node(spec: Spec) -> Spec:
    (pool,) = spec["nodePools"]
    return {"nodePools": [pool | {"replicas": pool["replicas"] + 1}]}


REFUSALS = {
    "invalid property": Refusal(set_invalid_property, "InvalidSpec", "num.partitions"),
    "missing Secret": Refusal(mount_missing_secret, "ReferenceNotFound", "no-such-secret"),
    "node over quota": Refusal(add_node, "ApplyRefused", "exceeded quota", quota="persistentvolumeclaims=3"),
}


def json_patch(spec: Spec, fields: Spec) -> list[dict[str, Any]]:
    """Gives the named fields the values that they have in `spec`, and removes those that it lacks."""
    return [
        {"op": "add", "path": f"/spec/{name}", "value": spec[name]} if name in spec else {"op": "remove", "path": f"/spec/{name}"}
        for name in fields
    ]
