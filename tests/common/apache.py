"""Apache Kafka's command line tools."""

import os
import subprocess
from pathlib import Path

PEERS = Path(os.environ.get("OTTLA_PEERS") or Path.home() / ".cache/ottla/peers")
LOGGING = Path(__file__).parent.parent / "apache/log4j2.properties"


def class_path(earlier: bool = False) -> str:
    """All jars; or those of the release before, with the libraries of this one."""
    if not earlier:
        return f"{PEERS}/kafka/*"
    libraries = [jar for jar in (PEERS / "kafka").glob("*.jar") if not jar.name.startswith(("kafka", "connect-"))]
    return ":".join([f"{PEERS}/kafka-earlier/*", *map(str, sorted(libraries))])


def java(main: str, *arguments: str, heap: str = "256M", earlier: bool = False) -> list[str]:
    """The command line for a class. Flags for a quick start: most tools live a second."""
    archive = PEERS / "kafka" / ("broker.jsa" if main == "kafka.Kafka" else "tools.jsa")
    # Without a log: the JVM would tell of an archive that another one has made.
    shared = [] if earlier else [f"-XX:SharedArchiveFile={archive}", "-Xlog:disable"]
    return [
        "java", f"-Xmx{heap}", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", *shared,
        f"-Dlog4j2.configurationFile={LOGGING}", "-cp", class_path(earlier), main, *arguments,
    ]  # fmt: skip


def tool(main: str, *arguments: str, stdin: str = "", seconds: float = 300, earlier: bool = False) -> str:
    """Runs a tool to its end and returns what it printed; a failure shows all of it."""
    done = subprocess.run(java(main, *arguments, earlier=earlier), input=stdin, capture_output=True, text=True, timeout=seconds)
    if done.returncode != 0:
        raise AssertionError(f"{main} {' '.join(arguments)[:300]} ended with {done.returncode}:\n{done.stdout}\n{done.stderr}")
    return done.stdout


def topics(bootstrap: str, *arguments: str) -> str:
    return tool("org.apache.kafka.tools.TopicCommand", "--bootstrap-server", bootstrap, *arguments)


def configs(bootstrap: str, *arguments: str) -> str:
    return tool("org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", bootstrap, *arguments)


def acls(bootstrap: str, *arguments: str) -> str:
    return tool("org.apache.kafka.tools.AclCommand", "--bootstrap-server", bootstrap, *arguments)


def consumer_groups(bootstrap: str, *arguments: str) -> str:
    return _said("consumer.group.ConsumerGroupCommand", bootstrap, *arguments)


def share_groups(bootstrap: str, *arguments: str) -> str:
    return _said("consumer.group.ShareGroupCommand", bootstrap, *arguments)


def streams_groups(bootstrap: str, *arguments: str) -> str:
    return _said("streams.StreamsGroupCommand", bootstrap, *arguments)


def table(printed: str) -> list[dict[str, str]]:
    """The rows below the first line that begins with GROUP, by its words."""
    lines = [line.split() for line in printed.splitlines() if line.strip()]
    heads = [at for at, words in enumerate(lines) if words[0] == "GROUP"]
    assert heads, printed
    return [dict(zip(lines[heads[0]], words)) for words in lines[heads[0] + 1 :]]


def _said(main: str, bootstrap: str, *arguments: str) -> str:
    """What a tool for groups says, also when it refuses: it ends with 0 after some failures and with 1 after others."""
    command = java(f"org.apache.kafka.tools.{main}", "--bootstrap-server", bootstrap, *arguments)
    done = subprocess.run(command, capture_output=True, text=True, timeout=300)
    return done.stdout + done.stderr
