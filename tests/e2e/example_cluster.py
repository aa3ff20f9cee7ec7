"""The cluster, topic and user of `kubectl apply -f examples/`, with clients."""

import json
from pathlib import Path

import kube
import yaml
from applications import kcat, librdkafka
from proof import BESIDE, Load

ALL_ACLS = [{"resource": {"type": it, "name": "*"}, "operations": ["All"]} for it in ("topic", "group")]


class ExampleCluster:
    def __init__(self, source: Path, name: str):
        """Applies the examples and waits for them. Only the cluster's name changes, because other tests share a `demo`."""
        self.name, self.records = name, []
        resources = [yaml.safe_load(it.read_text().replace(": demo", f": {name}")) for it in source.glob("examples/*.yaml")]
        authorization = {"type": "simple", "acls": ALL_ACLS}
        resources.append(kube.user("load", name, authentication={"type": "scram-sha-512"}, authorization=authorization))
        resources.sort(key=lambda it: it["kind"])  # the cluster first, as in the directory
        kube.apply(*resources)
        for it in resources:
            kube.until_ready(it["kind"].lower(), it["metadata"]["name"], 240)
        # Read once, as applications do: the test fails if the operator replaces a CA or a password.
        self.app, self.admin = map(librdkafka, ("app", "load"))
        self.until_stable([0, 1, 2])

    def status(self) -> dict:
        return kube.get("kafkacluster", self.name)["status"]

    def images(self) -> set[str]:
        return kube.images(self.name)

    def partitions(self) -> list[dict]:
        return [it for topic in json.loads(kcat(self.admin, "-L", "-J"))["topics"] for it in topic["partitions"]]

    def until_stable(self, ids: list[int]) -> None:
        """Exactly these nodes run, no replica is moving, and all replicas are in sync."""

        def has_nodes():
            status = self.status()
            return [it["id"] for it in status["nodes"]] == ids and len(status["voters"]) >= 3 and "reassignment" not in status

        kube.until(f"nodes {ids}", has_nodes, 300)
        kube.until_settled(self.name, 300)
        kube.until("full ISRs", lambda: all(len(it["isrs"]) == len(it["replicas"]) == 3 for it in self.partitions()), 120)

    def round_trip(self, step: str) -> None:
        """Produces new records. The consumer group must get only those, and the topic must still have all earlier ones."""
        records = [f"{step}-{number:02}" for number in range(30)]
        self.records += records
        keyed = "".join(f"{it}:{it}\n" for it in records)
        kcat(self.app, "-P", "-E", "-t", "orders", "-K:", "-X", "enable.idempotence=true", stdin=keyed)
        by_group = kcat(self.app, "-G", "app", "-E", "-X", "auto.offset.reset=earliest", "-e", "-q", "orders")
        assert sorted(by_group.split()) == records
        assert sorted(kcat(self.app, "-C", "-E", "-t", "orders", "-e", "-q").split()) == sorted(self.records)

    def load(self) -> Load:
        settings = [f"--client={key}={value}" for key, value in self.admin.items()]
        load = Load(self.name, *BESIDE, "--topic=load", "--seconds=1200", *settings)
        kube.until("the load is stored", lambda: kcat(self.admin, "-C", "-t", "load", "-c1", "-e", "-q", "-f", "%o"))
        return load
