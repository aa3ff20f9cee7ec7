"""What tools/release.py writes, for one of the images."""

import hashlib
import json
import shutil
import sys
import tarfile
from pathlib import Path

import nodes
import pytest
import yaml
from containers import NAME, ROOT, docker, run

pytestmark = pytest.mark.full

IMAGE = f"ottla-tools:{NAME}"


def released(home: Path, umask: int) -> tuple[str, dict[str, bytes]]:
    """The id that Docker gives a new build, and the files that are made of it."""
    run(ROOT / "tools/stage-image.sh", home / "context/ottla-tools", Path(nodes.BINARY).with_name("ottla-tools"), umask=umask)
    shutil.copy(ROOT / "LICENSE", home / "context")
    id = docker("build", "-q", "--no-cache", "-f", ROOT / "Dockerfile", "--target=tools-local", "-t", IMAGE, home / "context")
    try:
        run(sys.executable, ROOT / "tools/release.py", NAME, home / "files", "tools", seconds=500)
    finally:
        docker("rmi", IMAGE)
    return id, {it.name: it.read_bytes() for it in (home / "files").iterdir()}


def test_two_builds_give_the_same_files_and_these_work(tmp_path):
    (first_id, first), (second_id, second) = released(tmp_path / "first", 0o022), released(tmp_path / "second", 0o077)
    assert first_id != second_id
    assert [name for name in first if first[name] != second[name]] == []

    files = tmp_path / "first/files"
    run("sha256sum", "--check", "SHA256SUMS", cwd=files)
    docker("load", "--input", *files.glob("*.tar"))
    try:
        assert "kafka-topics" in docker("run", "--rm", IMAGE)
        assert docker("inspect", "--format={{.Config.User}}", IMAGE) == "65532:65532\n"
    finally:
        docker("rmi", IMAGE)

    (bill,) = files.glob("*.cdx.json")
    listed = {it["name"]: it for it in json.loads(bill.read_text())["components"]}
    assert listed.keys() >= {"ottla-wire", "tokio", "aws-lc-sys", "kube", "/usr/bin/ottla-tools"}
    if shutil.which("dpkg-query"):
        distribution = listed["libc6"]["purl"].split("/")[1]
        assert listed[distribution]["type"] == "operating-system"
        assert listed["libc6"]["properties"] == [{"name": "aquasecurity:trivy:SrcName", "value": "glibc"}]
    assert not listed.keys() & {"proptest", "ottla-operator", "rdkafka", "serde_derive"}

    (platform,) = yaml.safe_load(first["ottla.yaml"])["spec"]["platforms"]
    archive = files / platform["uri"].rpartition("/")[2]
    assert platform["sha256"] == hashlib.sha256(archive.read_bytes()).hexdigest()
    with tarfile.open(archive) as tar:
        assert tar.extractfile("NOTICE").read() == (ROOT / "NOTICE").read_bytes() and "LICENSE" in tar.getnames()
        assert b"Tokio Contributors" in tar.extractfile("THIRD-PARTY-LICENSES").read()
        tar.extract(platform["bin"], tmp_path)
    assert "reset-offsets" in run(tmp_path / platform["bin"], "--help")
