"""The scripts behind `make` fail when they must, and say why."""

import os
import shutil
import subprocess
import sys

import pytest
import verdict
from containers import ROOT, run

pytestmark = pytest.mark.fast

PYTEST_REPORT = """<testsuites><testsuite>
<testcase classname="e2e.test_a" name="test_slow" time="90"/>
<testcase classname="e2e.test_a" name="test_teardown" time="1"><error/></testcase>
<testcase classname="e2e.test_a" name="test_skipped" time="0"><skipped/></testcase>
</testsuite></testsuites>"""
RUST_PASSED = '<testcase classname="ottla-log" name="log::appends" time="2"/>'
RUST_FAILED = '<testcase classname="ottla-log" name="log::cuts" time="3"><failure/></testcase>'


def attempt(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, timeout=60, **options)


def nextest_report(cases):
    return f'<testsuites name="nextest-run"><testsuite>{cases}</testsuite></testsuites>'


def summary(directory, files):
    for name, text in files.items():
        (directory / name).write_text(text)
    return attempt(sys.executable, ROOT / "tools/summary.py", directory)


def test_the_summary_has_counts_failed_tests_and_the_ten_slowest(tmp_path):
    checks = "format\t0\t1\nrust\t101\t5\ne2e\t1\t95\n"
    rust_report = nextest_report(RUST_PASSED * 12 + RUST_FAILED)
    done = summary(tmp_path, {"checks.tsv": checks, "rust.xml": rust_report, "e2e.xml": PYTEST_REPORT})
    *_, slowest, failed, counts = done.stdout.split("\n\n")
    assert (done.returncode, counts) == (1, "14 passed, 2 failed, 1 skipped\n")
    assert failed.split() == ["Failed:", "ottla-log", "log::cuts", "tests/e2e/test_a.py::test_teardown"]
    assert [line.split()[0] for line in slowest.splitlines()[1:]] == ["90", "3", *["2"] * 8]


@pytest.mark.parametrize(
    "status, report, expected", [(0, RUST_PASSED, 0), (134, RUST_PASSED, 1), (0, "", 1)], ids=["ok", "crash", "empty"]
)
def test_a_runner_that_crashes_or_runs_no_test_fails_the_run(tmp_path, status, report, expected):
    assert summary(tmp_path, {"checks.tsv": f"rust\t{status}\t5\n", "rust.xml": nextest_report(report)}).returncode == expected


def test_a_test_without_a_tier_is_refused(tmp_path):
    (tmp_path / "test_new.py").write_text("def test_unmarked(): pass\n")
    done = attempt(sys.executable, "-m", "pytest", "-c", ROOT / "tests/pytest.ini", tmp_path)
    assert done.returncode != 0 and "no tier" in done.stderr and "test_unmarked" in done.stderr


def test_an_unknown_suite_is_refused_before_the_build():
    done = attempt(ROOT / "tools/test.sh", "full", "e2e,kind")
    assert done.returncode == 2 and "no suite 'kind'" in done.stderr


@pytest.mark.parametrize("name", ["", "logs", "log wire", "*"])
def test_an_unknown_crate_is_refused_with_the_list_of_crates(name):
    done = attempt(ROOT / "tools/test-crate.sh", name)
    assert done.returncode == 2 and f"no crate '{name}'" in done.stderr and " kubectl log operator " in done.stderr


def test_the_binaries_that_ship_have_no_testing_feature():
    done = attempt("cargo", "tree", "--locked", "--edges", "normal", "--format", "{p} features:{f}", "--prefix", "none", cwd=ROOT)
    own_crates = [line for line in done.stdout.splitlines() if line.startswith("ottla-")]

    assert own_crates, done.stderr
    assert not [line for line in own_crates if "testing" in line.partition(" features:")[2]]


OLD_TOOLCHAINS = {
    "rustc": "rustc 1.99.0",
    "go": "go1.9",
    "python3": "Python 3.9.2",
    "javac": "javac 21.0.2",
    "mvn": "Apache Maven 3.9.16",
    "node": "v24.1.0",
}


def test_missing_prerequisites_are_listed_together(tmp_path):
    for name, output in OLD_TOOLCHAINS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\necho {output}\n")
        (tmp_path / name).chmod(0o755)
    variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "XDG_CACHE_HOME": str(tmp_path), "OTTLA_INSTALL": "0"}
    done = attempt(ROOT / "tools/prerequisites.sh", "test", env=os.environ | variables)
    listed = [line.split()[1] for line in done.stderr.splitlines()[1:]]
    assert done.returncode == 1 and listed == ["Rust", "Go", "Python", "JDK", "Maven", "Node.js"], done.stderr
    assert f"Python {(ROOT / '.python-version').read_text().strip()}," in done.stderr


def test_a_library_outside_the_default_path_loads_in_the_image(tmp_path):
    (tmp_path / "own.c").write_text("int answer(void) { return 42; }")
    (tmp_path / "main.c").write_text("int answer(void); int main(void) { return answer(); }")
    run("cc", "-shared", "-o", "libown.so", "own.c", cwd=tmp_path)
    run("cc", "-o", "program", "main.c", "-L.", "-lown", cwd=tmp_path)

    run(ROOT / "tools/stage-image.sh", "image", "./program", cwd=tmp_path, env=os.environ | {"LD_LIBRARY_PATH": str(tmp_path)})

    assert attempt("chroot", tmp_path / "image", "/usr/bin/program").returncode == 42


@pytest.mark.parametrize("program", ["false", "true", "echo"], ids=["fails", "lists nothing", "lists something else"])
def test_no_image_is_staged_without_the_tools(tmp_path, program):
    shutil.copy(shutil.which(program), tmp_path / "ottla-broker")
    done = attempt(ROOT / "tools/stage-image.sh", tmp_path / "image", tmp_path / "ottla-broker")
    assert done.returncode == 1 and "did not list Kafka's tools" in done.stderr


def test_only_a_duplicate_after_an_epoch_bump_is_tolerated():
    resent = dict.fromkeys(verdict.FAULTS, 0) | {"duplicated": 2, "misplaced": 2, "epoch_bumps": 1, "groups": [], "faults": []}
    assert not verdict.wrong(resent, leaders_change=True) and verdict.wrong(resent)
    for change in ({"epoch_bumps": 0}, {"misplaced": 3}, {"lost": 1}):
        assert verdict.wrong(resent | change, leaders_change=True), change


@pytest.mark.parametrize(
    "variable", ["PORT=9092", "PORT=32765", "PORT=", "CLUSTER=My Cluster", "CLUSTER=a..b", "STORE=true", "CONNECT=yes"]
)
def test_make_up_refuses_a_bad_variable_before_its_first_step(variable):
    done = attempt("make", "up", variable, cwd=ROOT)

    assert done.returncode != 0 and f"make up: {variable} " in done.stderr and "step 1" not in done.stderr


def test_make_down_deletes_nothing_if_only_the_environment_names_a_cluster():
    ambiguous = attempt("env", "CLUSTER=second", "make", "--dry-run", "down", cwd=ROOT)
    named = attempt("env", "CLUSTER=second", "make", "--dry-run", "down", "CLUSTER=third", cwd=ROOT)

    assert ambiguous.returncode != 0 and "down.sh" not in ambiguous.stdout
    assert 'down.sh "third"' in named.stdout


@pytest.mark.parametrize(
    "name, size, status",
    [
        ("broker", 60_000_000, 0),
        ("broker", 60_000_001, 1),
        ("dev", 66_000_000, 0),
        ("dev", 66_000_001, 1),
    ],
)
def test_an_image_above_its_limit_fails_the_size_check(tmp_path, name, size, status):
    (tmp_path / "docker").write_text(f"#!/bin/sh\necho {size}\n")
    (tmp_path / "docker").chmod(0o755)

    done = attempt(ROOT / "tools/check-image-size.sh", f"ottla-{name}:1", env={"PATH": str(tmp_path)})

    assert done.returncode == status


@pytest.mark.parametrize("names", [[], ["dev"]], ids=["all", "dev"])
def test_the_development_image_is_built_from_source_on_other_systems(tmp_path, names):
    for program, script in {"uname": "echo Darwin", "docker": f'echo "$*" >>{tmp_path}/calls'}.items():
        (tmp_path / program).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / program).chmod(0o755)

    done = attempt(ROOT / "tools/images.sh", tmp_path, "1", *names, env={"PATH": f"{tmp_path}:{os.environ['PATH']}"})

    [build] = [call for call in (tmp_path / "calls").read_text().splitlines() if "ottla-dev" in call]
    assert done.returncode == 0 and "--target dev --tag ottla-dev:1" in build


def test_make_up_does_not_print_the_notes_of_the_chart(tmp_path):
    stubs = {"docker": "", "kind": "", "helm": "echo NOTES; echo helm $* >&2", "tools.sh": "echo /dev/null"}
    for program, script in stubs.items():
        (tmp_path / program).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / program).chmod(0o755)
    shutil.copy(ROOT / "kind/operator.sh", tmp_path)

    done = attempt(tmp_path / "operator.sh", "ottla", "1", env={"PATH": f"{tmp_path}:{os.environ['PATH']}"})

    assert done.returncode == 0 and "upgrade --install" in done.stderr
    assert "NOTES" not in done.stdout + done.stderr


def test_the_notes_of_the_chart_overwrite_no_resource():
    notes = (ROOT / "charts/ottla/templates/NOTES.txt").read_text()

    assert [line.split()[1] for line in notes.splitlines() if " -f examples/" in line] == ["create"]
