"""Strimzi's CRDs, generated from its published jars on first use."""

import os
import re
import shutil
from pathlib import Path

import kafka_images
import kube
from stores import installed

MODELS = ("kafka.Kafka", "nodepool.KafkaNodePool", "podset.StrimziPodSet", "topic.KafkaTopic", "user.KafkaUser")


def java_21() -> str:
    candidates = [f"{os.environ.get('JAVA_HOME', '')}/bin/java", "java", *Path("/usr/lib/jvm").glob("*/bin/java")]
    for java in filter(None, map(shutil.which, map(str, candidates))):
        release = Path(java).resolve().parent.parent / "release"
        if release.exists() and int(re.search(r'JAVA_VERSION="(\d+)', release.read_text())[1]) >= 21:
            return java
    assert shutil.which("micromamba"), (
        "Strimzi's CRD generator needs Java 21 or newer: set JAVA_HOME to one, or install micromamba"
    )
    create = ["micromamba", "create", "-qy", "--override-channels", "-c", "conda-forge", "openjdk=21"]
    return str(installed("java-21", "21", lambda target: [*create, "-p", str(target)]) / "bin/java")


def directory() -> Path:
    def generator(target: Path) -> list[str]:
        return [
            java_21(), "-XX:TieredStopAtLevel=1", "-cp", f"{kafka_images.jars('strimzi-api')}/*", "io.strimzi.crdgenerator.CrdGenerator",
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
