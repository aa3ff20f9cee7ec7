"""Thousands of KafkaTopics are reconciled in little memory and across an operator restart. Clusters have priority."""

import datetime
import threading
import time

import kube
import many
import pytest
from replicated import of_three
from test_operator_footprint import metrics

pytestmark = [pytest.mark.full, pytest.mark.alone]

# What docs/operations/topics.md says of 10,000 holds for fewer.
COUNT = 10_000
CLUSTER, BESIDE = "crowded", "beside"
# Seconds between the operator's periodic reconciliations of topics.
RESYNC = 60


def name(place):
    return f"a-topic-of-some-length-{place:05}"


def pending():
    """Topics that the operator has yet to see to; none where it does not answer."""
    try:
        found = metrics()
    except kube.Refused, ValueError:
        return None
    return COUNT - found.get(("topics", CLUSTER), 0) + found.get(("topics_pending", CLUSTER), COUNT)


def until_none_is_pending(seconds):
    kube.until("all topics seen to", lambda: pending() == 0, seconds)


def last_ready(accepted):
    """Seconds from `accepted` (of time.time()) until the last topic was Ready, all of which are."""
    conditions = [kube.condition(topic) for topic in many.topics()]
    assert len(conditions) == COUNT
    waiting = [it for it in conditions if it.get("status") != "True"]
    assert not waiting, f"{len(waiting)} are not Ready, the first for {waiting[0]}"
    latest = max(datetime.datetime.fromisoformat(it["lastTransitionTime"]).timestamp() for it in conditions)
    return max(0, latest - accepted)


def mended(cluster):
    """Seconds until a node whose StatefulSet and pod were deleted serves again."""
    node = f"{cluster}-main-1"
    before = kube.get("pod", f"{node}-0")["metadata"]["uid"]
    kube.kubectl("delete", "statefulset", node, "--wait=false")
    kube.kubectl("delete", "pod", f"{node}-0", "--force", "--grace-period=0")
    back = lambda pod: pod and pod["metadata"]["uid"] != before and kube.is_ready(pod)  # noqa: E731
    return kube.until(f"{node} back", lambda: back(kube.get("pod", f"{node}-0")), 180)[1]


@pytest.fixture
def crowded():
    """A cluster for the topics, and one of three nodes beside it. The topics go with their cluster."""
    kube.apply(kube.cluster(CLUSTER))
    of_three(BESIDE)
    kube.until_served(CLUSTER)
    yield
    kube.delete("kafkacluster", CLUSTER)
    many.delete_topics()
    kube.until("topics gone", lambda: not any(many.topics()), 300)


@pytest.mark.warns("ClusterNotFound")  # The cluster is deleted before its topics.
def test_thousands_of_topics_are_reconciled_without_delaying_clusters(crowded, report, record_property):
    alone = mended(BESIDE)
    applied = [("POST", many.TOPICS, kube.topic(name(i), CLUSTER, partitions=1, replicas=1)) for i in range(COUNT)]
    began = time.monotonic()
    sending = threading.Thread(target=many.send, args=(applied,))
    sending.start()
    kube.until("the first are Ready", lambda: kube.condition(kube.get("kafkatopic", name(0))).get("status") == "True", 60)
    report(f"{COUNT} topics: the first is Ready {time.monotonic() - began:.1f} s after it was applied")
    beside = mended(BESIDE)
    kube.kill(kube.operator(), "ottla-system")
    sending.join()
    accepted = time.time()
    report(f"all accepted after {time.monotonic() - began:.1f} s")
    until_none_is_pending(300)
    taken = last_ready(accepted)
    report(f"all Ready {taken:.0f} s after the last was accepted, the operator killed meanwhile")
    report(f"a lost node is back after {beside:.1f} s meanwhile, {alone:.1f} s without topics")
    in_mib = kube.process_rss_mib("ottla-operator")
    report(f"operator with {COUNT} topics: {in_mib:.1f} MiB resident")
    record_property("speed.many_topics.ready_s", taken)
    assert beside <= alone + 15
    assert in_mib <= 96

    some = COUNT // 10
    change = {"spec": {"config": {"retention.ms": 3_600_000}}}
    many.send([("PATCH", f"{many.TOPICS}/{name(i)}", change) for i in range(some)])
    changed = time.monotonic()
    last = [name(i) for i in range(some)]
    until_none_is_pending(60)
    kube.until("the last change told", lambda: kube.condition(kube.get("kafkatopic", last[-1])).get("status") == "True")
    taken = time.monotonic() - changed
    report(f"{some} changed: all in effect {taken:.1f} s after the last was accepted")
    record_property("speed.many_topics.changed_s", taken)
    assert taken < RESYNC / 2, "the changes waited for a periodic reconciliation"
    restarts = kube.items("pods", "app.kubernetes.io/name=ottla-operator", namespace="ottla-system")[0]
    (container,) = restarts["status"]["containerStatuses"]
    assert container["restartCount"] <= 1, "killed once, by this test"
