"""Kubernetes' default roles in a namespace grant the same access to its clusters, topics and users."""

import kube
import pytest

pytestmark = pytest.mark.full


def may(user, verb, resource):
    arguments = ("auth", "can-i", verb, f"{resource}.ottla.dev", f"--as={user}")
    try:
        return kube.kubectl(*arguments).strip() == "yes"
    except kube.Refused as no:
        assert "no" in str(no).splitlines()[-1], no
        return False


@pytest.fixture
def tenants():
    roles = ("view", "edit", "admin")
    for role in roles:
        kube.kubectl("create", "rolebinding", f"tenant-{role}", f"--clusterrole={role}", f"--user={role}")
    yield
    kube.kubectl("delete", "rolebinding", *(f"tenant-{role}" for role in roles))


def test_default_roles_apply_to_clusters_topics_and_users(tenants):
    kube.until("the roles are there", lambda: may("edit", "create", "kafkatopics"))
    connect = ("kafkaconnects", "kafkaconnectors")
    for resource in ("kafkaclusters", "kafkatopics", "kafkausers", "kafkaobjectstores", "kafkatenants", *connect):
        rights = {
            user: [may(user, verb, resource) for verb in ("get", "watch", "create", "patch", "delete")]
            for user in ("view", "edit", "admin")
        }
        assert rights == {"view": [True, True, False, False, False], "edit": [True] * 5, "admin": [True] * 5}
    assert not may("nobody", "get", "kafkaclusters")
