"""The README's `docker build`, from source."""

import os
import shutil
import subprocess
from pathlib import Path

import containers
import pytest
from containers import NAME, ROOT, docker, run

pytestmark = [pytest.mark.full, pytest.mark.timeout(3600)]

# The packages of the official slim image and no others, so that a missing build dependency fails here, too.
STAND_IN = """
FROM {debian}
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates gcc libc6-dev
COPY . /usr/local/
"""


@pytest.fixture(scope="module")
def rust_image(request, tmp_path_factory):
    """The Dockerfile's base image if Docker has it or OTTLA_PULL=1 is set, else a stand-in with this machine's toolchain."""
    official = (ROOT / "Dockerfile").read_text().partition("ARG RUST_IMAGE=")[2].split()[0]
    if docker("images", "--quiet", official) or os.environ.get("OTTLA_PULL") == "1":
        return official
    context, sysroot = tmp_path_factory.mktemp("rust"), Path(run("rustc", "--print", "sysroot", cwd=ROOT).strip())
    assert sysroot != Path("/usr"), "a distribution's Rust cannot be copied: install Rust with rustup, or set OTTLA_PULL=1"
    for part in ("bin", "lib"):
        shutil.copytree(sysroot / part, context / part, symlinks=True)
    (context / "Dockerfile").write_text(STAND_IN.format(debian=request.getfixturevalue("debian")))
    docker("build", "--network=host", "--tag", "ottla-test-rust", context, seconds=900)
    return "ottla-test-rust"


@pytest.fixture(scope="module")
def build(rust_image):
    """Builds a target and checks its license files. The images are removed together, because they share the compiled layer."""
    tags = []

    def build(target):
        tag = f"ottla-{target}:from-source"
        docker(
            "build", "--network=host", f"--build-arg=RUST_IMAGE={rust_image}", "--target", target, "-t", tag, ROOT, seconds=3300
        )
        tags.append(tag)
        containers.remove_all()
        containers.assert_has_license_files(tag)
        return tag

    yield build
    containers.remove_all()
    subprocess.run(["docker", "rmi", *tags], capture_output=True)


@pytest.mark.parametrize("target", ["broker", "dev"])
def test_a_broker_image_serves_clients_and_has_the_tools(build, target, report):
    image = build(target)
    containers.start(image)
    containers.write("orders", "one", "two")
    assert containers.read("orders") == ["one", "two"]
    assert docker("exec", NAME, "kafka-topics.sh", "--bootstrap-server", containers.HERE, "--list") == "orders\n"
    report(run(ROOT / "tools/check-image-size.sh", image).strip())


def test_the_operator_image_runs_and_has_the_crds_of_the_chart(build):
    docker("run", "--rm", "--network=none", f"--volume={ROOT}/crds:/crds:ro", build("operator"), "crds", "--check", "/crds")


def test_the_tools_image_runs(build):
    assert "kafka-topics" in docker("run", "--rm", "--network=none", build("tools"))


def test_the_verify_image_runs(build):
    assert "--bootstrap" in docker("run", "--rm", "--network=none", build("verify"), "--help")
