"""`--version` names the commit that a binary was compiled from, and a new commit recompiles nothing."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import nodes
import pytest
from containers import ROOT, run
from version import SOURCE_VERSION

pytestmark = pytest.mark.fast

BINARIES = Path(nodes.BINARY).parent
MANIFEST = """
package = { name = "sample", edition = "2024" }
dependencies.ottla-version.path = "crates/version"

[workspace]
package = { version = "1.2.3", edition = "2024", rust-version = "1.85", license = "Apache-2.0", publish = false }
lints.rust.unsafe_code = "forbid"
"""


@pytest.mark.parametrize(
    "binary, name",
    [
        *((name, f"ottla-{name}") for name in ("broker", "operator", "tools", "bench", "verify")),
        ("broker", "ottla-tools"),
        ("tools", "kubectl-ottla"),
    ],
)
def test_a_binary_prints_the_version_and_the_commit(binary, name):
    commit = "[0-9a-f]{12,}(-dirty)?" if (ROOT / ".git").exists() else "unknown"

    printed = run(name, "--version", executable=BINARIES / f"ottla-{binary}")

    assert re.fullmatch(rf"{name} {re.escape(SOURCE_VERSION)} \(commit {commit}\)\n", printed)


def test_kafkas_tools_keep_their_format():
    assert run(BINARIES / "ottla-tools", "topics", "--version") == f"kafka-topics (Ottla {SOURCE_VERSION}) as in Kafka 4.4.0\n"


@pytest.fixture
def workspace(tmp_path, monkeypatch):
    """A library and a binary that uses the macro."""
    monkeypatch.delenv("OTTLA_COMMIT", raising=False)
    for directory in ("crates/version", "tools"):
        shutil.copytree(ROOT / directory, tmp_path / directory)
    shutil.copy(ROOT / "rust-toolchain.toml", tmp_path)

    (tmp_path / "Cargo.toml").write_text(MANIFEST)
    (tmp_path / "src").mkdir()
    (tmp_path / "src/lib.rs").write_text("")
    (tmp_path / "src/main.rs").write_text('fn main() { print!("{}", ottla_version::with_commit!()); }')
    return tmp_path


def build(workspace, **variables):
    """What the binary prints, and the types of the crates that were compiled."""
    command = ["cargo", "run", "--offline", "--verbose", "--target-dir", "target"]
    done = subprocess.run(command, cwd=workspace, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout, re.findall(r"--crate-type (\S+)", done.stderr)


def commit(workspace):
    run("git", "add", "src", cwd=workspace)
    run("git", "-c", "user.name=test", "-c", "user.email=", "commit", "--allow-empty", "--no-gpg-sign", "-mtest", cwd=workspace)
    return run("git", "rev-parse", "--short=12", "HEAD", cwd=workspace).strip()


def test_only_a_change_or_the_variable_recompiles(workspace):
    run("git", "init", workspace)
    first = commit(workspace)
    assert build(workspace)[0] == f"1.2.3 (commit {first})"

    second = commit(workspace)
    assert build(workspace) == (f"1.2.3 (commit {first})", [])

    (workspace / "src/lib.rs").write_text("pub fn new() {}")
    assert build(workspace) == (f"1.2.3 (commit {second}-dirty)", ["lib", "bin"])

    assert build(workspace, OTTLA_COMMIT="abc") == ("1.2.3 (commit abc)", ["bin"])
    assert build(workspace, OTTLA_COMMIT="abc", OTTLA_BUILD="tuned") == ("1.2.3 (commit abc, tuned)", ["bin"])


def test_a_source_archive_builds(workspace):
    assert build(workspace)[0] == "1.2.3 (commit unknown)"
