"""A minimal Debian gets its toolchains from tools/prerequisites.sh, and builds the committed source with them.

It starts with this machine's rustup and micromamba, whose installers are in no package registry.
"""

import contextlib
import shutil
import subprocess

import containers
import nodes
import pytest
from containers import NAME, docker

pytestmark = [pytest.mark.full, pytest.mark.timeout(3600)]

ARM64 = "aarch64-unknown-linux-gnu"
# test_dockerfile.py covers the optimized build. These tests are about dependencies, features and platforms.
CARGO_OPTIONS = "--locked --quiet --profile quick --target-dir /target"


def shell(script, **options):
    script = f". tools/toolchains.sh; {script}"
    return docker("exec", "--interactive", "--workdir=/ottla", NAME, "bash", "-euc", script, seconds=3000, **options)


@pytest.fixture(scope="module", autouse=True)
def machine(debian, clean, tmp_path_factory):
    clone = containers.clone_source(tmp_path_factory.mktemp("clone"))
    docker("run", "--detach", "--name", NAME, "--network=host", f"--volume={clone}:/ottla", debian, "sleep", "7200")
    assert not shell("command -v cargo go kcat docker python3 java || true")

    docker("cp", "--follow-link", shutil.which("micromamba"), f"{NAME}:/usr/local/bin/micromamba")
    docker("cp", "--follow-link", shutil.which("rustup"), f"{NAME}:/tmp/rustup-init")
    shell("kind/packages.sh ca-certificates && /tmp/rustup-init -y --no-modify-path --default-toolchain none")
    shell("tools/prerequisites.sh up")


@contextlib.contextmanager
def broker(command, home):
    """Runs in the container, on this machine's loopback. Yields its address."""
    node = nodes.Ottla(home)
    node.write_properties()
    shell("cat >/tmp/server.properties", stdin=node.properties_file.read_text())
    shell(f"{command} format --standalone -t {nodes.CLUSTER_ID} -c /tmp/server.properties")
    process = subprocess.Popen(
        ["docker", "exec", NAME, "bash", "-c", f"echo $$ >/tmp/pid; exec {command} /tmp/server.properties"]
    )
    try:
        containers.until("the broker is ready", lambda: nodes.knows_a_broker(node.port))
        yield node.bootstrap
    finally:
        shell("kill $(cat /tmp/pid)")
        process.wait(60)


def test_the_programs_of_make_up_and_make_test_are_installed():
    shell("kcat -V && dockerd --version && docker --version && debootstrap --version")
    shell("tools/prerequisites.sh test")
    shell("go -C tests/go-clients list . && mvn --version && python3 -m venv /tmp/venv")
    assert shell("tools/prerequisites.sh test 2>&1") == "", "a second run installs again"


def test_cargo_installs_the_broker_and_the_tools_from_a_clone(tmp_path):
    """As the manual says."""
    for package in ("broker", "crates/kubectl"):
        shell(f"cargo install {CARGO_OPTIONS} --root /usr/local --path {package}")
    with broker("ottla-broker", tmp_path) as address:
        topic = f"--bootstrap-server {address} --topic orders"
        shell(f"ottla-tools topics {topic} --create && echo one | ottla-tools console-producer {topic}")
        assert containers.read("orders", bootstrap=address) == ["one"]
    assert "reset-offsets" in shell("ln -s ottla-tools /usr/local/bin/kubectl-ottla && kubectl-ottla --help")


def test_a_broker_for_arm64_serves_clients_under_qemu(tmp_path):
    if shell("dpkg --print-architecture") == "arm64\n":
        pytest.skip("all other tests run on arm64 here")
    shell(f"rustup target add {ARM64}")
    shell("kind/packages.sh gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user")
    linker = "CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc"
    shell(f"{linker} cargo build {CARGO_OPTIONS} --target {ARM64} --package ottla-broker")
    with broker(f"qemu-aarch64 -L /usr/aarch64-linux-gnu /target/{ARM64}/quick/ottla-broker", tmp_path) as address:
        records = [f"record-{number}" for number in range(1000)]  # enough for the vectorized CRC
        for codec in ("none", "gzip", "snappy", "lz4", "zstd"):
            containers.write(codec, *records, options=("-z", codec), bootstrap=address)
            assert containers.read(codec, options=("-X", "check.crcs=true"), bootstrap=address) == records
