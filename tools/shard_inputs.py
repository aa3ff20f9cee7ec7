"""The inputs of the full tier's shards. A shard's result holds for as long as the digest of its inputs stays the same.

Every file is an input, unless this module says otherwise. tests/install/test_shard_inputs.py checks the exceptions.
"""

import hashlib
import os
import re
import subprocess
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]

# In these patterns, `*` also matches `/`.
PROSE = ["docs/*", "*.md"]
RUST_TESTS = ["*/tests/*.rs", "*/tests.rs", "*/proptests.rs", "*/simulation/*.rs", "crates/testkit/kube/src/*", "fuzz/*"]
KUBERNETES = ["operator/src/*", "crates/testkit/kube/src/*", "charts/*"]
SUITE_NAMES = ["docs", "blackbox", "differential", "cluster", "tools", "web_ui", "soak", "docker", "e2e", "install", "readme"]
PYTHON_SUITES = [f"tests/{name}/*" for name in SUITE_NAMES]
WORKFLOWS = [".github/*", ".ci/*"]

# By shard, or else by suite. The others, such as lint, read every file.
UNREAD = {
    "rust-crates": PROSE + WORKFLOWS + PYTHON_SUITES,
    "rust-broker": PROSE + WORKFLOWS + PYTHON_SUITES + KUBERNETES,
    "rust-operator": PROSE + WORKFLOWS + PYTHON_SUITES + ["broker/src/*", "broker/tests/*"],
    "blackbox": PROSE + WORKFLOWS + PYTHON_SUITES + RUST_TESTS + KUBERNETES,
    "differential": PROSE + WORKFLOWS + PYTHON_SUITES + RUST_TESTS + KUBERNETES,
    "cluster": PROSE + WORKFLOWS + PYTHON_SUITES + RUST_TESTS + KUBERNETES,
    "tools": WORKFLOWS + PYTHON_SUITES + RUST_TESTS + KUBERNETES,
    "web_ui": PROSE + WORKFLOWS + PYTHON_SUITES,
    "soak": PROSE + WORKFLOWS + PYTHON_SUITES + RUST_TESTS,
    "docker": WORKFLOWS + PYTHON_SUITES + RUST_TESTS,
    "e2e": ["docs/dev/*", "CONTRIBUTING.md", "CHANGELOG.md"] + WORKFLOWS + PYTHON_SUITES + RUST_TESTS,
    "install-images": PROSE + WORKFLOWS + PYTHON_SUITES + RUST_TESTS,
    "install-arm64": PROSE + WORKFLOWS + PYTHON_SUITES + RUST_TESTS,
    "readme": PROSE + WORKFLOWS + PYTHON_SUITES + RUST_TESTS,
}

# Exceptions to UNREAD, by suite. A suite also reads its own directory.
READ = {
    "rust": [
        "docs/operations/conditions.md",
        "docs/reference/broker-properties.md",
        "docs/reference/object-store-properties.md",
        "tests/web_ui/responses.jsonl",
    ],
    "blackbox": ["charts/ottla/files/dashboards/cluster.yaml", "docs/operations/connect-workers.md"],
    "cluster": ["docs/operations/import.md", "docs/operations/mirrormaker.md"],
    "soak": ["tests/e2e/*"],
    "web_ui": ["docs/operations/web-ui.png"],
    "readme": ["README.md"],
}

# These test a clone of the last commit, so committing a change changes what they test.
SUITES_THAT_CLONE = ["install", "readme"]

# Untracked files that a failed test or an editor leaves behind.
LEFTOVERS = ["*.snap.new", "*.pending-snap", "*proptest-regressions*", "*.sw[a-p]", "*~", "*/.#*", ".idea/*", ".vscode/*"]


def suite_of(shard: str) -> str:
    return shard.partition("-")[0]


def matches(path: str, patterns: list[str]) -> bool:
    return any(fnmatch(path, pattern) for pattern in patterns)


def is_input(shard: str, path: str) -> bool:
    suite = suite_of(shard)
    if matches(path, [f"tests/{suite}/*", *READ.get(suite, [])]):
        return True
    return not matches(path, UNREAD.get(shard, UNREAD.get(suite, [])))


def git_paths(command: str, *arguments: str) -> list[str]:
    output = subprocess.check_output(["git", command, "-z", *arguments], cwd=ROOT)
    return [os.fsdecode(path) for path in output.split(b"\0") if path]


def file_digest(file: Path) -> str:
    if file.is_symlink():
        return f"link to {file.readlink()}"
    if file.is_dir():
        return "another repository"

    is_executable = bool(file.stat().st_mode & 0o100)
    return f"{hashlib.sha256(file.read_bytes()).hexdigest()} {is_executable}"


@cache
def untracked_paths() -> list[str]:
    # A file at the top level is most likely the log of this run.
    paths = git_paths("ls-files", "--others", "--exclude-standard", "*/*")
    target = (ROOT / os.environ.get("CARGO_TARGET_DIR", "target")).resolve()
    return [path for path in paths if not matches(path, LEFTOVERS) and not (ROOT / path).is_relative_to(target)]


@cache
def file_digests() -> dict[str, str]:
    paths = sorted(git_paths("ls-files") + untracked_paths())
    return {path: file_digest(ROOT / path) for path in paths if os.path.lexists(ROOT / path)}


@cache
def committed_files() -> dict[str, str]:
    entries = [entry.split("\t", 1) for entry in git_paths("ls-tree", "-r", "HEAD")]
    return {path: description for description, path in entries}


def settings() -> list[str]:
    """The environment variables that change what the tests do."""
    is_setting = re.compile(r"(OTTLA|PROPTEST|NEXTEST|CARGO_PROFILE)_.*|PYTEST_ADDOPTS|RUSTFLAGS|BUILT").fullmatch
    # test.sh sets the first three itself.
    ignored = {"OTTLA_PEERS", "OTTLA_BROKER", "OTTLA_VERSION", "OTTLA_INSTALL"}
    return sorted(f"{name}={value}" for name, value in os.environ.items() if is_setting(name) and name not in ignored)


def digest(shard: str) -> str:
    files = list(file_digests().items())
    if suite_of(shard) in SUITES_THAT_CLONE:
        files += committed_files().items()

    inputs = [(path, content) for path, content in files if is_input(shard, path)]
    return hashlib.sha256(ascii((inputs, settings())).encode()).hexdigest()[:12]
