"""Runs in_pods/clients.py, and compares what its clients saw with what the brokers store."""

import json
from collections import Counter

import kafka_images
import kube

from .namespace import manifest, python_pod
from .source import TOPICS, Source

LIVE_TOPICS = ("orders", "payments")


def differences(acked: list[list], read: list[list]) -> dict[str, list]:
    """Compares records (topic, partition, offset, value). A read record after the last acknowledged one must only be unique."""
    ends = {(topic, partition): offset for topic, partition, offset, _ in acked}
    expected, found = set(map(tuple, acked)), set(map(tuple, read))
    copies = Counter((topic, partition, value) for topic, partition, _, value in read)
    problems = {
        "lost or moved": expected - found,
        "aborted or never sent": {it for it in found - expected if it[2] <= ends[it[:2]]},
        "duplicated": {it for it, count in copies.items() if count > 1},
    }
    return {name: sorted(it)[:10] for name, it in problems.items() if it}


class Load:
    def __init__(self, source: Source):
        self.source, self.namespace = source, source.namespace
        self.secret_keys = {tuple(it[1:].split("/")) for client in source.clients for it in client.values() if it.startswith("@")}

    def start(self) -> None:
        # Two minutes is the Java producer's default. The clients of a single node must outlast its restart.
        timeout_ms = 120_000 if self.source.node_count > 1 else 600_000
        spec = {"clients": self.source.clients, "brokers": self.source.broker_count, "topics": TOPICS, "timeout_ms": timeout_ms}
        secrets = sorted({name for name, _ in self.secret_keys})
        pod = python_pod(kafka_images.python(), "clients", ["clients.py", "load", json.dumps(spec)], secrets)
        pod |= {"restartPolicy": "Never", "activeDeadlineSeconds": 7200}
        self.namespace.apply(manifest("v1", "Pod", {"name": "clients"}, spec=pod))
        kube.until("the clients' pod", lambda: kube.is_ready(self.namespace.get("pod", "clients")), 120)
        kube.until("the first records", lambda: {it[0] for it in self.journal()["consumed"]} == set(LIVE_TOPICS), 240)

    def run(self, *command: str):
        return json.loads(self.namespace.kubectl("exec", "clients", "--", "python3", "clients.py", *command, seconds=400))

    def journal(self) -> dict[str, list]:
        journal = self.run("journal")
        assert not journal["failed"], "\n".join(journal["failed"])
        return journal

    def verify(self) -> str:
        """Checks that all clients make progress, and that each record so far was stored and consumed exactly once."""
        acked = self.journal()["acked"]
        live = [it for it in acked if it[0] in LIVE_TOPICS]
        ends = {(topic, partition): offset for topic, partition, offset, _ in live}
        kube.until("a retention check", lambda: self.run("expire") is None, 120)

        def caught_up():
            journal = self.journal()
            positions = {(topic, partition): offset for topic, partition, offset, _ in journal["consumed"]}
            return all(positions.get(it, -1) > end for it, end in ends.items()) and journal

        journal, _ = kube.until("the group consumes new records from every partition", caught_up, 240)
        assert not (wrong := differences(live, journal["consumed"])), f"consumed: {wrong}"
        assert not (wrong := differences(acked, self.run("stored", "archive", *LIVE_TOPICS))), f"stored: {wrong}"
        return f"{len(acked)} records, none failed, lost or duplicated; the slowest write took {max(journal['seconds']):.1f} s"
