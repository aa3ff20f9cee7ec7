"""The safeguards and the operation of Kafka Connect workers, with the file connectors on the secured cluster of the examples."""

import json
import re
import time

import httpx
import kafka_images
import kube
import pipelines
import plugin_server
import pytest
from pipelines import resource, until_equal

pytestmark = pytest.mark.full

WORKER = "files-connect-0"
# Two intervals of offset.flush.interval.ms, after which a source has stored its progress.
COMMIT_SECONDS = 20


@pytest.fixture
def owner():
    with pipelines.secured_cluster(f"{kube.NAMESPACE}-connect-workers") as namespace:
        yield namespace


def lines(count):
    return [f"line {number}" for number in range(1, count + 1)]


def start(owner, objects):
    """Runs the file example until both connectors have committed its three lines."""
    owner.apply(*objects.values())
    owner.until("kafkaconnect", "files")
    owner.until("kafkaconnector", "lines-source")
    owner.until("kafkaconnector", "lines-sink")
    owner.until_printed([1, 2, 3])
    kube.until("the source has committed", lambda: '"position":21' in owner.connector_command("offsets", "lines-source"))
    kube.until("the sink has committed", lambda: re.search(r"lines-0 +3\b", owner.connector_command("offsets", "lines-sink")))


def message(found):
    return kube.condition(found)["message"]


def assert_a_rejected_config_names_the_property(owner, source):
    config = source["config"] | {"transforms": "route", "transforms.route.type": "org.example.Missing"}
    owner.apply(resource("KafkaConnector", "misspelled", **source | {"config": config}))

    assert "transforms.route.type" in message(owner.until("kafkaconnector", "misspelled", "InvalidConfig"))
    owner.kubectl("delete", "kafkaconnector", "misspelled", "--timeout=3m")


def assert_a_tolerant_source_needs_its_topics(owner, source, application):
    owner.apply(resource("KafkaTopic", "copies", cluster="demo", partitions=1))
    owner.until("kafkatopic", "copies")
    config = source["config"] | {"topic": "copies"}

    owner.apply(resource("KafkaConnector", "copy", **source | {"config": config, "writes": []}))
    refused = owner.until("kafkaconnector", "copy", "InvalidSpec")
    assert "spec.writes" in message(refused)
    assert "state" not in refused["status"]

    owner.patch("kafkaconnector", "copy", spec={"writes": ["lines"]})
    assert "topic copies" in message(owner.until("kafkaconnector", "copy", "RecordsDropped"))
    kube.until("the source is stopped", lambda: owner.get("kafkaconnector", "copy")["status"].get("state") == "Stopped", 120)

    # Another file has no offset, whatever the source has committed for the dropped records.
    owner.patch("kafkaconnector", "copy", spec={"writes": ["copies"], "config": {"file": "/mnt/input/other.txt"}})
    owner.until("kafkaconnector", "copy")
    until_equal("the resumed source writes", lambda: application.values("copies"), ["other"])
    owner.kubectl("delete", "kafkaconnector", "copy", "--timeout=3m")


def assert_deleted_connectors_wait_for_their_resources(owner, objects, application):
    def started_tasks():
        return set(re.findall(r"Creating task (\S+)", owner.kubectl("logs", WORKER)))

    connectors = [objects["lines-source"], objects["lines-sink"]]
    deleted = {"apiVersion": "v1", "kind": "List", "items": [objects["files"], *connectors]}
    owner.kubectl("delete", "-f", "-", "--timeout=3m", stdin=json.dumps(deleted))
    kube.until("the worker is gone", lambda: not owner.workers("files"), 180)

    objects["files-input"]["data"]["lines.txt"] = "".join(f"{line}\n" for line in lines(100))
    owner.apply(objects["files-input"], objects["files"])
    owner.until("kafkaconnect", "files")
    time.sleep(COMMIT_SECONDS)
    assert not started_tasks()

    owner.apply(*connectors)
    until_equal("the topic has each line once", lambda: application.values("lines"), lines(100))
    owner.until_printed(list(range(4, 101)))
    assert started_tasks() == {"lines-source-0", "lines-sink-0"}


def test_a_tolerant_source_drops_no_record_unnoticed(owner):
    objects = pipelines.example("files")
    objects["files-input"]["data"]["other.txt"] = "other\n"
    # The operator cannot know the values of this provider, so it withholds the workers' messages.
    provider = "org.apache.kafka.common.config.provider.FileConfigProvider"
    objects["files"]["spec"]["config"] |= {"config.providers": "file", "config.providers.file.class": provider}
    source = objects["lines-source"]["spec"]
    source["config"]["errors.tolerance"] = "all"
    application = pipelines.Application(owner)
    start(owner, objects)

    assert_a_rejected_config_names_the_property(owner, source)
    assert_a_tolerant_source_needs_its_topics(owner, source, application)
    assert_deleted_connectors_wait_for_their_resources(owner, objects, application)


def assert_metrics_count_the_records(owner):
    def are_counted():
        with owner.forwarding(WORKER, 9404) as address:
            text = httpx.get(f"http://{address}/metrics", timeout=60, trust_env=False).raise_for_status().text
        counts = re.findall(r'^kafka_connect_(\w+)_total\{connector="([\w-]+)",task="0"\} 3\.0$', text, re.MULTILINE)
        return {("source_record_write", "lines-source"), ("sink_record_read", "lines-sink")} <= set(counts)

    kube.until("the metrics count three records for each connector", are_counted)


def assert_only_the_named_logger_is_verbose(owner):
    loggers = set(re.findall(r"^\S+ \S+ DEBUG .*\((\w+)\)$", owner.kubectl("logs", WORKER), re.MULTILINE))
    assert "FileStreamSourceTask" in loggers
    assert all(logger.startswith("FileStream") for logger in loggers), loggers


def assert_the_sink_continues_from_edited_offsets(owner, file):
    owner.patch("kafkaconnector", "lines-sink", spec={"state": "stopped"})
    owner.until("kafkaconnector", "lines-sink")

    file.write_text(re.sub(r"(lines-0 +)3\b", r"\g<1>1", owner.connector_command("offsets", "lines-sink")))
    owner.connector_command("set-offsets", "lines-sink", str(file), "--yes")

    owner.patch("kafkaconnector", "lines-sink", spec={"state": "running"})
    owner.until_printed([1, 2, 3, 2, 3])


def assert_a_wrong_checksum_restarts_no_worker(owner, connect, file):
    before = owner.workers("files")
    checksum = file["checksum"]

    file["checksum"] = f"sha256:{'0' * 64}"
    owner.apply(connect)
    failure = message(owner.until("kafkaconnect", "files", "DownloadFailed"))
    assert file["url"].rpartition("/")[2] in failure
    assert checksum in failure
    assert kube.is_ready(owner.get("pod", WORKER))
    owner.until("kafkaconnector", "lines-source")

    file["checksum"] = checksum
    owner.apply(connect)
    owner.until("kafkaconnect", "files")
    assert owner.workers("files") == before


def assert_scaling_adds_a_worker(owner):
    before = owner.workers("files")
    owner.kubectl("scale", "kafkaconnects.ottla.dev/files", "--replicas=2")

    kube.until("both workers are healthy", lambda: owner.get("kafkaconnect", "files")["status"].get("readyWorkers") == "2/2", 420)
    assert before < owner.workers("files")

    def allowed_evictions():
        return owner.get("poddisruptionbudgets", "files-connect")["status"]["disruptionsAllowed"]

    kube.until("one worker at a time may be evicted", lambda: allowed_evictions() == 1)


def test_workers_with_plugins_are_monitored_and_operated(owner, tmp_path):
    objects = pipelines.example("files")
    connect = objects["files"]
    (downloaded,) = pipelines.manifests("debezium")["pipes"]["spec"]["plugins"]
    image = pipelines.plugin_image(next(kafka_images.jars("connect").glob("connect-file-*.jar")))
    del connect["spec"]["config"]["plugin.path"]
    connect["spec"] |= {
        "plugins": [downloaded, {"name": "file", "image": image, "copyFrom": "/plugin"}],
        "metrics": {"enabled": True, "exporter": pipelines.DEFAULTS["exporter"]},
        "loggers": {"org.apache.kafka.connect.file": "DEBUG"},
    }
    plugin_server.serve(owner, connect)
    start(owner, objects)

    assert (
        "io.debezium.connector.postgresql.PostgresConnector" in owner.get("kafkaconnect", "files")["status"]["connectorClasses"]
    )
    assert_metrics_count_the_records(owner)
    assert_only_the_named_logger_is_verbose(owner)
    assert_the_sink_continues_from_edited_offsets(owner, tmp_path / "offsets")
    assert_a_wrong_checksum_restarts_no_worker(owner, connect, downloaded["files"][0])
    assert_scaling_adds_a_worker(owner)
