"""Strimzi's CRDs, generated from its published jars on first use."""

from pathlib import Path

import kafka_images
import kube
from stores import installed

MODELS = ("kafka.Kafka", "nodepool.KafkaNodePool", "podset.StrimziPodSet", "topic.KafkaTopic", "user.KafkaUser")


def directory() -> Path:
    def generator(target: Path) -> list[str]:
        return [
            "java", "-XX:TieredStopAtLevel=1", "-cp", f"{kafka_images.jars('strimzi-api')}/*", "io.strimzi.crdgenerator.CrdGenerator",
            "--target-kube", "1.16+", "--crd-api-version", "v1", "--api-versions", "v1", "--storage-version", "v1", "--yaml",
            *(f"io.strimzi.api.kafka.model.{it}={target}/{it}.yaml" for it in MODELS),
        ]  # fmt: skip

    return installed("strimzi-crds", kafka_images.POM.read_text() + repr(MODELS), generator)


def install() -> None:
    kube.kubectl("apply", "--server-side", "-f", str(directory()))
    kube.until("Strimzi's kinds are served", lambda: discovered() == len(MODELS))


def uninstall() -> None:
    """Other tests need this, because kubectl resolves `kafkatopics` to Strimzi's kind while it exists."""
    kube.kubectl("delete", "--ignore-not-found", "-f", str(directory()))
    kube.until("Strimzi's kinds are gone", lambda: discovered() == 0)


def discovered() -> int:
    """Refreshes kubectl's discovery cache and ours, and counts Strimzi's kinds."""
    kube.api.cache_clear()
    return kube.kubectl("api-resources", "-o", "name").count(".strimzi.io")
