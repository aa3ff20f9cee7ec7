"""Compiles Clients.java."""

import subprocess
from pathlib import Path

import apache


def build(directory: Path) -> list[str]:
    """Returns the command that starts it."""
    jars = ":".join(map(str, apache.PEERS.glob("kafka/kafka-clients-*.jar")))
    options = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-cp", jars, "-d", directory]
    subprocess.run(["javac", *options, Path(__file__).with_name("Clients.java")], check=True)

    command = apache.java("Clients")
    command[command.index("-cp") + 1] += f":{directory}"
    return command
