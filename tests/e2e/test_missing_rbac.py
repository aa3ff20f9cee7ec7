"""An operator that lacks an RBAC permission names it, and continues once it is granted."""

import json

import kube
import pytest
from plugin import why_names

pytestmark = [pytest.mark.full, pytest.mark.alone]

ROLE = "clusterrole/ottla-system-ottla"


@pytest.mark.warns("Forbidden", "ApplyRefused")
@pytest.mark.parametrize("resource", ["statefulsets", "poddisruptionbudgets"])
@pytest.mark.parametrize("lacking", ["list", "create"])
def test_a_missing_permission_is_named(demo, resource, lacking):
    role = json.loads(kube.kubectl("get", ROLE, "-o", "json"))["rules"]
    less = [
        rule | {"verbs": [it for it in rule["verbs"] if it != lacking]} if resource in rule["resources"] else rule
        for rule in role
    ]
    assert less != role
    kube.kubectl("patch", ROLE, "--type=merge", "-p", json.dumps({"rules": less}))
    try:
        kube.apply(kube.cluster("deprived"))

        def told():
            found = kube.condition(kube.get("kafkacluster", "deprived"), "Degraded")
            return found.get("status") == "True" and found

        found, _ = kube.until("the condition", told, 30)
        assert f'cannot {lacking} resource "{resource}"' in found["message"], found
        why_names("deprived", found["reason"], resource)
        assert "broker 0 at" in kube.inside(kube.bootstrap("demo"), "-L"), "what runs goes on"
    finally:
        kube.helm("upgrade", "ottla", str(kube.ROOT / "charts/ottla"), "--reuse-values", *kube.FORCE)
    kube.until_ready("kafkacluster", "deprived", 60)
