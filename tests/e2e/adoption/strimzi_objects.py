"""Renders the objects that Strimzi's cluster operator derives from a Kafka and its KafkaNodePools."""

import base64
import hashlib
import json
import secrets
from collections.abc import Iterator

from .namespace import manifest, python_pod
from .strimzi_certificates import CertificateAuthority, key_pem
from .strimzi_layout import (
    AGENT,
    CLIENT_LISTENERS,
    CONTROL_PLANE,
    KAFKA_VERSION,
    METADATA_VERSION,
    NAME,
    REPLICATION,
    Listener,
    Node,
    server_config,
)

RBAC = "rbac.authorization.k8s.io"


def prefixed(values: dict[str, str]) -> dict[str, str]:
    return {f"strimzi.io/{key}": value for key, value in values.items()}


def selector(component: str = "kafka") -> dict[str, str]:
    return prefixed({"cluster": NAME, "kind": "Kafka", "name": f"{NAME}-{component}"})


def app_labels(name: str, instance: str, manager: str) -> dict[str, str]:
    values = {"name": name, "instance": instance, "part-of": f"strimzi-{instance}", "managed-by": manager}
    return {f"app.kubernetes.io/{key}": value for key, value in values.items()}


def labels(component: str = "kafka") -> dict[str, str]:
    return selector(component) | prefixed({"component-type": component}) | app_labels(component, NAME, "strimzi-cluster-operator")


def owned_by(owner: dict, is_controller: bool = False) -> dict:
    reference = {key: owner[key] for key in ("apiVersion", "kind")} | {key: owner["metadata"][key] for key in ("name", "uid")}
    return {"ownerReferences": [reference | {"controller": is_controller, "blockOwnerDeletion": True}]}


def metadata(
    name: str, owner: dict, component: str = "kafka", more_labels: dict | None = None, annotations: dict | None = None
) -> dict:
    pool = {"pool-name": owner["metadata"]["name"]} if owner["kind"] == "KafkaNodePool" else {}
    all_labels = labels(component) | prefixed(pool | (more_labels or {}))
    return {"name": name, "labels": all_labels, "annotations": prefixed(annotations or {})} | owned_by(owner)


def secret(meta: dict, data: dict[str, bytes]) -> dict:
    return manifest("v1", "Secret", meta, type="Opaque", data={key: base64.b64encode(it).decode() for key, it in data.items()})


def short_hash(value) -> str:
    return hashlib.sha1(repr(value).encode()).hexdigest()[:8]


def services(kafka: dict) -> Iterator[dict]:
    def ports(*listeners: Listener) -> list[dict]:
        return [{"name": it.port_name, "port": it.port, "targetPort": it.port_name, "protocol": "TCP"} for it in listeners]

    spec = {"selector": selector() | prefixed({"broker-role": "true"}), "ports": ports(REPLICATION, *CLIENT_LISTENERS)}
    yield manifest("v1", "Service", metadata(f"{NAME}-kafka-bootstrap", kafka, more_labels={"discovery": "true"}), spec=spec)
    spec = {"selector": selector(), "ports": ports(CONTROL_PLANE, REPLICATION, AGENT, *CLIENT_LISTENERS)}
    spec |= {"clusterIP": "None", "publishNotReadyAddresses": True}
    yield manifest("v1", "Service", metadata(f"{NAME}-kafka-brokers", kafka), spec=spec)


def network_policy(kafka: dict) -> dict:
    nodes = {"podSelector": {"matchLabels": selector()}}
    operator = {"podSelector": {"matchLabels": prefixed({"kind": "cluster-operator"})}, "namespaceSelector": {}}
    components = ("entity-operator", "kafka-exporter", "cruise-control")
    others = [{"podSelector": {"matchLabels": prefixed({"name": f"{NAME}-{it}"})}} for it in components]
    peers = {CONTROL_PLANE: [nodes, operator], REPLICATION: [nodes, operator, *others], AGENT: [operator]}
    rules = [{"ports": [{"port": it.port, "protocol": "TCP"}], "from": peers.get(it, [])} for it in (*peers, *CLIENT_LISTENERS)]
    spec = nodes | {"policyTypes": ["Ingress"], "ingress": rules}
    return manifest("networking.k8s.io/v1", "NetworkPolicy", metadata(f"{NAME}-network-policy-kafka", kafka), spec=spec)


def service_account(kafka: dict, component: str, rules: list[dict]) -> Iterator[dict]:
    name = f"{NAME}-{component}"
    yield manifest("v1", "ServiceAccount", metadata(name, kafka, component))
    yield manifest(f"{RBAC}/v1", "Role", metadata(name, kafka, component), rules=rules)
    binding = {
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
        "subjects": [{"kind": "ServiceAccount", "name": name}],
    }
    yield manifest(f"{RBAC}/v1", "RoleBinding", metadata(f"{name}-role", kafka, component), **binding)


def entity_operator(kafka: dict, image: str) -> Iterator[dict]:
    component, name = "entity-operator", f"{NAME}-entity-operator"
    resources = ["kafkas", "kafkatopics", "kafkatopics/status", "kafkausers", "kafkausers/status"]
    rules = [
        {"apiGroups": ["kafka.strimzi.io"], "resources": resources, "verbs": ["list", "patch"]},
        {"apiGroups": [""], "resources": ["secrets"], "verbs": ["get"]},
    ]
    yield from service_account(kafka, component, rules)
    mounted = [f"{NAME}-cluster-ca-cert", f"{NAME}-entity-topic-operator-certs", f"{NAME}-entity-user-operator-certs"]
    pod = python_pod(image, "topic-operator", ["entity_operator.py", NAME, "topic"], mounted)
    pod["containers"] += python_pod(image, "user-operator", ["entity_operator.py", NAME, "user"], mounted)["containers"]
    template = {"metadata": {"labels": labels(component)}, "spec": pod | {"serviceAccountName": name}}
    spec = {
        "replicas": 1,
        "strategy": {"type": "Recreate"},
        "selector": {"matchLabels": selector(component)},
        "template": template,
    }
    yield manifest("apps/v1", "Deployment", metadata(name, kafka, component), spec=spec)


def pod_spec(node: Node, image: str) -> dict:
    volume = node.pool.volume
    volumes = {
        f"/var/lib/kafka/{volume}": {"name": volume, "persistentVolumeClaim": {"claimName": f"{volume}-{node.name}"}},
        "/tmp": {"name": "strimzi-tmp", "emptyDir": {"medium": "Memory", "sizeLimit": "5Mi"}},
        "/opt/kafka/custom-config/": {"name": "kafka-metrics-and-logging", "configMap": {"name": node.name}},
        "/var/opt/kafka": {"name": "ready-files", "emptyDir": {"medium": "Memory", "sizeLimit": "1Ki"}},
    }
    container = {
        "name": "kafka",
        "image": image,
        "args": ["/opt/kafka/kafka_run.sh"],
        "env": [{"name": "KAFKA_CLUSTER_NAME", "value": NAME}, {"name": "KAFKA_JMX_EXPORTER_ENABLED", "value": "false"}],
        "ports": [{"name": it.port_name, "containerPort": it.port, "protocol": "TCP"} for it in (AGENT, *node.listeners)],
        "volumeMounts": [{"name": it["name"], "mountPath": path} for path, it in volumes.items()],
        # A broker opens its ports once it is unfenced, which is also when Strimzi's agent reports it as ready.
        "readinessProbe": {"tcpSocket": {"port": node.listeners[-1].port}, "periodSeconds": 5, "timeoutSeconds": 5},
    }
    return {
        "hostname": node.name,
        "subdomain": f"{NAME}-kafka-brokers",
        "serviceAccountName": f"{NAME}-kafka",
        "securityContext": {"fsGroup": 0},
        "affinity": {},
        "restartPolicy": "Always",
        "schedulerName": "default-scheduler",
        "terminationGracePeriodSeconds": 30,
        "containers": [container],
        "volumes": list(volumes.values()),
    }


class Renderer:
    """Generates the cluster ID and all keys once, so that every rendering is the same."""

    def __init__(self, nodes: list[Node], image: str, clients_ca: CertificateAuthority):
        self.nodes, self.image = nodes, image
        self.cluster_id = base64.urlsafe_b64encode(b"S" + secrets.token_bytes(15)).decode().rstrip("=")
        ca = CertificateAuthority("cluster-ca")
        self.cas = {name: (key_pem(it.key), it.truststore()) for name, it in (("cluster-ca", ca), ("clients-ca", clients_ca))}
        self.node_keys = {it: ca.issue(it.name, f"CN={NAME}-kafka,O=io.strimzi", it.certificate_hosts()) for it in nodes}
        self.operator_keys = {"cluster-operator": ca.issue("cluster-operator", "CN=cluster-operator,O=io.strimzi")}
        for it in ("entity-topic-operator", "entity-user-operator"):
            self.operator_keys[it] = ca.issue("entity-operator", f"CN={NAME}-{it},O=io.strimzi")

    def objects(self, kafka: dict, pools: list[dict]) -> Iterator[dict]:
        """Yields all but the entity operator. The arguments are the live resources, which own the objects."""
        yield from self.secrets(kafka)
        yield network_policy(kafka)
        readable = [f"{NAME}-trustbundle", f"{NAME}-cluster-ca-cert", *(it.name for it in self.nodes)]
        rule = {"apiGroups": [""], "resources": ["secrets"], "resourceNames": readable, "verbs": ["get"]}
        yield from service_account(kafka, "kafka", [rule])
        yield from services(kafka)
        spec = {"minAvailable": len(self.nodes) - 1, "selector": {"matchLabels": selector()}}
        yield manifest("policy/v1", "PodDisruptionBudget", metadata(f"{NAME}-kafka", kafka), spec=spec)
        for pool in pools:
            yield from self.pool_objects(pool)

    def secrets(self, kafka: dict) -> Iterator[dict]:
        def of_ca(name: str, annotations: dict) -> dict:
            return metadata(f"{NAME}-{name}", kafka, "certificate-authority", {"name": "strimzi"}, annotations)

        for name, (key, truststore) in self.cas.items():
            yield secret(of_ca(name, {"ca-key-generation": "0"}), {"ca.key": key})
            yield secret(of_ca(f"{name}-cert", {"ca-cert-generation": "0"}), truststore)
        yield secret(of_ca("trustbundle", {}), {f"{name}.crt": it["ca.crt"] for name, (_, it) in self.cas.items()})
        signed = {"cluster-ca-cert-generation": "0"}
        for name, data in self.operator_keys.items():
            yield secret(metadata(f"{NAME}-{name}-certs", kafka, name, annotations=signed), data)
        for node, data in self.node_keys.items():
            yield secret(metadata(node.name, kafka, annotations=signed | {"clients-ca-cert-generation": "0"}), data)

    def nodes_of(self, pool: dict) -> list[Node]:
        return [it for it in self.nodes if it.pool.name == pool["metadata"]["name"]]

    def pool_objects(self, pool: dict) -> Iterator[dict]:
        name, nodes = pool["metadata"]["name"], self.nodes_of(pool)
        for node in nodes:
            meta = metadata(f"{node.pool.volume}-{node.name}", pool, annotations={"delete-claim": "true"})
            spec = {"accessModes": ["ReadWriteOnce"], "volumeMode": "Filesystem", "resources": {"requests": {"storage": "1Gi"}}}
            yield manifest("v1", "PersistentVolumeClaim", meta, spec=spec)
            data = {
                "server.config": server_config(node, self.nodes),
                "cluster.id": self.cluster_id,
                "metadata.version": METADATA_VERSION,
            }
            yield manifest("v1", "ConfigMap", metadata(node.name, pool, more_labels={"pod-name": node.name}), data=data)
        annotations = {"kafka-version": KAFKA_VERSION, "storage": json.dumps(pool["spec"]["storage"])}
        spec = {"selector": {"matchLabels": selector() | prefixed({"pool-name": name})}, "pods": list(map(self.pod, nodes))}
        yield manifest(
            "core.strimzi.io/v1", "StrimziPodSet", metadata(f"{NAME}-{name}", pool, annotations=annotations), spec=spec
        )

    def pod(self, node: Node) -> dict:
        spec = pod_spec(node, self.image)
        own_labels = {
            "pool-name": node.pool.name,
            "pod-name": node.name,
            "controller": "strimzipodset",
            "controller-name": f"{NAME}-{node.pool.name}",
            "broker-role": str(node.is_broker).lower(),
            "controller-role": str(node.is_controller).lower(),
        }
        annotations = {f"{it}-generation": "0" for it in ("cluster-ca-cert", "cluster-ca-key", "clients-ca-cert")} | {
            "kafka-version": KAFKA_VERSION,
            "configuration-hash": short_hash(server_config(node, self.nodes)),
            "server-cert-hash": short_hash(self.node_keys[node]),
            "revision": short_hash(spec),
        }
        meta = {"name": node.name, "namespace": node.namespace, "labels": labels() | prefixed(own_labels)}
        return manifest("v1", "Pod", meta | {"annotations": prefixed(annotations)}, spec=spec)
