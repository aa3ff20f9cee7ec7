"""The import's rate and memory, and the clients' pause in a cut-over. `ottla-bench targets` checks the recorded times."""

import os
import re
import shutil
import subprocess
import time
from pathlib import Path

import apache
import backups
import pytest
from confluent_kafka import Producer
from imports import Import, Source, single_source
from nodes import Ottla

pytestmark = [pytest.mark.full, pytest.mark.alone, pytest.mark.timeout(1500)]

RECORD_BYTES = 10_000
MB = 1_000_000


def fill(source: Source, megabytes: int, partitions: int) -> None:
    producer = Producer({"bootstrap.servers": source.bootstrap, "linger.ms": 20, "log_level": 0})
    value = b"x" * RECORD_BYTES
    for number in range(megabytes * MB // RECORD_BYTES):
        producer.produce("events", value, partition=number % partitions)
        if number % 10_000 == 0:
            producer.flush(300)
    assert producer.flush(300) == 0


def consumer_rate(source: Source, megabytes: int) -> float:
    """The MB/s of Kafka's consumer benchmark, without its start and the time to join its group."""
    records = str(megabytes * MB // RECORD_BYTES)
    options = ("--bootstrap-server", source.bootstrap, "--topic", "events", "--num-records", records, "--timeout", "120000")
    # The JVM options of kafka-consumer-perf-test.sh. Those of `apache.java` would slow it down.
    jvm = ("java", "-Xmx512M", "-server", "-XX:+UseG1GC", f"-Dlog4j2.configurationFile={apache.LOGGING}")
    command = [*jvm, "-cp", apache.class_path(), "org.apache.kafka.tools.ConsumerPerformance", *options]
    header, values = subprocess.run(command, capture_output=True, text=True, check=True, timeout=300).stdout.splitlines()[-2:]
    return megabytes / (int(dict(zip(header.split(", "), values.split(", ")))["fetch.time.ms"]) / 1000)


def agent_rate(home: Path, source: Source, megabytes: int) -> float:
    """The MB/s of a single run, with its start and its last writes to the store."""
    with Import(home, source) as run:
        started = time.monotonic()
        run.run("import", "--once")
        rate = megabytes / (time.monotonic() - started)
        assert run.run("list")["bytes"] > megabytes * MB

    shutil.rmtree(home)
    return rate


def test_the_rate_is_recorded_beside_that_of_a_consumer(tmp_path: Path, report, record_property):
    megabytes = 2000
    source = single_source(tmp_path)
    source.create("events", 12)
    fill(source, megabytes, 12)
    os.sync()  # so that neither waits for the source's own writes

    consumer = max(consumer_rate(source, megabytes) for _ in range(2))
    agent = max(agent_rate(tmp_path / "import", source, megabytes) for _ in range(2))

    report(f"import: {agent:.0f} MB/s into a directory, and a consumer reads {consumer:.0f} MB/s")
    record_property("speed.import.rate_ratio", agent / consumer)


def test_the_buffer_bounds_the_memory_with_5000_partitions(tmp_path: Path, report):
    buffer_mib = 32
    source = single_source(tmp_path, Ottla)
    source.create("events", 5000)
    fill(source, 1000, 5000)

    with Import(tmp_path / "import", source) as run:
        run.start_agent("--buffer-bytes", str(buffer_mib << 20))
        run.until_current()
        assert run.metrics()["ottla_import_copied_bytes_total"] > 1000 * MB
        peak_mib = int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{run.agent.pid}/status").read_text())[1]) // 1024

    report(f"import: at most {peak_mib} MiB resident with 5,000 partitions and a buffer of {buffer_mib} MiB")
    assert peak_mib < buffer_mib + 100  # as the manual says


def cut_over_pause(home: Path, source: Source) -> tuple[float, float]:
    """The seconds from the last write to the source to the first write to the new cluster, with the default settings,
    and the MB that the new cluster has yet to download then."""
    with Import(home, source) as run:
        run.start_agent()
        run.until_current()
        fill(source, 1, 12)

        stopped = time.monotonic()
        target = run.new_cluster(run.run("cut-over")).start()
        run.run("compare", "--target-server", target.bootstrap)
        fill(Source([target]), 1, 12)
        pause = time.monotonic() - stopped

    remaining = backups.tool(target, "status")["remainingBytes"] / MB
    target.kill()
    return pause, remaining


def test_the_pause_of_a_cut_over_is_recorded_at_two_sizes(tmp_path: Path, report, record_property):
    source = single_source(tmp_path)
    source.create("events", 12)
    fill(source, 200, 12)
    small, _ = cut_over_pause(tmp_path / "small", source)
    fill(source, 1800, 12)
    large, remaining = cut_over_pause(tmp_path / "large", source)

    report(
        f"import: clients pause for {small:.1f} s with 0.2 GB, and for {large:.1f} s with 2 GB, {remaining:.0f} MB of it left to download"
    )
    record_property("speed.import.pause_ratio", large / small)
