"""`kubectl rollout restart` restarts a node, and `kubectl wait` can follow a manual restart."""

import kube
import pytest

pytestmark = pytest.mark.full

NAME = "restarted"
POD = f"{NAME}-main-0-0"


def test_each_kind_of_request_restarts_the_node():
    kube.apply(kube.cluster(NAME))
    kube.until_served(NAME)
    first = kube.uids(NAME)[POD]
    assert kube.get("pod", POD)["metadata"]["annotations"]["kubectl.kubernetes.io/default-container"] == "broker"

    kube.kubectl("rollout", "restart", "statefulset", f"{NAME}-main-0")
    kube.until("the pod is replaced", lambda: kube.uids(NAME).get(POD, first) != first, 120)
    kube.until_served(NAME)
    second = kube.uids(NAME)[POD]
    kube.until("no restart is pending", lambda: "plan" not in kube.get("kafkacluster", NAME)["status"])

    kube.kubectl("annotate", "kafkacluster", NAME, "ottla.dev/restart=monday")
    kube.kubectl("wait", f"kafkacluster/{NAME}", "--for=jsonpath={.status.completedRestart}=monday", "--timeout=100s")
    assert kube.uids(NAME)[POD] != second
