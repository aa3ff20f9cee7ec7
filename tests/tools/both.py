"""Runs a tool by its name: Apache Kafka's, or ours."""

import json
import subprocess
from pathlib import Path
from typing import NamedTuple

import apache
import nodes

OURS = Path(nodes.BINARY).with_name("ottla-tools")
CLASSES = {
    "acls": "AclCommand", "broker-api-versions": "BrokerApiVersionsCommand", "cluster": "ClusterTool", "configs": "ConfigCommand",
    "client-metrics": "ClientMetricsCommand",
    "console-consumer": "consumer.ConsoleConsumer", "console-producer": "ConsoleProducer",
    "console-share-consumer": "consumer.ConsoleShareConsumer",
    "consumer-groups": "consumer.group.ConsumerGroupCommand", "consumer-perf-test": "ConsumerPerformance",
    "delegation-tokens": "DelegationTokenCommand", "delete-records": "DeleteRecordsCommand", "dump-log": "DumpLogSegments",
    "features": "FeatureCommand", "get-offsets": "GetOffsetShell", "groups": "GroupsCommand",
    "leader-election": "LeaderElectionCommand", "log-dirs": "LogDirsCommand", "metadata-quorum": "MetadataQuorumCommand",
    "producer-perf-test": "ProducerPerformance", "reassign-partitions": "reassign.ReassignPartitionsCommand", "storage": "",
    "share-consumer-perf-test": "ShareConsumerPerformance", "share-groups": "consumer.group.ShareGroupCommand",
    "streams-groups": "streams.StreamsGroupCommand",
    "topics": "TopicCommand", "transactions": "TransactionsCommand",
    "verifiable-consumer": "VerifiableConsumer", "verifiable-producer": "VerifiableProducer",
    "verifiable-share-consumer": "VerifiableShareConsumer",
}  # fmt: skip


class Outcome(NamedTuple):
    status: int
    stdout: str
    stderr: str


def main_class(tool: str) -> str:
    return f"org.apache.kafka.tools.{CLASSES[tool]}" if CLASSES[tool] else "kafka.tools.StorageTool"


def run(command: list, stdin: str = "") -> Outcome:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=120)
    return Outcome(done.returncode, done.stdout, done.stderr)


def ours(tool: str, *arguments: str, stdin: str = "") -> Outcome:
    return run([OURS, tool, *arguments], stdin)


def said(tool: str, *arguments: str, stdin: str = "") -> str:
    """What ours prints. It must succeed."""
    outcome = ours(tool, *arguments, stdin=stdin)
    assert outcome.status == 0, outcome
    return outcome.stdout


def objects(tool: str, *arguments: str) -> list[dict]:
    return [json.loads(line) for line in said(tool, "-o", "json", *arguments).splitlines()]


class Jvm:
    """Apache's tools. They share a JVM, whose start would cost a second for each command."""

    def __init__(self):
        command = apache.java(str(apache.LOGGING.with_name("Resident.java")), heap="1G")
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def __call__(self, tool: str, *arguments: str, stdin: str = "", alone: bool = False) -> Outcome:
        """`alone`: in a JVM of its own, for a tool that ends the JVM itself."""
        if alone or tool.startswith("verifiable"):
            return run(apache.java(main_class(tool), *arguments), stdin)
        print(json.dumps({"main": main_class(tool), "arguments": arguments, "stdin": stdin}), file=self.process.stdin, flush=True)
        return Outcome(**json.loads(self.process.stdout.readline()))
