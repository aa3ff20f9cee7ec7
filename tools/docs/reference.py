"""Writes the generated pages of the manual. With --check it writes nothing, and fails if a page is out of date."""

import argparse
import difflib
import posixpath
import sys
from collections.abc import Iterator
from itertools import islice
from pathlib import Path

import commands
import helm_values
import metrics
import properties
import reasons
import store_properties
from repository import ROOT, Repository, SourceError

import crds


def generate(repository: Repository, binaries: Path | None) -> dict[str, str]:
    pages: dict[str, str] = {}
    if binaries:
        pages |= commands.reference(binaries)
        pages |= reasons.reference(repository, reasons.load(binaries))
    for generator in (crds, properties, store_properties, metrics, helm_values):
        pages |= generator.reference(repository)
    return pages


def drift(directory: Path, pages: dict[str, str]) -> Iterator[str]:
    for name, text in pages.items():
        path = directory / name
        committed = path.read_text(encoding="utf-8") if path.exists() else ""
        if committed != text:
            changes = difflib.unified_diff(committed.splitlines(), text.splitlines(), n=0, lineterm="")
            page = posixpath.normpath(f"docs/reference/{name}")
            yield "\n".join([f"{page} is out of date. Run: make reference", *islice(changes, 2, 12)])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    help = "directory with ottla-broker, ottla-operator and ottla-tools. Without it, the pages that need them are skipped"
    parser.add_argument("binaries", type=Path, nargs="?", help=help)
    parser.add_argument("--check", action="store_true")
    arguments = parser.parse_args()
    directory = ROOT / "docs/reference"
    try:
        pages = generate(Repository(ROOT), arguments.binaries)
    except SourceError as error:
        sys.exit(str(error))
    if arguments.check:
        sys.exit("\n".join(drift(directory, pages)) or 0)
    for name, text in pages.items():
        (directory / name).write_text(text, encoding="utf-8")


if __name__ == "__main__":
    main()
