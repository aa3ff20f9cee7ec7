"""The nodes, listeners and broker configuration files of the Strimzi fixture."""

from dataclasses import dataclass

from .source import broker_config

NAME = "shop"
VERSION, KAFKA_VERSION, METADATA_VERSION = "1.2.0", "4.3.1", "4.3-IV0"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"
COMPONENTS = ("kafka", "entity-topic-operator", "entity-user-operator", "kafka-exporter", "cruise-control")
# The lists of Strimzi's manual, with the ECDSA suite that preflight asks for. The spaces reach Kafka's metadata.
TLS_CONFIG = {
    "ssl.cipher.suites": "TLS_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384, TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "ssl.enabled.protocols": "TLSv1.3, TLSv1.2",
}


@dataclass(frozen=True)
class Listener:
    """All use TLS."""

    name: str
    port: int
    port_name: str
    authentication: str = "tls"

    @property
    def kafka_name(self) -> str:
        return f"{self.name.upper()}-{self.port}"


CONTROL_PLANE, REPLICATION = Listener("controlplane", 9090, "tcp-ctrlplane"), Listener("replication", 9091, "tcp-replication")
SCRAM, MTLS = Listener("scram", 9094, "tcp-scram", "scram-sha-512"), Listener("tls", 9093, "tcp-clientstls")
AGENT = Listener("agent", 8443, "tcp-kafkaagent")  # declared, but the fixture runs no agent
CLIENT_LISTENERS = [MTLS, SCRAM]


@dataclass(frozen=True)
class Pool:
    name: str
    replicas: int
    roles: tuple[str, ...] = ("broker", "controller")
    is_jbod: bool = True

    @property
    def volume(self) -> str:
        return "data-0" if self.is_jbod else "data"


@dataclass(frozen=True)
class Node:
    id: int
    pool: Pool
    namespace: str

    @property
    def name(self) -> str:
        return f"{NAME}-{self.pool.name}-{self.id}"

    @property
    def host(self) -> str:
        return f"{self.name}.{NAME}-kafka-brokers.{self.namespace}.svc"

    @property
    def is_broker(self) -> bool:
        return "broker" in self.pool.roles

    @property
    def is_controller(self) -> bool:
        return "controller" in self.pool.roles

    @property
    def listeners(self) -> list[Listener]:
        return [CONTROL_PLANE] * self.is_controller + [REPLICATION, *CLIENT_LISTENERS] * self.is_broker

    def certificate_hosts(self) -> list[str]:
        suffixes = ["", *(f".{self.namespace}{it}" for it in ("", ".svc", ".svc.cluster.local"))]
        services = [f"{NAME}-kafka-{it}{suffix}" for it in ("bootstrap", "brokers") for suffix in suffixes]
        return [*services, self.host, f"{self.host}.cluster.local"]


def listener_config(node: Node, listener: Listener) -> dict[str, str]:
    def placeholder(secret: str, key: str) -> str:
        return f"${{strimzisecrets:{node.namespace}/{secret}:{key}}}"

    config = {
        "ssl.keystore.type": "PEM",
        "ssl.keystore.certificate.chain": placeholder(node.name, f"{node.name}.crt"),
        "ssl.keystore.key": placeholder(node.name, f"{node.name}.key"),
    }
    if listener.authentication == "tls":
        trusted = placeholder(f"{NAME}-trustbundle", "clients-ca.crt" if listener in CLIENT_LISTENERS else "cluster-ca.crt")
        config |= {"ssl.client.auth": "required", "ssl.truststore.type": "PEM", "ssl.truststore.certificates": trusted}
    else:
        config |= {"sasl.enabled.mechanisms": "SCRAM-SHA-512", "scram-sha-512.sasl.jaas.config": f"{SCRAM_MODULE};"}
    return {f"listener.name.{listener.kafka_name.lower()}.{key}": value for key, value in config.items()}


def provider_config(node: Node) -> dict[str, str]:
    apache = "org.apache.kafka.common.config.provider"
    providers = {
        "strimzienv": {"class": f"{apache}.EnvVarConfigProvider", "param.allowlist.pattern": ".*"},
        "strimzisecrets": {"class": "io.strimzi.kafka.KubernetesSecretConfigProvider"},
    }
    if node.is_broker:
        for alias, kind in (("strimzifile", "File"), ("strimzidir", "Directory")):
            providers[alias] = {"class": f"{apache}.{kind}ConfigProvider", "param.allowed.paths": "/opt/kafka"}
    config = {f"config.providers.{alias}.{key}": value for alias, it in providers.items() for key, value in it.items()}
    return {"config.providers": ",".join(providers)} | config


def server_config(node: Node, nodes: list[Node]) -> str:
    log_dir = f"/var/lib/kafka/{node.pool.volume}/kafka-log{node.id}"
    protocols = {it: "SSL" if it.authentication == "tls" else "SASL_SSL" for it in (CONTROL_PLANE, *node.listeners)}
    super_users = [*(f"{NAME}-{it}" for it in COMPONENTS), "cluster-operator"]
    config = {
        "node.id": node.id,
        "process.roles": ",".join(node.pool.roles),
        "controller.listener.names": CONTROL_PLANE.kafka_name,
        "controller.quorum.voters": ",".join(f"{it.id}@{it.host}:{CONTROL_PLANE.port}" for it in nodes if it.is_controller),
        "metadata.log.dir": log_dir,
        "log.dirs": log_dir,
        "listener.security.protocol.map": ",".join(f"{it.kafka_name}:{protocol}" for it, protocol in protocols.items()),
        "listeners": ",".join(f"{it.kafka_name}://0.0.0.0:{it.port}" for it in node.listeners),
        "advertised.listeners": ",".join(f"{it.kafka_name}://{node.host}:{it.port}" for it in node.listeners),
        "sasl.enabled.mechanisms": "",
        "ssl.endpoint.identification.algorithm": "HTTPS",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": ";".join(f"User:CN={it},O=io.strimzi" for it in super_users),
    }
    if node.is_broker:
        config["inter.broker.listener.name"] = REPLICATION.kafka_name
    for listener in protocols:
        config |= listener_config(node, listener)
    config |= provider_config(node) | broker_config(sum(it.is_broker for it in nodes)) | TLS_CONFIG
    return "# Rendered by the test fixture.\n\n" + "".join(f"{key}={value}\n" for key, value in config.items())
