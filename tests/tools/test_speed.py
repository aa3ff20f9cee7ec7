"""How much faster than Apache's our tools answer and produce. Every command must succeed; `ottla-bench targets` checks the times."""

import resource
import statistics
import time

import apache
import nodes
import pytest
from both import OURS, main_class, run

pytestmark = pytest.mark.full


def measured(command: list) -> tuple[float, float]:
    """Seconds on the clock, and of CPU."""
    cpu = lambda: sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])  # noqa: E731
    began, used = time.monotonic(), cpu()
    assert run(command).status == 0
    return time.monotonic() - began, cpu() - used


def test_answers_and_load(tmp_path, report, record_property):
    node = nodes.first_node(tmp_path, {"log.segment.bytes": "100000000", "log.retention.bytes": "100000000"}).start()

    def both(tool, *arguments, times):
        """Apache's with the JVM's flags of its scripts."""
        words = ("--bootstrap-server", node.bootstrap, *arguments)
        theirs = ["java", "-Xmx512M", "-XX:+UseG1GC", "-cp", apache.class_path(), main_class(tool), *words]
        runs = [[measured(command) for command in (theirs, [OURS, tool, *words])] for _ in range(times)]
        return [[statistics.median(run[side][figure] for run in runs) for side in (0, 1)] for figure in (0, 1)]

    _, (theirs, own) = both(
        "producer-perf-test", "--topic=t", "--num-records=2000000", "--record-size=1000", "--throughput=-1", times=1
    )
    report(f"2,000,000 records of 1,000 bytes: {theirs:.1f} and {own:.1f} CPU-seconds, {theirs / own:.1f} times")
    record_property("speed.tools.producer.cpu_ratio", theirs / own)
    for command in (
        "topics --describe",
        "consumer-groups --list",
        "get-offsets",
        "console-consumer --topic=t --from-beginning --max-messages=1",
    ):
        (theirs, own), _ = both(*command.split(), times=3)
        report(f"{command}: {theirs * 1000:.0f} and {own * 1000:.0f} ms")
        record_property("speed.tools.command.p50_ms", own * 1000)
