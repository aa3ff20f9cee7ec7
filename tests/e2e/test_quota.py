"""A quota on requests: Kubernetes refuses every pod of which any container asks for nothing."""

import kube
import pytest
import unchanged_examples as examples

pytestmark = pytest.mark.full

PLACE = "quota"
HARD = {"requests.cpu": "2", "requests.memory": "2Gi"}


def test_the_examples_become_ready_under_a_quota_on_requests(report):
    with examples.namespace(PLACE):
        quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "requests"}}
        examples.put(PLACE, quota | {"spec": {"hard": HARD}})
        kube.until("the quota counts", lambda: kube.items("resourcequotas", namespace=PLACE)[0].get("status", {}).get("used"))
        examples.apply(PLACE)
        report(f"apply to Ready under a quota on requests: {examples.until_ready(PLACE, 180):.1f} s")
        (wait,) = (it for it in (kube.ROOT / "README.md").read_text().splitlines() if it.startswith("kubectl wait "))
        arguments = [it.replace("examples/", f"{kube.ROOT}/examples/") for it in wait.split()[1:]]
        assert kube.kubectl("-n", PLACE, *arguments).count("condition met") == 3
        (quota,) = kube.items("resourcequotas", namespace=PLACE)
        assert quota["status"]["used"] == {"requests.cpu": "400m", "requests.memory": "512Mi"}, "what four nodes serve with"
