"""The steps of an adoption test. Each asserts its own result, and `verify` asserts what must hold after all of them."""

import time
from collections import Counter

import kube
import plugin
import pytest
from cryptography import x509
from test_image_upgrade import same_image_renamed

from .load import Load
from .namespace import is_deleted
from .source import TOPICS, Source

CLUSTER = "adopted"
OURS = f"ottla.dev/cluster={CLUSTER}"
KEPT_KINDS = ("pvc", "services")


def claims(pod: dict) -> set[str]:
    return {it["persistentVolumeClaim"]["claimName"] for it in pod["spec"].get("volumes", []) if "persistentVolumeClaim" in it}


def uids(objects: list[dict]) -> dict[str, str]:
    return {it["metadata"]["name"]: it["metadata"]["uid"] for it in objects}


class Adoption:
    def __init__(self, source: Source):
        self.source, self.namespace, self.load = source, source.namespace, Load(source)

    def start(self) -> None:
        """Waits for the old cluster, starts its clients and records what must not change."""
        self.until_source_runs()
        self.load.start()
        self.until_in_sync()
        self.identity = self.load.run("describe", *TOPICS)
        self.addresses = self.identity.pop("addresses")
        assert (self.identity["idle_offsets"], self.identity["enforces_acls"]) == ([1, 2, 3], self.source.has_acls), self.identity
        self.kept = {kind: uids(self.namespace.items(kind)) for kind in KEPT_KINDS}
        self.first_credentials, self.first_objects = self.credentials(), self.objects()
        self.first_ca = self.source.ca_secret and self.namespace.secret(self.source.ca_secret)["ca.crt"]

    def verify(self) -> str:
        summary = self.load.verify()
        identity = self.load.run("describe", *TOPICS)
        addresses = identity.pop("addresses")
        assert self.addresses.items() <= addresses.items(), f"advertised {addresses}, expected {self.addresses}"
        assert identity == self.identity, f"found {identity}, expected {self.identity}"
        assert self.credentials() == self.first_credentials, "a client's Secret has changed"
        if self.source.ca_secret:
            assert set(self.load.run("tls12")) == {"TLSv1.2"}
        for kind, kept in self.kept.items():
            missing = kept.items() - uids([it for it in self.namespace.items(kind) if not is_deleted(it)]).items()
            assert not missing, f"deleted or replaced {kind}: {missing}"
        return summary

    def check_pods(self) -> None:
        """Must hold at any moment, so the tests call it from a thread."""
        pods = [it for it in self.namespace.items("pods") if it["status"]["phase"] in ("Pending", "Running")]
        users = Counter(claim for it in pods for claim in claims(it))
        assert all(it == 1 for it in users.values()), f"{time.strftime('%T')}: two pods share a PVC: {users}"
        running = {claim for it in pods if it["status"]["phase"] == "Running" and not is_deleted(it) for claim in claims(it)}
        down = self.kept["pvc"].keys() - running
        assert len(down) <= 1, f"{time.strftime('%T')}: several nodes are down: {down}"

    def dry_run(self) -> None:
        plan = self.command("--dry-run")
        assert all(it in plan for it in (*self.kept["pvc"], *self.source.dropped)), plan
        self.assert_untouched()

    def refuse_downtime(self) -> None:
        with pytest.raises(kube.Refused, match="use --allow-downtime"):
            self.command()
        self.assert_untouched()

    def adopt_one(self) -> None:
        self.command("--nodes=1")
        self.assert_adopted(1)

    def interfere(self) -> None:
        """Unpauses Strimzi or runs `helm upgrade`. Whether or not that is rejected, no pod may start or stop."""
        before = uids(self.old_pods() + self.new_pods())
        try:
            self.source.reconcile()
        except kube.Refused as error:
            assert "ValidatingAdmissionPolicy" in str(error), error
        time.sleep(20)  # to show that nothing happens
        after = uids([it for it in self.old_pods() + self.new_pods() if not is_deleted(it)])
        assert after == before, f"the pods changed from {before} to {after}"

    def adopt(self) -> None:
        self.command(*(["--allow-downtime"] if self.source.node_count == 1 else []))
        self.assert_adopted(self.source.node_count)

    def roll_back(self) -> None:
        self.command("--rollback")
        self.until_source_runs()
        self.until_in_sync()
        self.assert_untouched()
        kube.until("the previous manager can write again", lambda: self.source.reconcile() is None)

    def refuse_to_commit_drift(self) -> None:
        """A dynamic setting that is newer than preflight must reach the spec first."""
        key, value = "log.retention.bytes", "99000000000"
        assert "orders" in plugin.ottla(CLUSTER, "topics", namespace=self.namespace.name)
        self.tool("kafka-configs.sh", "--alter", "--entity-type=brokers", "--entity-default", f"--add-config={key}={value}")
        with pytest.raises(kube.Refused, match=f"{key}={value}"):
            self.command("--commit")
        self.namespace.patch("kafkacluster", CLUSTER, {"spec": {"config": {key: value}}})

    def commit(self) -> None:
        entities = self.source.entities()
        withdrawn = self.source.withdraw_access()
        assert all(it in self.access() for it in withdrawn)
        self.command("--commit")
        self.until_settled(self.source.node_count)
        assert not [it for it in withdrawn if it in self.access()]
        assert "ssl." not in self.tool("kafka-configs.sh", "--describe", "--entity-type=brokers", "--entity-name=0")
        for kind, name in entities:
            ready = lambda: kube.condition(self.namespace.get(f"{kind}.ottla.dev", name)).get("status") == "True"  # noqa: E731
            kube.until(f"{kind} {name} is ready", ready, 180)
        spec, manifests = self.cluster()["spec"], plugin.ottla(CLUSTER, "manifests", namespace=self.namespace.name)
        for _ in range(2):
            kube.run(*kube.command("apply", "--filename=-", namespace=self.namespace.name), stdin=manifests)
        assert self.cluster()["spec"] == spec
        with pytest.raises(kube.Refused, match="adoption"):
            self.command("--rollback")

    def run_old_pipeline(self) -> None:
        self.source.reinstall()
        assert self.kept["services"].items() <= uids(self.namespace.items("services", OURS)).items()
        for name in self.kept["services"]:
            with pytest.raises(kube.Refused, match="first remove its annotation"):
                self.namespace.delete("service", name)

    def allow_garbage_collection(self) -> None:
        name = min(self.kept["services"])
        uid = self.namespace.get("configmap", "programs")["metadata"]["uid"]
        owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "programs", "uid": uid}
        self.namespace.patch("service", name, {"metadata": {"ownerReferences": [owner]}})
        self.namespace.kubectl("delete", "service", name, "--dry-run=server")
        self.namespace.patch("service", name, {"metadata": {"ownerReferences": None}})

    def delete_old_resources(self) -> None:
        self.source.uninstall()
        time.sleep(10)  # to show that garbage collection deletes nothing
        self.assert_adopted(self.source.node_count)

    def scale_up(self) -> None:
        self.scale(+1)

    def scale_down(self) -> None:
        self.scale(-1)

    def upgrade(self) -> None:
        image = same_image_renamed()
        self.namespace.patch("kafkacluster", CLUSTER, {"spec": {"image": image}})
        expected = [image] * self.source.node_count
        kube.until("the new image", lambda: [it["spec"]["containers"][0]["image"] for it in self.new_pods()] == expected, 600)
        self.until_settled(self.source.node_count)

    def renew_certificates(self) -> None:
        """The imported CA is due for renewal by its age. Deleting the nodes' Secrets forces the renewal of their certificates."""
        if self.first_ca:
            self.until_ca_is_renewed()
        pods = uids(self.new_pods())
        served = set(self.load.run("certificates")) if self.first_ca else set()
        for name in (f"{it.removesuffix('-0')}-admin" for it in pods):
            previous = self.namespace.secret(name)["tls.crt"]
            self.namespace.delete("secret", name)
            kube.until(f"a new certificate in {name}", lambda: self.namespace.secret(name).get("tls.crt", previous) != previous)
        if served:
            kube.until("brokers present new certificates", lambda: served.isdisjoint(self.load.run("certificates")), 240)
        kube.until("nodes load their Secrets", lambda: "pendingNodes" not in self.cluster()["status"]["security"], 240)
        assert uids(self.new_pods()) == pods, "the renewal restarted a node"

    def command(self, *options: str) -> str:
        # The JVMs of the remaining Apache nodes cache an address for 30 seconds.
        arguments = ("adopt", self.source.argument, "--yes", "--settle=30", *options)
        output = plugin.ottla(CLUSTER, *arguments, namespace=self.namespace.name, seconds=1800)
        print(output)
        return output

    def tool(self, name: str, *arguments: str) -> str:
        connection = ("--bootstrap-server=localhost:9091", "--command-config=/etc/ottla-admin/client.properties")
        return self.namespace.kubectl("exec", self.new_pods()[0]["metadata"]["name"], "--", name, *connection, *arguments)

    def access(self) -> str:
        return self.tool("kafka-acls.sh", "--list") + self.tool("kafka-configs.sh", "--describe", "--entity-type=users")

    def cluster(self) -> dict | None:
        return self.namespace.get("kafkacluster", CLUSTER)

    def old_pods(self) -> list[dict]:
        return self.namespace.items("pods", self.source.pod_selector)

    def new_pods(self) -> list[dict]:
        return [it for it in self.namespace.items("pods", OURS) if it["metadata"]["name"].startswith(CLUSTER) and claims(it)]

    def credentials(self) -> dict:
        """Omits the truststore, in which the CA certificate is renewed."""
        return {
            (name, key): self.namespace.secret(name).get(key)
            for name, key in self.load.secret_keys
            if name != self.source.ca_secret
        }

    def objects(self) -> dict[str, dict]:
        """Returns the fields that a rollback must restore."""
        return {
            f"{kind}/{it['metadata']['name']}": {"spec": it.get("spec"), "data": it.get("data")}
            | {key: it["metadata"].get(key) for key in ("ownerReferences", "labels")}
            for kind in (*KEPT_KINDS, "secrets", "statefulsets", "deployments", "networkpolicies", "pdb")
            for it in self.namespace.items(kind, "owner!=helm")
        }

    def assert_untouched(self) -> None:
        assert self.cluster() is None and not self.new_pods(), "the KafkaCluster or its pods exist"
        objects = self.objects()
        for name, expected in self.first_objects.items():
            assert objects.get(name) == expected, f"{name} is {objects.get(name)}, expected {expected}"

    def assert_adopted(self, count: int) -> None:
        old, new = self.old_pods(), self.new_pods()
        assert (len(old), len(new)) == (self.source.node_count - count, count), list(uids(old + new))
        assert set().union(*map(claims, old + new)) == set(self.kept["pvc"]), "the nodes do not use the original PVCs"

    def scale(self, change: int) -> None:
        def brokers():
            return len({replica for it in self.load.run("partitions") for replica in it["replicas"]})

        pools, expected = self.cluster()["spec"]["nodePools"], brokers() + change
        next(it for it in pools if "broker" in it["roles"])["replicas"] += change
        self.namespace.patch("kafkacluster", CLUSTER, {"spec": {"nodePools": pools}})
        self.until_settled(sum(it["replicas"] for it in pools))
        kube.until(f"replicas on {expected} brokers", lambda: brokers() == expected, 300)

    def until_source_runs(self) -> None:
        def runs():
            return sum(map(kube.is_ready, self.old_pods())) == self.source.node_count and self.source.is_ready()

        kube.until(f"{self.source.argument} is ready", runs, 600)

    def until_in_sync(self) -> None:
        kube.until("full ISRs", lambda: all(set(it["isr"]) == set(it["replicas"]) for it in self.load.run("partitions")), 240)

    def until_settled(self, nodes: int) -> None:
        def is_settled():
            cluster, ready = self.cluster(), list(map(kube.is_ready, self.new_pods()))
            conditions = [kube.condition(cluster, it).get("status") for it in ("Ready", "Progressing")]
            return ready == [True] * nodes and conditions == ["True", "False"] and "reassignment" not in cluster["status"]

        kube.until(f"{nodes} ready nodes and no change in progress", is_settled, 600)
        self.until_in_sync()

    def until_ca_is_renewed(self) -> None:
        first = x509.load_pem_x509_certificate(self.first_ca)

        def is_renewed():
            trusted = x509.load_pem_x509_certificates(self.namespace.secret(self.source.ca_secret)["ca.crt"])
            successors = [it for it in trusted if (it.subject, it.public_key()) == (first.subject, first.public_key())]
            return any(it.not_valid_after_utc > first.not_valid_after_utc for it in successors)

        kube.until(f"{self.source.ca_secret} has a renewed CA with the same key", is_renewed, 240)
