"""A secured cluster loses a topic and then its namespace, and gets both back as docs/operations/continuous-backup.md says."""

import base64
import contextlib
import json
import subprocess
from datetime import UTC, datetime

import kube
import pytest
import yaml
from applications import kcat
from plugin import ottla

pytestmark = pytest.mark.full

# MinIO and the clients are in the tests' own namespace, which survives.
LOST, NAME = f"{kube.NAMESPACE}-lost", "demo"
RECORDS = [f"record-{number:03}" for number in range(300)]


@pytest.fixture
def minio():
    try:
        kube.run(str(kube.ROOT / "kind/minio.sh"), kube.CLUSTER, kube.NAMESPACE, seconds=900)
        yield
    finally:
        delete_namespace()
        kube.kubectl("delete", "--ignore-not-found", "-f", str(kube.ROOT / "kind/minio.yaml"))


def test_a_deleted_topic_and_a_deleted_namespace_are_restored(minio, tmp_path, report):
    app = deploy()
    kcat(app, "-P", "-t", "orders", "-K:", stdin="".join(f"{it}:{it}\n" for it in RECORDS))
    stored = read(app)
    assert len(stored) == len(RECORDS)
    undelete_topic(app, stored)
    change_the_hold()
    refuse_to_overwrite()
    export = export_secrets(tmp_path)
    old_id = status()["clusterId"]

    with consumer(app, tmp_path / "consumed") as consumed:
        kube.until("the consumer has all records", lambda: sorted(consumed()) == RECORDS, 120)
        kube.until("its commit", lambda: plugin("groups").split()[-2:] == ["0", "orders"])
        until_backed_up()
        delete_namespace()
        create_namespace()
        start_and_delete_an_empty_cluster(export, old_id)
        create_with_a_wrong_time(export)
        patch("kafkacluster", NAME, restore={"time": None})
        _, seconds = kube.until("the restore", lambda: condition("Restored").get("status") == "True", 300)
        until_all_ready()
        assert read(app) == stored
        kcat(app, "-P", "-t", "orders", stdin="written later\n")
        kube.until("the same consumer continues", lambda: "written later" in consumed(), 180)
        assert sorted(consumed()) == [*RECORDS, "written later"]
    assert status()["clusterId"] != old_id and old_id in plugin("backup", "list")
    drill()
    report(f"disaster recovery: restored {seconds:.0f} s after spec.restore was corrected")


def deploy():
    """Returns the settings of the user `app`, which are never read again."""
    create_namespace()
    apply(*minio_store())
    kubectl("apply", "-f", str(kube.ROOT / "examples"))
    until_all_ready()
    patch("kafkacluster", NAME, backup={"store": "minio", "retention": "7d", "interval": "2s"})
    until_all_ready()
    until_reason("BackupCurrent", "AsExpected")
    until_reason("BackupHealthy", "AsExpected")
    data = get("secret", "app")["data"]
    keys = {"bootstrap.servers": "bootstrap.servers", "ssl.ca.pem": "cluster-ca.crt", "sasl.password": "password"}
    settings = {setting: base64.b64decode(data[key]).decode() for setting, key in keys.items()}
    return settings | {"security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "app"}


def minio_store():
    store, keys, *_ = yaml.safe_load_all((kube.ROOT / "kind/minio.yaml").read_text())
    store["spec"]["s3"]["endpoint"] = f"http://minio.{kube.NAMESPACE}:9000"
    return store, keys


def undelete_topic(app, stored):
    until_backed_up()
    kubectl("delete", "kafkatopic", "orders")
    kube.until("the deletion", lambda: "orders" not in plugin("topics"), 120)
    apply(topic("orders", {"topic": "misspelled"}))
    assert "misspelled" in until_reason("Ready", "RestoreFailed", "kafkatopic", "orders")
    apply(topic("orders", {}))
    until_all_ready()
    assert read(app) == stored
    until_backed_up()
    assert "Restored the topic copy" in plugin("restore", "topic", "orders", "--new-name", "copy", "--wait")


def change_the_hold():
    def holds():
        return {it["topic"]: it["until"] for it in status().get("restore", {}).get("retentionHolds", [])}

    until = "2099-01-01T00:00:00.000Z"
    plugin("backup", "hold", "--topic", "copy", "--until", until)
    kube.until("the longer hold", lambda: holds().get("copy") == until)
    plugin("backup", "hold", "--end")
    kube.until("the end of all holds", lambda: not holds())


def refuse_to_overwrite():
    with pytest.raises(kube.Refused, match="once the topic exists"):
        patch("kafkatopic", "orders", restore={"topic": "copy"})
    patch("kafkacluster", NAME, restore={"store": "minio"})
    assert "already has a cluster's data" in until_reason("Degraded", "RestoreRefused")
    patch("kafkacluster", NAME, restore=None)
    until_all_ready()


def export_secrets(home):
    def until_secrets(state):
        kube.until(state, lambda: status()["backup"]["secrets"] == state)

    until_secrets("NotExported")
    plugin("backup", "export", str(home / "first.json"))
    until_secrets("Exported")
    apply(kube.user("later", NAME, authentication={"type": "scram-sha-512"}) | {"metadata": {"name": "later"}})
    until_all_ready()
    kubectl("annotate", "kafkacluster", NAME, "example.com/reconcile=now")
    until_secrets("ExportOutdated")
    plugin("backup", "export", str(home / "second.json"))
    until_secrets("Exported")
    return home / "second.json"


def start_and_delete_an_empty_cluster(export, old_id):
    """As a GitOps tool does. The CAs of a cluster with retained PVCs stay behind."""
    objects = json.loads(export.read_text())["items"]
    (cluster,) = [it for it in objects if it["kind"] == "KafkaCluster"]
    del cluster["spec"]["restore"], cluster["metadata"]["annotations"]
    for pool in cluster["spec"]["nodePools"]:
        pool["storage"]["deletionPolicy"] = "Retain"
    apply(*minio_store(), cluster)
    assert old_id in until_reason("Ready", "BackupExists")
    patch("kafkacluster", NAME, backup={"startEmpty": True})
    until_reason("BackupCurrent", "AsExpected")

    with pytest.raises(kube.Refused, match="already exist"):
        plugin("restore", "cluster", str(export), "--replace-secrets")
    kubectl("delete", "kafkacluster", NAME)
    kubectl("delete", "pvc", "-l", f"ottla.dev/cluster={NAME}")
    with pytest.raises(kube.Refused, match="another CA"):
        plugin("restore", "cluster", str(export))


def create_with_a_wrong_time(export):
    objects = json.loads(export.read_text())
    (cluster,) = [it for it in objects["items"] if it["kind"] == "KafkaCluster"]
    cluster["spec"]["restore"]["time"] = "2001-01-01T00:00:00Z"
    with pytest.raises(kube.Refused, match="AlreadyExists"):
        kubectl("create", "-f", "-", stdin=json.dumps(objects))
    assert "another CA" in until_reason("Degraded", "RestoreRefused")

    replaced = get("secret", f"{NAME}-admin-ca")["data"]
    plugin("restore", "cluster", str(export), "--replace-secrets", "--time=2001-01-01T00:00:00Z")
    assert replaced in [it["data"] for it in get("secret", f"--selector=ottla.dev/replaced-for={NAME}")["items"]]
    kube.until("the refusal", lambda: "2001-01-01" in condition("Ready").get("message", ""), 240)
    assert cluster["spec"]["restore"]["clusterId"] in plugin("backup", "list")


def drill():
    until_backed_up()
    assert not condition("DrillSucceeded"), "backup list has counted as a drill"
    patch("kafkacluster", NAME, backup={"drill": {"schedule": "every minute"}})
    until_reason("DrillSucceeded", "DrillNotScheduled")

    kubectl("create", "quota", "no-jobs", "--hard=count/jobs.batch=0")
    patch("kafkacluster", NAME, backup={"drill": {"schedule": "* * * * *"}})
    kube.until("the rejected Job", lambda: "no-jobs" in kubectl("get", "events", "--field-selector=reason=FailedCreate"), 180)
    kubectl("annotate", "--overwrite", "kafkacluster", NAME, "example.com/reconcile=drill")
    assert "no-jobs" in until_reason("DrillSucceeded", "DrillNotStarted")
    kubectl("delete", "quota", "no-jobs")

    until_reason("DrillSucceeded", "AsExpected")
    printed = plugin("backup", "verify")
    assert "A temporary broker restored" in printed and "Found no damage" in printed

    # With frequent points, the brokers would upload the deleted packs again before the drill.
    patch("kafkacluster", NAME, backup={"interval": "1h"})
    until_all_ready()
    kube.until("a point on demand", lambda: plugin("backup", "take-point"), 120)
    packs = f"backups/{status()['clusterId']}/packs"
    delete_objects(packs)
    with pytest.raises(kube.Refused, match="the backup is damaged"):
        plugin("backup", "verify")
    assert packs in until_reason("DrillSucceeded", "DrillFailed")


def delete_objects(prefix):
    volume = json.loads(kube.kubectl("get", "pv", kube.get("pvc", "minio")["spec"]["volumeName"], "-o", "json"))["spec"]
    (pod,) = kube.items("pods", "app=minio")
    path = (volume.get("hostPath") or volume["local"])["path"]
    kube.run("docker", "exec", pod["spec"]["nodeName"], "rm", "-r", f"{path}/kafka/{prefix}")


@contextlib.contextmanager
def consumer(app, output):
    """It ends after one more record than the topic has now."""
    settings = app | {"auto.offset.reset": "earliest", "auto.commit.interval.ms": "500"}
    options = [f"-X{key}={value}" for key, value in settings.items()]
    command = kube.command("exec", "client", "--", "kcat", *options, "-Euq", f"-c{len(RECORDS) + 1}", "-G", "app", "orders")
    with output.open("w") as file, subprocess.Popen(command, stdout=file) as process:
        try:
            yield lambda: output.read_text().splitlines()
        finally:
            process.kill()


def until_backed_up():
    """The status has the newest point only every five minutes, so this asks the brokers."""
    options = ("--bootstrap-server=localhost:9091", "--command-config=/etc/ottla-admin/client.properties", "--output=json")
    now = datetime.now(UTC).timestamp()

    def is_newer():
        found = json.loads(kubectl("exec", f"{NAME}-main-0-0", "-c", "broker", "--", "ottla-tools", "backup", "status", *options))
        return found["newestPoint"] and datetime.fromisoformat(found["newestPoint"]).timestamp() > now + 2

    kube.until("a new restore point", is_newer, 120)


def read(app):
    return sorted(kcat(app, "-C", "-E", "-t", "orders", "-e", "-q", "-f", r"%p %o %T %s\n").splitlines())


def topic(name, restore):
    return kube.topic(name, NAME, restore=restore) | {"metadata": {"name": name}}


def create_namespace():
    kube.kubectl("create", "namespace", LOST)
    kube.kubectl("label", "namespace", LOST, "pod-security.kubernetes.io/enforce=restricted")


def delete_namespace():
    kube.kubectl("delete", "namespace", LOST, "--ignore-not-found", seconds=400)


def until_all_ready():
    kubectl("wait", "kafkaclusters,kafkatopics,kafkausers", "--all", "--for=condition=Ready", "--timeout=390s")


def until_reason(type, reason, *resource):
    """Returns the condition's message."""
    found, _ = kube.until(reason, lambda: (it := condition(type, *resource)).get("reason") == reason and it, 240)
    return found["message"]


def condition(type, kind="kafkacluster", name=NAME):
    return kube.condition(get(kind, name), type)


def status():
    return get("kafkacluster", NAME)["status"]


def get(kind, name):
    return json.loads(kubectl("get", kind, name, "-o", "json"))


def apply(*objects):
    kubectl("apply", "-f", "-", stdin=yaml.safe_dump_all(objects))


def patch(kind, name, **spec):
    kubectl("patch", kind, name, "--type=merge", "-p", json.dumps({"spec": spec}))


def kubectl(*arguments, stdin=""):
    return kube.run(*kube.command(*arguments, namespace=LOST), stdin=stdin, seconds=400)


def plugin(*arguments):
    return ottla(NAME, *arguments, namespace=LOST)
