"""Checks the README and the manual, and prints one line for each problem."""

import argparse
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import commands
import links
import names
import reasons
import words
from repository import ROOT, Repository

import examples


def checks(binaries: Path) -> dict[str, Callable[[Repository], Iterator[str]]]:
    return {
        "links": links.check_links,
        "citations": links.check_citations,
        "summary": links.check_summary,
        "examples": lambda repository: examples.check(repository, commands.load(binaries)),
        "words": words.check,
        "reasons": lambda repository: reasons.check_unused(repository, reasons.load(binaries)),
        "annotations": names.check_annotations,
        "environment": names.check_environment,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binaries", type=Path, help="directory with ottla-broker, ottla-operator and ottla-tools")
    parser.add_argument("checks", nargs="*", help=f"any of: {', '.join(checks(Path()))}. Default: all")
    arguments = parser.parse_args()
    repository, known = Repository(ROOT), checks(arguments.binaries)
    if unknown := set(arguments.checks) - set(known):
        parser.error(f"unknown check {min(unknown)}. Choose from: {', '.join(known)}")
    sys.exit("\n".join(problem for name in arguments.checks or known for problem in known[name](repository)) or 0)


if __name__ == "__main__":
    main()
