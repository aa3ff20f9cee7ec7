"""Nodes of older Apache Kafka releases. Their jars are downloaded on first use, so the fast tier does not need them."""

import subprocess
from pathlib import Path

import nodes
from stores import installed

POM = Path(__file__).parent.parent / "apache/release.xml"


def jars(version: str) -> Path:
    """Returns the directory with the jars of a release."""
    copy = ["mvn", "-q", "-B", "-f", str(POM), "dependency:copy-dependencies", f"-Dkafka.version={version}"]
    return installed(f"kafka-{version}", POM.read_text(), lambda target: ["timeout", "600", *copy, f"-DoutputDirectory={target}"])


def jvm(version: str) -> list[str]:
    """Returns the command line for a release, up to the main class."""
    return ["java", "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{jars(version)}/*"]


def release(version: str) -> type[nodes.Node]:
    """Returns the node class that runs a release."""
    java = jvm(version)

    class OlderApache(nodes.Apache):
        def command(self) -> list[str]:
            return [*java, "kafka.Kafka", str(self.properties_file)]

        def format(self, *arguments: str) -> None:
            self.write_properties()
            command = [*java, "kafka.tools.StorageTool", "format", "-c", self.properties_file, *arguments]
            subprocess.run(command, check=True, timeout=300)

    return OlderApache
