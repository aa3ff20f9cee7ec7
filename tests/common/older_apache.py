"""Nodes of older Apache Kafka releases. Their jars are downloaded on first use, so the fast tier does not need them."""

import fcntl
import subprocess
from pathlib import Path

import apache
import nodes

POM = Path(__file__).parent.parent / "apache/release.xml"


def jars(version: str) -> Path:
    """Returns the directory with the jars of a release."""
    target = apache.PEERS / f"kafka-{version}"
    target.mkdir(exist_ok=True)
    with (target / ".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        fetched = target / POM.name
        if not fetched.exists() or fetched.read_text() != POM.read_text():
            for stale in target.glob("*.jar"):
                stale.unlink()
            options = [f"-Dkafka.version={version}", f"-DoutputDirectory={target}"]
            subprocess.run(["mvn", "-q", "-B", "-f", POM, "dependency:copy-dependencies", *options], check=True, timeout=600)
            fetched.write_text(POM.read_text())
    return target


def release(version: str) -> type[nodes.Node]:
    """Returns the node class that runs a release."""
    java = ["java", "-Xmx512M", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-cp", f"{jars(version)}/*"]

    class OlderApache(nodes.Apache):
        def command(self) -> list[str]:
            return [*java, "kafka.Kafka", str(self.properties_file)]

        def format(self, *arguments: str) -> None:
            self.write_properties()
            command = [*java, "kafka.tools.StorageTool", "format", "-c", self.properties_file, *arguments]
            subprocess.run(command, check=True, timeout=300)

    return OlderApache
