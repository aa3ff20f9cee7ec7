"""The ways in which people install Ottla. They build from source, in containers that start as a minimal Debian 12."""

import shutil
from pathlib import Path

import containers
import pytest
from containers import ROOT, docker, run
from reporting import pytest_runtest_logreport, pytest_terminal_summary, report

DEBIAN = "ottla-test-debian:12"


@pytest.fixture(scope="session")
def debian(tmp_path_factory):
    """An image made without a registry. It trusts this machine's local CAs, as a proxy in front of the package registries requires."""
    if not docker("images", "--quiet", DEBIAN):
        if not shutil.which("debootstrap"):
            run(ROOT / "kind/packages.sh", "debootstrap", seconds=600)
        root = tmp_path_factory.mktemp("debian")
        root.chmod(0o755)
        run("debootstrap", "--variant=minbase", "bookworm", root, seconds=900)
        sources = root / "etc/apt/sources.list"
        mirror = sources.read_text().split()[1]
        sources.write_text(f"deb {mirror} bookworm main\ndeb {mirror}-security bookworm-security main\n")
        if (local_cas := Path("/usr/local/share/ca-certificates")).exists():
            shutil.copytree(local_cas, root / local_cas.relative_to("/"))
        run("bash", "-o", "pipefail", "-c", 'tar -C "$0" -c . | docker import - "$1"', root, DEBIAN)
    return DEBIAN


@pytest.fixture(scope="module", autouse=True)
def clean():
    containers.remove_all()
    yield
    containers.remove_all()
