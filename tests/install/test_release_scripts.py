"""The scripts behind a release stop on a stale version, a missing license text or a bad argument."""

import hashlib
import json
import os
import runpy
import subprocess

import pytest
from containers import ROOT, run

pytestmark = pytest.mark.fast


@pytest.mark.parametrize(
    "name, template",
    [
        ("charts/ottla/Chart.yaml", "version: {0}\nappVersion: {0}\nkubeVersion: 1.31.0"),
        ("fuzz/Cargo.lock", 'name = "ottla-log"\nversion = "{0}"\nname = "serde"\nversion = "1.0.0"'),
        ("examples/compose.yaml", "image: ottla-dev:{0}"),
        ("README.md", "ottla-$it:{0}, ottla-{0}-linux. The version is {0}. Since 1.0.0."),
        ("restarts.md", "ottla-broker:0.9.10 to ottla-broker:{0}"),
    ],
)
def test_a_stale_version_is_reported_and_rewritten(tmp_path, name, template):
    main = runpy.run_path(str(ROOT / "tools/version.py"))["main"]
    run("git", "init", tmp_path)
    (tmp_path / "Cargo.toml").write_text('workspace.package.version = "2.0.0"')
    (tmp_path / "CHANGELOG.md").write_text("## 2.0.0")
    file = tmp_path / name
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(template.format("1.0.0"))

    with pytest.raises(SystemExit, match=name):
        main(tmp_path, write=False)
    main(tmp_path, write=True)

    assert file.read_text() == template.format("2.0.0")
    main(tmp_path, write=False)


def test_a_crate_needs_a_license_file_unless_it_offers_ours(tmp_path):
    of_crate = runpy.run_path(str(ROOT / "tools/licenses.py"))["of_crate"]
    package = {"name": "bare", "version": "1", "manifest_path": tmp_path / "Cargo.toml"}

    assert of_crate(package | {"license": "MIT/Apache-2.0"})
    for expression in ("MIT", "MIT AND Apache-2.0", None):
        with pytest.raises(SystemExit, match="bare 1"):
            of_crate(package | {"license": expression})


def test_a_release_has_only_the_profile_that_its_broker_names(tmp_path, monkeypatch):
    monkeypatch.syspath_prepend(ROOT / "tools")
    pgo_profile = runpy.run_path(str(ROOT / "tools/release.py"))["pgo_profile"]
    digest = hashlib.sha256(b"used").hexdigest()[:12]
    broker = f"\x7fELF 1.0.0 (commit abc, PGO profile {digest})".encode()
    file = tmp_path / "broker.profdata"
    monkeypatch.setenv("USED_PGO_PROFILE", str(file))

    assert pgo_profile(b"\x7fELF 1.0.0 (commit abc, no PGO profile)") is None
    with pytest.raises(SystemExit, match=digest):
        pgo_profile(broker)

    file.write_bytes(b"used")
    assert pgo_profile(broker) == b"used"

    file.write_bytes(b"of a later training")
    with pytest.raises(SystemExit, match=digest):
        pgo_profile(broker)


def publish(directory, **variables):
    """The clients are stubs, which create the file `ran`."""
    for program in ("cosign", "docker", "helm"):
        (directory / program).write_text(f"#!/bin/sh\ntouch {directory}/ran\n")
        (directory / program).chmod(0o755)

    variables["PATH"] = f"{directory}:{os.defpath}"
    return subprocess.run([ROOT / "tools/publish.sh", "1.0.0", directory], env=variables, capture_output=True, text=True)


@pytest.mark.parametrize(
    "registry, key, message",
    [
        ("", "key", "not a registry"),
        ("team", "key", "not a registry"),
        ("oci://127.0.0.1:1", "key", "not a registry"),
        ("127.0.0.1:1", "", "COSIGN_KEY is not set"),
        ("127.0.0.1:1", "key", "have changed"),
    ],
)
def test_publishing_stops_before_it_runs_a_client(tmp_path, registry, key, message):
    (tmp_path / "image.tar").write_text("changed")
    (tmp_path / "SHA256SUMS").write_text(f"{'0' * 64}  image.tar\n")

    done = publish(tmp_path, REGISTRY=registry, COSIGN_KEY=key)

    assert done.returncode == 1 and message in done.stderr and not (tmp_path / "ran").exists()


@pytest.mark.parametrize(
    "built, source, message, continues",
    [
        ("aaa", "bbb", "image.tar is from commit aaa, but the source is at bbb", False),
        ("aaa-dirty", "aaa", "image.tar is from commit aaa-dirty", False),
        ("aaa-dirty", "aaa-dirty", "warning: the release is not from a clean commit", True),
        ("aaa", "aaa", "cosign is not version 2", True),
    ],
)
def test_publishing_needs_a_release_of_the_current_commit(tmp_path, built, source, message, continues):
    (tmp_path / "config.json").write_text(json.dumps({"config": {"Labels": {"org.opencontainers.image.revision": built}}}))
    run("sh", "-c", "tar -cf image.tar config.json && sha256sum image.tar >SHA256SUMS", cwd=tmp_path)

    done = publish(tmp_path, REGISTRY="127.0.0.1:1", COSIGN_KEY="key", OTTLA_COMMIT=source)

    assert message in done.stderr.splitlines()[0]
    assert (tmp_path / "ran").exists() == continues
