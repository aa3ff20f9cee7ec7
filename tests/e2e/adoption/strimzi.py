"""A secured cluster as Strimzi 1.2 runs it: SCRAM and mTLS listeners, ACLs, users, topics, and PVCs that their pool owns."""

import contextlib
import secrets

import kafka_images
import kube
import pytest

from . import strimzi_crds
from .namespace import IN_PODS, Namespace, manifest, repeating
from .source import TOPICS, Source, broker_config
from .strimzi_certificates import CertificateAuthority
from .strimzi_layout import (
    CLIENT_LISTENERS,
    KAFKA_VERSION,
    METADATA_VERSION,
    MTLS,
    NAME,
    SCRAM,
    SCRAM_MODULE,
    TLS_CONFIG,
    Node,
    Pool,
)
from .strimzi_objects import Renderer, app_labels, owned_by, prefixed, secret, selector
from .strimzi_operator import KAFKAS, PAUSE, POOLS, ClusterOperator, as_text

USERS = "kafkausers.kafka.strimzi.io"
ENTITIES = ("kafkatopics.kafka.strimzi.io", USERS)
ACLS = [
    *({"resource": {"type": "topic", "name": it}, "operations": ["Read", "Write", "Describe"]} for it in TOPICS),
    {"resource": {"type": "group", "name": "shop-", "patternType": "prefix"}, "operations": ["Read"]},
    {"resource": {"type": "transactionalId", "name": "payments"}, "operations": ["Write"]},
    {"resource": {"type": "cluster", "name": NAME}, "operations": ["Describe"]},  # Strimzi ignores this name
]
WITHDRAWN_ACL = {"resource": {"type": "topic", "name": "salaries"}, "operations": ["Write"]}
DROPPED = {"maintenanceTimeWindows": ["* * 0-1 ? * SUN *"], "clientsCa": {"validityDays": 365, "renewalDays": 20}}


def resource(kind: str, name: str, **spec) -> dict:
    labels = {} if kind == "Kafka" else prefixed({"cluster": NAME})
    return manifest("kafka.strimzi.io/v1", kind, {"name": name, "labels": labels}, spec=spec)


def kafka(config: dict) -> dict:
    listeners = [
        {"name": it.name, "port": it.port, "type": "internal", "tls": True, "authentication": {"type": it.authentication}}
        for it in CLIENT_LISTENERS
    ]
    spec = {"version": KAFKA_VERSION, "metadataVersion": METADATA_VERSION, "listeners": listeners}
    spec |= {"authorization": {"type": "simple"}, "config": config | TLS_CONFIG}
    return resource("Kafka", NAME, kafka=spec, entityOperator={"topicOperator": {}, "userOperator": {}}, **DROPPED)


def node_pool(pool: Pool) -> dict:
    volume = {"type": "persistent-claim", "size": "1Gi", "deleteClaim": True}
    storage = {"type": "jbod", "volumes": [volume | {"id": 0, "kraftMetadata": "shared"}]} if pool.is_jbod else volume
    return resource("KafkaNodePool", pool.name, replicas=pool.replicas, roles=pool.roles, storage=storage)


class Strimzi(Source):
    argument, pod_selector = f"strimzi/{NAME}", as_text(selector())
    ca_secret, has_acls = f"{NAME}-cluster-ca-cert", True
    dropped = tuple(DROPPED)

    def __init__(self, namespace: Namespace, *pools: Pool):
        self.namespace, self.pools = namespace, pools
        self.nodes = [Node(id, pool, namespace.name) for id, pool in enumerate(it for it in pools for _ in range(it.replicas))]
        self.node_count, self.broker_count = len(self.nodes), sum(it.is_broker for it in self.nodes)
        host, trust = f"{NAME}-kafka-bootstrap", {"ssl.ca.pem": f"@{self.ca_secret}/ca.crt"}
        password = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "checkout", "sasl.password": "@checkout/password"}
        certificate = {"ssl.certificate.pem": "@billing/user.crt", "ssl.key.pem": "@billing/user.key"}
        self.clients = [
            {"bootstrap.servers": f"{host}:{SCRAM.port}", "security.protocol": "SASL_SSL"} | trust | password,
            {"bootstrap.servers": f"{host}.{namespace.name}.svc:{MTLS.port}", "security.protocol": "SSL"} | trust | certificate,
        ]

    def install(self) -> None:
        strimzi_crds.install()
        files = {"/opt/kafka/kafka_run.sh": IN_PODS / "start-strimzi.sh"}
        image = kafka_images.apache("strimzi", "1001:0", kafka_images.jars("strimzi-broker"), files)
        clients_ca = CertificateAuthority("clients-ca")
        self.operator = ClusterOperator(self.namespace, Renderer(self.nodes, image, clients_ca), kafka_images.python())
        config = broker_config(self.broker_count)
        replicas = config["default.replication.factor"]
        topics = [resource("KafkaTopic", name, partitions=3, replicas=replicas, config=it) for name, it in TOPICS.items()]
        for it in (*map(node_pool, self.pools), kafka(config), *topics):
            self.namespace.apply(it)
        password = secrets.token_hex(16)
        jaas = f'{SCRAM_MODULE} username="checkout" password="{password}";'
        self.create_user("checkout", "scram-sha-512", {"password": password.encode(), "sasl.jaas.config": jaas.encode()})
        self.create_user("billing", "tls", clients_ca.issue("user", "CN=billing") | {"ca.crt": clients_ca.pem})
        self.create_user("contractor", "scram-sha-512", {"password": secrets.token_hex(16).encode()})
        self.namespace.patch(USERS, "billing", {"spec": {"authorization": {"acls": [*ACLS, WITHDRAWN_ACL]}}})

    def create_user(self, name: str, authentication: str, credentials: dict[str, bytes]) -> None:
        spec = {"authentication": {"type": authentication}, "authorization": {"type": "simple", "acls": ACLS}}
        user = self.namespace.apply(resource("KafkaUser", name, **spec))
        manager = "strimzi-user-operator"
        labels = prefixed({"cluster": NAME, "kind": "KafkaUser"}) | app_labels(manager, name, manager)
        self.namespace.apply(secret({"name": name, "labels": labels} | owned_by(user), credentials))

    @contextlib.contextmanager
    def controller(self):
        with contextlib.ExitStack() as self.control_loops:
            for loop in (self.operator.reconcile_kafka, self.operator.reconcile_pod_sets):
                self.control_loops.enter_context(repeating(loop, 2))
            yield

    def is_ready(self) -> bool:
        resources = [it for kind in (KAFKAS, *ENTITIES) for it in self.namespace.items(kind)]
        operators = self.namespace.items("pods", as_text(selector("entity-operator")))
        return all(map(kube.condition, resources)) and any(map(kube.is_ready, operators))

    def entities(self) -> list[tuple[str, str]]:
        return [*(("kafkatopic", it) for it in TOPICS), ("kafkauser", "checkout"), ("kafkauser", "billing")]

    def withdraw_access(self) -> list[str]:
        self.namespace.delete(USERS, "contractor")
        self.namespace.patch(USERS, "billing", {"spec": {"authorization": {"acls": ACLS}}})
        return ["contractor", WITHDRAWN_ACL["resource"]["name"]]

    def reinstall(self) -> None:
        with pytest.raises(kube.Refused, match="Remove its old manifests"):
            self.namespace.apply(kafka({}))

    def reconcile(self) -> None:
        self.namespace.patch(KAFKAS, NAME, {"metadata": {"annotations": {PAUSE: None}}})

    def uninstall(self) -> None:
        self.namespace.kubectl("delete", ",".join([*ENTITIES, POOLS, KAFKAS]), "--all", "--cascade=foreground", "--timeout=120s")
        self.control_loops.close()
        strimzi_crds.uninstall()
