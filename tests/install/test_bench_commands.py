"""Short runs of the `ottla-bench` commands that a release and its figures depend on."""

import json
import subprocess
import time
from pathlib import Path

import nodes
import pytest
from containers import run

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

BENCH = Path(nodes.BINARY).with_name("ottla-bench")
MB = 1_000_000


def quick(command: str, directory: Path, *options) -> list:
    return [BENCH, command, "--quick", f"--ottla={nodes.BINARY}", f"--port={nodes.FIRST_PORT}", f"--disk={directory}", *options]


def test_the_training_mix_runs(tmp_path):
    run(*quick("train", tmp_path), seconds=850)


def test_the_training_fails_if_a_node_writes_no_profile(tmp_path):
    done = subprocess.run(quick("train", tmp_path, f"--profiles={tmp_path}"), capture_output=True, text=True)

    assert done.returncode == 1 and "a node exited without writing" in done.stderr


def test_a_comparison_rotates_and_reports_builds_noise_latency_and_the_backlog(tmp_path):
    options = f"--before={nodes.BINARY}", "--pairs=2", "--loads=4x1-sessionless,4xbacklog", f"--output={tmp_path}"
    done = subprocess.run(quick("production", tmp_path, *options), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr

    order = [line.rpartition(", ")[2] for line in done.stderr.splitlines() if line.startswith("pair") and "backlog" in line]
    assert order == ["Ottla", "copy of Ottla", "earlier build", "copy of Ottla", "earlier build", "Ottla"]

    report = json.loads((tmp_path / "production.json").read_text())
    results = {(str(row["load"]["rate"]), row["metric"]): row for row in report["results"] if row["contender"] == "ottla"}
    assert report["builds"]["ottla"] == run(nodes.BINARY, "--version").strip()
    assert 0 < results["{'fixed': 1}", "end_to_end_p99_ms"]["median"] < 60_000
    assert results["backlog", "mb_per_second"]["median"] > 0
    assert results["backlog", "mb_per_second"]["copy_difference"] is not None


def cached_bytes(cgroup: Path) -> int:
    try:
        counters = dict(line.split() for line in (cgroup / "memory.stat").read_text().splitlines())
    except OSError:  # before and after the cluster
        return 0
    return int(counters.get("total_cache") or counters["file"])


def test_the_page_cache_fills_up_to_its_limit(tmp_path):
    options = "--loads=4xpeak-batched", "--peak-mb=100", "--page-cache-mb=256", f"--output={tmp_path}"  # it writes 600 MB
    root = next(path for path in map(Path, ("/sys/fs/cgroup/memory", "/sys/fs/cgroup")) if path.exists())

    peak = 0
    with subprocess.Popen(quick("production", tmp_path, *options)) as bench:
        cgroup = root / f"ottla-bench-{bench.pid}-{nodes.FIRST_PORT}"
        while bench.poll() is None:
            peak = max(peak, cached_bytes(cgroup))
            time.sleep(0.1)

    assert bench.returncode == 0
    assert 200 * MB < peak < 400 * MB  # the cache can also use the memory that the nodes have freed
    assert not cgroup.exists()
