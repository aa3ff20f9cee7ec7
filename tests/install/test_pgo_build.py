"""tools/pgo, with the real compiler and Cargo profiles, on a workspace of a few lines."""

import hashlib
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from containers import ROOT, run

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

MANIFEST = """
[workspace]
members = ["broker", "bench"]
resolver = "3"
package = { version = "1.2.3", edition = "2024", rust-version = "1.85", license = "Apache-2.0", publish = false }
lints.rust.unsafe_code = "forbid"
"""
BROKER_MANIFEST = """
package = { name = "ottla-broker", version.workspace = true, edition = "2024" }
dependencies.ottla-version.path = "../crates/version"
"""
LIBRARY = """
#[inline(never)]
pub fn work(rounds: u8) -> u8 { (0..rounds).map(std::hint::black_box).fold(0, |sum, round| sum + round % 3) }
"""
MAIN = """
fn main() {
    let rounds = std::env::args().nth(1).map_or(0, |rounds| rounds.parse().unwrap());
    std::hint::black_box(ottla_broker::work(rounds) + rounds);
    print!("{}", ottla_version::with_commit!());
}
"""
# Runs the broker once as a node and once as a tool, like `ottla-bench train`.
TRAINER = """
fn main() {
    let option = |name| std::env::args().skip_while(|argument| argument != name).nth(1).unwrap();
    let broker = || std::process::Command::new(option("--ottla"));
    broker().arg("100").env("LLVM_PROFILE_FILE", option("--profiles") + "/%p.profraw").output().unwrap();
    broker().arg("5").output().unwrap();
    assert!(std::env::var_os("FAIL_TRAINING").is_none());
}
"""


class Workspace:
    def __init__(self, root: Path):
        self.root = root
        self.broker = root / "target/pgo/ottla-broker"
        self.profile = root / "target/pgo/ottla-broker.profdata"

    def write(self, name: str, text: str) -> None:
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def lock(self) -> None:
        run("cargo", "generate-lockfile", "--offline", cwd=self.root)

    def attempt(self, **variables) -> subprocess.CompletedProcess:
        command = [self.root / "tools/pgo/build.sh", "target", "broker"]
        environment = os.environ | {"OTTLA_COMMIT": "abc"} | variables
        return subprocess.run(command, cwd=self.root, env=environment, capture_output=True, text=True)

    def build(self, **variables) -> str:
        done = self.attempt(**variables)
        assert done.returncode == 0, done.stderr
        return done.stderr

    def assert_fails(self, message: str, **variables) -> None:
        done = self.attempt(**variables)
        assert done.returncode != 0 and message in done.stderr, done.stderr
        assert not self.broker.exists()


@pytest.fixture
def workspace(tmp_path) -> Workspace:
    workspace = Workspace(tmp_path / "a clone")
    for directory in ("crates/version", "kind", "tools"):
        shutil.copytree(ROOT / directory, workspace.root / directory)
    shutil.copy(ROOT / "rust-toolchain.toml", workspace.root)

    profiles = "[profile.dev]" + (ROOT / "Cargo.toml").read_text().partition("[profile.dev]")[2]
    workspace.write("Cargo.toml", MANIFEST + profiles)
    workspace.write("broker/Cargo.toml", BROKER_MANIFEST)
    workspace.write("broker/src/lib.rs", LIBRARY)
    workspace.write("broker/src/main.rs", MAIN)
    workspace.write("bench/Cargo.toml", 'package = { name = "ottla-bench", edition = "2024" }')
    workspace.write("bench/src/main.rs", TRAINER)
    workspace.write("bench/src/compare/training/mod.rs", "")
    workspace.lock()
    return workspace


@pytest.fixture
def published_profile(workspace, tmp_path) -> str:
    workspace.build()
    return shutil.copy(workspace.profile, str(tmp_path / "published.profdata"))


def test_the_broker_names_its_profile_and_keeps_overflow_checks(workspace):
    log = workspace.build()

    digest = hashlib.sha256(workspace.profile.read_bytes()).hexdigest()[:12]
    assert run(workspace.broker) == f"1.2.3 (commit abc, PGO profile {digest})"
    assert "pgo: warning" not in log
    assert b"overflow" in subprocess.run([workspace.broker, "200"], capture_output=True).stderr
    assert not list(workspace.root.rglob("*.profraw"))


def test_hot_functions_are_grouped(workspace):
    workspace.build()

    assert ".text.hot" in run("readelf", "--sections", "--wide", workspace.broker).split()


def test_a_node_counts_twenty_times_as_much_as_a_tool(workspace, published_profile):
    llvm_profdata = run(workspace.root / "tools/pgo/llvm-profdata.sh").strip()

    assert str(20 * 100 + 5) in run(llvm_profdata, "show", "--counts", "--function=4work", published_profile)


def test_only_a_changed_broker_or_mix_trains_again(workspace):
    def trains(**variables) -> bool:
        return "pgo: training\n" in workspace.build(**variables)

    assert trains()
    assert not trains(OTTLA_COMMIT="def")
    workspace.write("bench/src/compare/training/mod.rs", "// another load")
    assert trains()
    workspace.write("broker/src/lib.rs", LIBRARY.replace("% 3", "% 2"))
    assert trains()


def test_a_published_profile_reproduces_the_binary(workspace, published_profile):
    released = workspace.broker.read_bytes()
    shutil.rmtree(workspace.root / "target")

    workspace.build(PGO_PROFILE=published_profile, FAIL_TRAINING="1")

    assert workspace.broker.read_bytes() == released


@pytest.mark.parametrize("arguments", ["-Clto=fat", "-Clink-arg=-Wl,-z,now"])
def test_rustc_arguments_reuse_the_profile_and_the_libraries(workspace, published_profile, arguments):
    libraries = {file: file.stat().st_mtime_ns for file in workspace.root.glob("target/*/lto/**/*.rlib")}

    log = workspace.build(PGO_RUSTC_ARGS=arguments, FAIL_TRAINING="1")

    assert run(workspace.broker).endswith(f" {arguments})") and "pgo: warning" not in log
    assert libraries and libraries == {file: file.stat().st_mtime_ns for file in workspace.root.glob("target/*/lto/**/*.rlib")}


def test_rustc_arguments_reach_the_compiler(workspace):
    workspace.assert_fails("no-such-option", PGO_PROFILE="none", PGO_RUSTC_ARGS="-Cno-such-option")


def test_a_changed_function_is_reported(workspace, published_profile):
    workspace.write("broker/src/lib.rs", LIBRARY.replace("(0..rounds)", "if rounds == 7 { println!(); } (0..rounds)"))

    assert "1 functions differ from those in the profile" in workspace.build(PGO_PROFILE=published_profile)


def test_a_profile_of_another_version_is_rejected(workspace, published_profile):
    workspace.write("Cargo.toml", (workspace.root / "Cargo.toml").read_text().replace("1.2.3", "1.2.4"))
    workspace.lock()

    for _ in range(2):  # the second time, Cargo compiles nothing
        workspace.assert_fails("the profile is from another build", PGO_PROFILE=published_profile)


def test_a_damaged_profile_is_rejected(workspace, tmp_path):
    file = tmp_path / "damaged.profdata"
    workspace.assert_fails("is not a file", PGO_PROFILE=str(file))

    file.write_text("<html>Not Found</html>")
    workspace.assert_fails("is not an indexed LLVM profile", PGO_PROFILE=str(file))

    file.write_bytes(b"\xfflprofi\x81" + b"\x7f" * 100)
    workspace.assert_fails("rustc cannot read the profile", PGO_PROFILE=str(file))


def test_a_failed_training_leaves_no_broker(workspace, published_profile):
    workspace.write("broker/src/lib.rs", LIBRARY.replace("% 3", "% 2"))

    for _ in range(2):
        workspace.assert_fails("the training failed", FAIL_TRAINING="1")


@pytest.mark.parametrize(
    "variables, reason",
    [({"PGO_PROFILE": "none"}, "PGO_PROFILE is 'none'"), ({"BUILDARCH": "arm64", "TARGETARCH": "amd64"}, "a cross build")],
)
def test_a_build_without_a_profile_says_so(workspace, published_profile, variables, reason):
    log = workspace.build(**variables)

    assert reason in log and "no PGO profile" in log
    assert run(workspace.broker) == "1.2.3 (commit abc, no PGO profile)"
    assert not workspace.profile.exists()
