#!/usr/bin/env python3
"""release.py VERSION DIRECTORY [NAME...]: writes what a release publishes, from the images ottla-NAME:VERSION.

Each image becomes an archive for `docker load`, with OCI labels, license texts and a bill of materials in CycloneDX.
The image `tools` also gives kubectl's plugin and its manifest for krew, and `operator` gives the Helm chart.
No file says when or where it was made, so the same binaries give the same bytes.
RELEASE_URL: where the files will be served. SOURCE_URL: the repository, for the labels.
USED_PGO_PROFILE: the file that the broker was optimized with, if its `--version` names a PGO profile.
"""

import gzip
import hashlib
import io
import json
import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
from pathlib import Path

import licenses

ROOT = Path(__file__).parent.parent
PACKAGES = {
    "broker": "ottla-broker",
    "dev": "ottla-broker",
    "operator": "ottla-operator",
    "tools": "ottla-kubectl",
}
DESCRIPTIONS = {
    "broker": "A Kafka broker",
    "dev": "A Kafka broker with a shell, for development",
    "operator": "The Kubernetes operator for Ottla",
    "tools": "Kafka's command line tools",
}
THIRD_PARTY = "THIRD-PARTY-LICENSES"
KEPT_CONFIG = ("User", "ExposedPorts", "Env", "Entrypoint", "Cmd", "WorkingDir")
Entries = dict[str, tuple[tarfile.TarInfo, bytes]]


def output(*command: str) -> bytes:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE).stdout


def sha256(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def as_json(value) -> bytes:
    return json.dumps(value, indent=1, sort_keys=True).encode() + b"\n"


def unpacked(archive: bytes) -> Entries:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {it.name: (it, tar.extractfile(it).read() if it.isfile() else b"") for it in tar}


def packed(entries: Entries) -> bytes:
    """In the order of their names, without times and owners."""
    archive = io.BytesIO()
    with tarfile.open(fileobj=archive, mode="w", format=tarfile.GNU_FORMAT) as tar:
        for name, (found, data) in sorted(entries.items()):
            info = tarfile.TarInfo(name)
            info.type, info.mode, info.linkname, info.size = found.type, found.mode & 0o7777, found.linkname, len(data)
            tar.addfile(info, io.BytesIO(data))
    return archive.getvalue()


def plain(files: dict[str, bytes]) -> Entries:
    return {name: (tarfile.TarInfo(), data) for name, data in files.items()}


def saved(image: str) -> tuple[dict, Entries]:
    """An image's configuration and files. No layer of ours removes a file."""
    parts = unpacked(output("docker", "save", image))
    (manifest,) = json.loads(parts["manifest.json"][1])
    files = {name: entry for layer in manifest["Layers"] for name, entry in unpacked(parts[layer][1]).items()}
    return json.loads(parts[manifest["Config"]][1]), files


def oci_labels(name: str, version: str) -> dict[str, str]:
    """Omits `licenses`, which would have to cover all software in the image, including the Debian packages."""
    values = {
        "title": f"ottla-{name}",
        "description": DESCRIPTIONS[name],
        "version": version,
        "revision": output("tools/commit.sh").decode().strip(),
        "source": os.environ.get("SOURCE_URL"),
    }
    return {f"org.opencontainers.image.{key}": value for key, value in values.items() if value}


def image_archive(image: str, built: dict, labels: dict[str, str], files: Entries) -> bytes:
    layer = packed(files)
    config = {
        "architecture": built["architecture"],
        "os": built["os"],
        "created": "1970-01-01T00:00:00Z",
        "config": {key: built["config"][key] for key in KEPT_CONFIG if built["config"].get(key)} | {"Labels": labels},
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{sha256(layer)}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [image], "Layers": ["layer.tar"]}]
    return packed(plain({"manifest.json": as_json(manifest), "config.json": as_json(config), "layer.tar": layer}))


def rustc() -> dict[str, str]:
    return dict(line.split(": ") for line in output("rustc", "-vV").decode().splitlines()[1:])


def linked_crates(package: str) -> list[dict]:
    """All that the package is compiled from. Macros and build scripts leave no code of their own in it."""
    metadata = json.loads(output("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={rustc()['host']}"))
    known = {it["id"]: it for it in metadata["packages"] if "proc-macro" not in it["targets"][0]["kind"]}
    needs = {it["id"]: it["deps"] for it in metadata["resolve"]["nodes"]}
    reached = [id for id, it in known.items() if it["name"] == package]
    for id in reached:
        linked = [it["pkg"] for it in needs[id] if any(use["kind"] is None for use in it["dep_kinds"])]
        reached += [it for it in linked if it in known and it not in reached]
    return [known[id] for id in reached]


def crate_components(crates: list[dict]) -> list[dict]:
    locked = {(it["name"], it["version"]): it for it in tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]}
    standard = {"type": "library", "name": "rust-std", "version": rustc()["release"]}
    return [standard, *(crate(package, locked[package["name"], package["version"]]) for package in crates)]


def crate(package: dict, locked: dict) -> dict:
    component = {"type": "library", "name": package["name"], "version": package["version"]}
    if package["license"]:
        component["licenses"] = [{"expression": package["license"].replace("/", " OR ")}]
    if "checksum" in locked:
        component["purl"] = f"pkg:cargo/{package['name']}@{package['version'].replace('+', '%2B')}"
        component["hashes"] = [{"alg": "SHA-256", "content": locked["checksum"]}]
    return component


def debian_packages(programs: dict[str, bytes]) -> list[dict]:
    """Those of this machine that have one of these files, byte for byte."""
    if not shutil.which("dpkg-query"):
        return []
    patterns = [f"*/{Path(name).name}" for name in programs]
    found = subprocess.run(["dpkg-query", "--search", *patterns], capture_output=True, text=True).stdout
    owners = [line.split(": ") for line in found.splitlines() if not line.startswith("diversion")]
    names = {owner for owner, path in owners if Path(path).is_file() and Path(path).read_bytes() in programs.values()}
    fields = "--showformat=${Package} ${Version} ${Architecture} ${source:Package}\n"
    shown = output("dpkg-query", "--show", fields, *names) if names else b""
    return [debian_package(*line.split()) for line in shown.decode().splitlines()]


def debian_package(name: str, version: str, architecture: str, source: str) -> dict:
    return {
        "type": "library",
        "name": name,
        "version": version,
        "purl": f"pkg:deb/{operating_system()['name']}/{name}@{version.replace('+', '%2B')}?arch={architecture}",
        # Debian's advisories name the source package, such as glibc for libc6. CycloneDX has no field for it.
        "properties": [{"name": "aquasecurity:trivy:SrcName", "value": source}],
    }


def operating_system() -> dict[str, str]:
    """Without this component, a vulnerability scanner skips the system packages."""
    release = platform.freedesktop_os_release()
    return {"type": "operating-system", "name": release["ID"], "version": release.get("VERSION_ID", "")}


def license_texts(crates: list[dict], system_packages: list[dict]) -> bytes:
    if not system_packages:
        print(f"warning: {THIRD_PARTY} lacks the system libraries. Build a release on Debian to include them.", file=sys.stderr)

    notices = [notice for package in crates if package["source"] for notice in licenses.of_crate(package)]
    notices += [notice for package in system_packages for notice in licenses.of_debian_package(package["name"])]
    return licenses.document(notices)


def bill_of_materials(name: str, version: str, libraries: list[dict], programs: dict[str, bytes]) -> bytes:
    hashed = [
        {"type": "file", "name": f"/{path}", "hashes": [{"alg": "SHA-256", "content": sha256(data)}]}
        for path, data in programs.items()
    ]
    components = [operating_system(), *libraries, *hashed]
    return as_json(
        {
            "bomFormat": "CycloneDX",
            "specVersion": "1.5",
            "version": 1,
            "metadata": {"component": {"type": "container", "name": f"ottla-{name}", "version": version}},
            "components": sorted(components, key=lambda it: (it["type"], it["name"], it.get("version"))),
        }
    )


def plugin(version: str, architecture: str, files: Entries) -> dict[str, bytes]:
    """The archive for krew, and its manifest."""
    name = f"kubectl-ottla-{version}-linux-{architecture}.tar.gz"
    contents = {"kubectl-ottla": files["usr/bin/ottla-tools"]} | {
        file: files[file] for file in ("LICENSE", "NOTICE", THIRD_PARTY)
    }
    archive = gzip.compress(packed(contents), 6, mtime=0)
    url = os.environ.get("RELEASE_URL", "https://releases.invalid").rstrip("/")
    values = {"version": version, "architecture": architecture, "uri": f"{url}/{name}", "sha256": sha256(archive)}
    return {name: archive, "ottla.yaml": (ROOT / "tools/krew.yaml").read_text().format(**values).encode()}


def chart(version: str) -> bytes:
    """Like `helm package`, which would record the time."""
    charts = ROOT / "charts"
    files = {str(file.relative_to(charts)): file.read_bytes() for file in charts.glob("ottla/**/*") if file.is_file()}

    metadata = re.sub(r"^(version|appVersion): .*", rf"\1: {version}", files["ottla/Chart.yaml"].decode(), flags=re.M)
    return gzip.compress(packed(plain(files | {"ottla/Chart.yaml": metadata.encode()})), 6, mtime=0)


def pgo_profile(broker: bytes) -> bytes | None:
    """The profile that the broker's `--version` names. The binary cannot be reproduced without it."""
    file = Path(os.environ.get("USED_PGO_PROFILE", ""))
    profile = file.read_bytes() if file.is_file() else None

    named = re.search(rb", PGO profile ([0-9a-f]{12})", broker)
    in_broker = named[1].decode() if named else "none"
    in_file = sha256(profile)[:12] if profile else "none"
    if in_broker != in_file:
        sys.exit(f"the broker's PGO profile is {in_broker}, but USED_PGO_PROFILE has {in_file}. Run: make release")
    return profile


def artifacts(name: str, version: str) -> dict[str, bytes]:
    image = f"ottla-{name}:{version}"
    config, files = saved(image)

    programs = {path: data for path, (_, data) in files.items() if data.startswith(b"\x7fELF")}
    crates = linked_crates(PACKAGES[name])
    system_packages = debian_packages(programs)
    files |= plain({THIRD_PARTY: license_texts(crates, system_packages)})

    stem = f"ottla-{name}-{version}-linux-{config['architecture']}"
    written = {
        f"{stem}.tar": image_archive(image, config, oci_labels(name, version), files),
        f"{stem}.cdx.json": bill_of_materials(name, version, crate_components(crates) + system_packages, programs),
    }
    if name == "broker" and (profile := pgo_profile(files["usr/bin/ottla-broker"][1])):
        written[f"{stem}.profdata"] = profile
    if name == "tools":
        written |= plugin(version, config["architecture"], files)
    if name == "operator":
        written[f"ottla-{version}.tgz"] = chart(version)
    return written


def main(version: str, directory: str, *names: str) -> None:
    written = {}
    for name in names or PACKAGES:
        written |= artifacts(name, version)

    sums = "".join(f"{sha256(data)}  {name}\n" for name, data in sorted(written.items()))
    Path(directory).mkdir(parents=True, exist_ok=True)
    for earlier_profile in Path(directory).glob("ottla-broker-*.profdata"):
        earlier_profile.unlink()
    for name, data in (written | {"SHA256SUMS": sums.encode()}).items():
        (Path(directory) / name).write_bytes(data)
    print(sums, end="")


if __name__ == "__main__":
    if len(sys.argv) < 3 or not set(sys.argv[3:]) <= PACKAGES.keys():
        sys.exit(__doc__)
    main(*sys.argv[1:])
