"""What the scripts behind `make` download, compile and link. Their PATH has only stubs and the programs that a test allows."""

import shutil
import subprocess
from pathlib import Path

import pytest
from containers import ROOT

pytestmark = pytest.mark.fast

GET_PROGRAMS = """set -euo pipefail
here=$1 cache=$PWD bin=$PWD/programs
mkdir "$bin"
. "$here/versions.env"
. "$here/programs.sh"
log() { :; }
quiet() { "$@"; }
compile_programs() { printf '%s\\n' "$@"; }
go() { printf '%s\\n' "${@%@*}"; }
get_programs
[ "$(kubernetes_version)" = "${!2}" ]
"""
# Each binary is a copy of the manifest.
CARGO = """while [ $# != 0 ]; do
  case $1 in --manifest-path) source=$2 ;; --target-dir) target=$2 ;; esac
  shift
done
echo "$target" >>targets
for binary in "$target"/quick/ottla-{broker,operator}; do install -D "$source" "$binary"; done
"""
RUSTC = """case $1 in
  -vV) echo "LLVM version: 22.1.2" ;;
  --print) echo "$HOME/rust/lib" ;;
  *) install working-program "$3" ;;
esac
"""


class Sandbox:
    def __init__(self, root: Path):
        self.root = root
        (root / "bin").mkdir()
        self.allow("bash", "cat", "dirname", "grep", "mkdir", "rm")

    def allow(self, *programs: str) -> None:
        for program in programs:
            (self.root / "bin" / program).symlink_to(shutil.which(program))

    def stub(self, name: str, body: str = "") -> None:
        file = self.root / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch(0o755, exist_ok=False)  # never write through a link to a real program
        file.write_text(f"#!/bin/bash\n{body}\n")

    def copy(self, script: str) -> None:
        self.stub(script, (ROOT / script).read_text())

    def run(self, *command: str | Path) -> list[str]:
        variables = {"PATH": str(self.root / "bin"), "HOME": str(self.root)}
        done = subprocess.run(command, cwd=self.root, env=variables, capture_output=True, text=True, timeout=60)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()


@pytest.fixture
def sandbox(tmp_path) -> Sandbox:
    return Sandbox(tmp_path)


@pytest.mark.parametrize("has_kubectl", [False, True])
def test_kubectl_is_linked_only_if_it_is_missing(sandbox, has_kubectl):
    sandbox.copy("kind/cluster.sh")
    for name in ("kind/ports.sh", "kind/policies.sh", "kind/storage.sh", "built/kind", "built/kubectl"):
        sandbox.stub(name)
    sandbox.stub("kind/progress.sh", "log() { :; }")
    sandbox.stub("kind/tools.sh", "echo ./settings")
    sandbox.stub("settings", "PATH=$HOME/built:$PATH")
    sandbox.stub("bin/ln", 'echo "${@: -2}"')
    if has_kubectl:
        sandbox.stub("bin/kubectl")

    links = sandbox.run("kind/cluster.sh", "test", "32092")

    assert links == ([] if has_kubectl else [f"{sandbox.root}/built/kubectl /usr/local/bin/kubectl"])


@pytest.mark.parametrize(
    "micromamba, is_compiled", [(None, True), ("exit 1", True), ("exit 0", False)], ids=["missing", "fails", "works"]
)
def test_kubernetes_is_compiled_unless_micromamba_downloads_it(sandbox, micromamba, is_compiled):
    sandbox.allow("sha256sum")
    sandbox.stub("bin/install")
    if micromamba:
        sandbox.stub("bin/micromamba", micromamba)
    version = "KUBERNETES" if is_compiled else "PREBUILT_KUBERNETES"

    compiled = sandbox.run("bash", "-c", GET_PROGRAMS, "bash", ROOT / "kind", version)

    assert "./coredns" in compiled
    for package in ("k8s.io/kubernetes/cmd/kubelet", "sigs.k8s.io/kind", "helm.sh/helm/v4/cmd/helm"):
        assert (package in compiled) == is_compiled, package


def test_the_last_release_is_built_once_from_its_own_source(sandbox):
    sandbox.allow("flock", "install", "mktemp", "tar", "touch")
    sandbox.copy("tools/previous-release.sh")
    sandbox.stub("bin/git", '[ "$1" != archive ] || tar -c -C "$2" .')
    sandbox.stub("bin/cargo", CARGO)
    sandbox.stub("bin/docker")
    sandbox.stub("released/Cargo.toml", "echo released")
    sandbox.stub("released/tools/images.sh", '"$1/$OTTLA_PROFILE/ottla-$3" >"$HOME/ottla-$3:$2"')
    (sandbox.root / "tests").mkdir()
    (sandbox.root / "tests/releases.txt").write_text("released\n")

    (directory,) = sandbox.run("tools/previous-release.sh")

    images = {it.name: it.read_text() for it in sandbox.root.glob("ottla-*")}
    assert images == {"ottla-broker:released": "released\n", "ottla-operator:released": "released\n"}
    assert sandbox.run("tools/previous-release.sh") == [directory]
    (target,) = (sandbox.root / "targets").read_text().splitlines()
    assert not Path(target).exists()


@pytest.mark.parametrize("installer", ["micromamba", "rustup", "apt"])
def test_an_unusable_llvm_profdata_is_replaced_by_the_first_installer_that_works(sandbox, installer):
    sandbox.allow("install", "mktemp", "sed")
    sandbox.copy("tools/pgo/llvm-profdata.sh")
    sandbox.stub("tools/toolchains.sh", (ROOT / "tools/toolchains.sh").read_text() + "is_debian() { true; }")
    sandbox.stub("rust-toolchain.toml")
    sandbox.stub("bin/rustc", RUSTC)
    sandbox.stub("bin/llvm-profdata", "exit 1")
    sandbox.stub("working-program")
    (sandbox.root / "rust/lib").mkdir(parents=True)

    installers = {
        "micromamba": ("bin/micromamba", "llvm-tools=22", ".cache/ottla/llvm-tools-22/bin/llvm-profdata"),
        "rustup": ("bin/rustup", "llvm-tools", "rust/bin/llvm-profdata"),
        "apt": ("kind/packages.sh", "llvm-22", "bin/llvm-profdata-22"),
    }
    for name, (program, package, installed) in installers.items():
        install = f'[ "${{@: -1}}" = {package} ] && install -D working-program {installed}'
        sandbox.stub(program, install if name == installer else "exit 1")

    (found,) = sandbox.run("tools/pgo/llvm-profdata.sh")

    assert Path(found).resolve() == sandbox.root / installers[installer][2]
