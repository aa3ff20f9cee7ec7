"""The operator's exporter and rules give Kafka Connect workers the metrics that the manual and the dashboard name."""

import hashlib
import json
import re
import urllib.request
from pathlib import Path

import apache
import nodes
import pytest
from programs import Program
from test_connect import Worker, append

pytestmark = pytest.mark.full

ROOT = Path(__file__).resolve().parents[2]
EXPORTER = json.loads((ROOT / "tests/connect-defaults.json").read_text())["exporter"]
EXPORTER_CONFIG = ROOT / "crates/connect/src/workers/metrics.yaml"
METRIC = r"\b(?:kafka_connect|debezium)_\w+"


@pytest.fixture
def scrape(monkeypatch):
    """Gives the next JVM the exporter. Returns a function that reads its series."""
    (jar,) = (apache.PEERS / "exporter").glob("*.jar")
    assert EXPORTER["url"].endswith(f"/{jar.name}")
    assert EXPORTER["checksum"] == f"sha256:{hashlib.sha256(jar.read_bytes()).hexdigest()}"

    address = f"127.0.0.1:{nodes.free_port()}"
    monkeypatch.setenv("JAVA_TOOL_OPTIONS", f"-javaagent:{jar}={address}:{EXPORTER_CONFIG}")

    def series() -> dict[str, float]:
        try:
            with urllib.request.urlopen(f"http://{address}/metrics", timeout=30) as response:
                lines = response.read().decode().splitlines()
        except OSError:
            return {}
        return {name: float(value) for name, value in (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))}

    return series


def assert_has_all_named(series: dict[str, float], prefix: str) -> None:
    files = ["charts/ottla/files/dashboards/cluster.yaml", "docs/operations/connect-workers.md"]
    named = {name for file in files for name in re.findall(METRIC, (ROOT / file).read_text()) if name.startswith(prefix)}
    assert named and named <= {name.partition("{")[0] for name in series}


def test_records_errors_and_skipped_records_are_counted(bootstrap, name, tmp_path, scrape):
    source = tmp_path / "source.txt"
    append(source, 0, 100)
    tolerant = {"value.converter": "org.apache.kafka.connect.json.JsonConverter", "errors.tolerance": "all"}
    expected = {
        'kafka_connect_source_record_write_total{connector="in",task="0"}': 100,
        # JMX quotes a name such as MirrorMaker's.
        'kafka_connect_sink_record_send_total{connector="a->b",task="0"}': 100,
        'kafka_connect_sink_record_send_total{connector="json",task="0"}': 0,
        'kafka_connect_record_errors_total{connector="json",task="0"}': 100,
        'kafka_connect_records_skipped_total{connector="json",task="0"}': 100,
        "kafka_connect_worker_task_count": 3,
    }

    with Worker(tmp_path, bootstrap, name) as worker:
        worker.serves()
        worker.create("in", "Source", file=str(source), topic=name)
        worker.create("a->b", "Sink", file=str(tmp_path / "text.txt"), topics=name)
        worker.create("json", "Sink", file=str(tmp_path / "json.txt"), topics=name, **tolerant)
        worker.until("metrics", lambda: expected.items() <= scrape().items())
        assert_has_all_named(scrape(), "kafka_connect_")


def test_the_newest_kafka_connect_runs_with_the_exporter(bootstrap, name, tmp_path, scrape):
    worker = Worker(tmp_path, bootstrap, name)
    worker.earlier = False
    with worker:
        worker.serves()
        worker.until("rebalance", lambda: scrape().get("kafka_connect_worker_completed_rebalances_total", 0) >= 1)
        assert 'jvm_memory_used_bytes{area="heap"}' in scrape()


def test_debeziums_delay_has_the_labels_of_each_connector(tmp_path, scrape):
    mysql = '{context="streaming",plugin="mysql",server="shop.db"}'
    sql_server = '{context="streaming",database="sales",plugin="sql_server",server="erp",task="0"}'
    expected = {
        f"debezium_millisecondsbehindsource{mysql}": 250,
        f"debezium_millisecondsbehindsource{sql_server}": 7,
        f"debezium_connected{mysql}": 1,
        f"debezium_connected{sql_server}": 0,
    }

    program = Program(tmp_path, str(ROOT / "tests/apache/DebeziumBeans.java"), {})
    with program:
        program.until("metrics", lambda: expected.items() <= scrape().items(), 60)
        assert_has_all_named(scrape(), "debezium_")
