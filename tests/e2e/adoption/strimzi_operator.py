"""A stand-in for Strimzi's cluster operator, with the behavior that endangers an adoption.

Unless the Kafka is paused, it reverts changes to its objects. Even when paused, it creates the pods that a StrimziPodSet lists
and deletes all others that match its selector. in_pods/entity_operator.py manages topics and users.
"""

import time

import kube

from .namespace import Namespace, is_deleted
from .strimzi_layout import CLIENT_LISTENERS, KAFKA_VERSION, METADATA_VERSION, NAME, VERSION
from .strimzi_objects import Renderer, entity_operator, owned_by, selector

KAFKAS, POOLS, POD_SETS = "kafkas.kafka.strimzi.io", "kafkanodepools.kafka.strimzi.io", "strimzipodsets.core.strimzi.io"
PAUSE = "strimzi.io/pause-reconciliation"
RESYNC_SECONDS = 120


def as_text(labels: dict[str, str]) -> str:
    return ",".join(f"{key}={value}" for key, value in labels.items())


class ClusterOperator:
    def __init__(self, namespace: Namespace, renderer: Renderer, python_image: str):
        self.namespace, self.renderer, self.python_image = namespace, renderer, python_image
        self.resync_at, self.awaits_pods = 0.0, False

    def reconcile_pod_sets(self) -> None:
        for pod_set in self.namespace.items(POD_SETS):
            if not is_deleted(pod_set):
                self.reconcile_pods(pod_set)

    def reconcile_pods(self, pod_set: dict) -> None:
        matching = self.namespace.items("pods", as_text(pod_set["spec"]["selector"]["matchLabels"]))
        found, listed = ({it["metadata"]["name"]: it for it in pods} for pods in (matching, pod_set["spec"]["pods"]))
        owner = owned_by(pod_set, is_controller=True)
        for name, pod in found.items():
            if is_deleted(pod):
                continue
            if name not in listed or pod["status"]["phase"] in ("Failed", "Succeeded"):
                self.namespace.delete("pod", name)
            elif not pod["metadata"].get("ownerReferences"):
                self.namespace.patch("pod", name, {"metadata": owner})
        for name, pod in listed.items():
            if name not in found:
                self.namespace.apply(pod | {"metadata": pod["metadata"] | owner})
        ready = sum(kube.is_ready(found.get(name)) for name in listed)
        self.namespace.set_status(pod_set, {"pods": len(listed), "currentPods": len(listed.keys() & found), "readyPods": ready})

    def reconcile_kafka(self) -> None:
        kafka = self.namespace.get(KAFKAS, NAME)
        if kafka is None or is_deleted(kafka):
            return
        if kafka["metadata"].get("annotations", {}).get(PAUSE) == "true":
            self.resync_at = 0.0
            self.report(kafka, "ReconciliationPaused", {})
        elif time.monotonic() >= self.resync_at:
            self.restore_objects(kafka)
            self.resync_at, self.awaits_pods = time.monotonic() + RESYNC_SECONDS, True
        elif self.awaits_pods and all(kube.is_ready(self.namespace.get("pod", it.name)) for it in self.renderer.nodes):
            for it in entity_operator(kafka, self.python_image):
                self.namespace.apply(it)
            self.report(kafka, "Ready", self.ready_status())
            self.awaits_pods = False

    def restore_objects(self, kafka: dict) -> None:
        pools = self.namespace.items(POOLS)
        for it in self.renderer.objects(kafka, pools):
            self.namespace.apply(it)
        for pool in pools:
            ids = [it.id for it in self.renderer.nodes_of(pool)]
            pods = as_text(selector() | {"strimzi.io/pool-name": pool["metadata"]["name"]})
            status = {"nodeIds": ids, "replicas": len(ids), "roles": pool["spec"]["roles"], "labelSelector": pods}
            self.namespace.set_status(pool, status | {"clusterId": self.renderer.cluster_id, "conditions": []})

    def report(self, kafka: dict, condition: str, status: dict) -> None:
        if not kube.condition(kafka, condition):
            conditions = [{"type": condition, "status": "True", "lastTransitionTime": time.strftime("%FT%TZ", time.gmtime())}]
            self.namespace.set_status(kafka, status | {"clusterId": self.renderer.cluster_id, "conditions": conditions})

    def ready_status(self) -> dict:
        host, (_, truststore) = f"{NAME}-kafka-bootstrap.{self.namespace.name}.svc", self.renderer.cas["cluster-ca"]
        listeners = [
            {"name": it.name, "addresses": [{"host": host, "port": it.port}], "bootstrapServers": f"{host}:{it.port}"}
            for it in CLIENT_LISTENERS
        ]
        return {
            "listeners": [it | {"certificates": [truststore["ca.crt"].decode()]} for it in listeners],
            "kafkaNodePools": [{"name": name} for name in sorted({it.pool.name for it in self.renderer.nodes})],
            "kafkaVersion": KAFKA_VERSION,
            "kafkaMetadataVersion": METADATA_VERSION,
            "operatorLastSuccessfulVersion": VERSION,
        }
