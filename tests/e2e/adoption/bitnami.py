"""A Helm release with the names and defaults of Bitnami's chart 32: SASL on all listeners, a dynamic quorum and Kafka 4.0."""

import json
from pathlib import Path

import kafka_images
import kube
import older_apache
import pytest

from .namespace import IN_PODS, Namespace
from .source import Source, broker_config

RELEASE = "events"
CHART = str(Path(__file__).parent / "chart")


class Bitnami(Source):
    argument, pod_selector = f"bitnami/{RELEASE}", f"app.kubernetes.io/instance={RELEASE},app.kubernetes.io/name=kafka"
    dropped = ("prepare-config", "serviceAccountName")

    def __init__(self, namespace: Namespace, replicas: int):
        self.namespace, self.node_count, self.broker_count = namespace, replicas, replicas
        settings = {
            "bootstrap.servers": f"{RELEASE}-kafka.{namespace.name}.svc.cluster.local:9092",
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.username": "user1",
            "sasl.password": f"@{RELEASE}-kafka-user-passwords/client-passwords",
        }
        self.clients = [settings | {"sasl.mechanism": it} for it in ("PLAIN", "SCRAM-SHA-256")]

    def helm(self, *arguments: str, stdin: str = "") -> None:
        kube.run(
            "helm", *arguments, "--kube-context", f"kind-{kube.CLUSTER}", "-n", self.namespace.name, stdin=stdin, seconds=360
        )

    def install(self) -> None:
        files = {"/opt/bitnami/start.sh": IN_PODS / "start-bitnami.sh"}
        image = kafka_images.apache("bitnami", "1001", older_apache.jars("4.0.2"), files, "/opt/bitnami/kafka")
        config = {key: str(value) for key, value in broker_config(self.node_count).items()}
        self.values = {"image": image, "controller": {"replicaCount": self.node_count}, "overrideConfiguration": config}
        # As Helm 3 installed the existing releases. Upgrades keep the method.
        self.helm("install", RELEASE, CHART, "--server-side=false", "--values=-", stdin=json.dumps(self.values))

    def reinstall(self) -> None:
        with pytest.raises(kube.Refused, match="invalid ownership metadata"):
            options = ("--rollback-on-failure", "--values=-")
            self.helm("upgrade", "--install", RELEASE, CHART, *options, stdin=json.dumps(self.values))

    def reconcile(self) -> None:
        self.helm("upgrade", RELEASE, CHART, "--reuse-values")

    def uninstall(self) -> None:
        self.helm("uninstall", RELEASE, "--ignore-not-found", "--wait")
