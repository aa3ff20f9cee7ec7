"""Collects the license texts of the third-party code in an image, for release.py."""

import re
import sys
from collections import defaultdict
from collections.abc import Iterable
from pathlib import Path
from typing import Any

LICENSE_FILE = re.compile(r"(un)?licen[sc]e|copying|copyright|notice", re.I)
COMMON_LICENSES = Path("/usr/share/common-licenses")
APACHE_NOTICE = "Used under the Apache License, Version 2.0. Its text is in the file LICENSE."

Notice = tuple[str, str]  # a title and a text


def read(file: Path) -> str:
    return file.read_text(encoding="utf-8", errors="replace")


def of_crate(package: dict[str, Any]) -> list[Notice]:
    """Takes a package of `cargo metadata`. Subdirectories hold the licenses of bundled C libraries."""
    expression = package["license"] or "custom license"
    title = f"{package['name']} {package['version']} ({expression})"
    directory = Path(package["manifest_path"]).parent

    files = [file for file in directory.rglob("*") if LICENSE_FILE.match(file.name) and file.is_file() and file.suffix != ".rs"]
    if files:
        return [(f"{title}: {file.relative_to(directory)}", read(file)) for file in files]

    # Other licenses require the crate's own copyright line.
    if "Apache-2.0" not in re.split(" OR |/", expression):
        sys.exit(f"the crate {title} has no license file, so it cannot be released. Use a version that includes one.")
    return [(title, APACHE_NOTICE)]


def of_debian_package(name: str) -> list[Notice]:
    """The copyright file, and the shared license texts that it refers to."""
    file = Path("/usr/share/doc", name, "copyright")
    if not file.exists():
        sys.exit(f"{file} is missing, but an image contains files of that package. Reinstall {name} with its documentation.")

    text = read(file)
    shared = [path for path in COMMON_LICENSES.iterdir() if str(path) in text]
    return [(f"Debian package {name}", text), *((str(path), read(path)) for path in shared)]


def document(notices: Iterable[Notice]) -> bytes:
    """Each distinct text appears once, below all its titles."""
    titles = defaultdict(list)
    for title, text in sorted({("The Rust standard library (MIT OR Apache-2.0)", APACHE_NOTICE), *notices}):
        titles[text.strip()].append(title)

    rule = "=" * 80
    return "\n".join("\n".join([rule, *names, rule, text, ""]) for text, names in titles.items()).encode()
