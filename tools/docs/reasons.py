"""Generates the page of conditions from the output of `ottla-operator reasons` and the text in conditions.template."""

import json
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pages
from repository import Repository, SourceError

SOURCE = "crates/api/src/reasons"
USERS = ("operator/", "crates/")
TEMPLATE = "tools/docs/conditions.template"
PAGE = "../operations/conditions.md"  # the links in the advice are relative to this directory

PLACEHOLDER = re.compile(r"^\{\{(.*)\}\}$", re.M)


@dataclass(frozen=True)
class Row:
    constants: dict[str, str]  # by reason
    meaning: str
    advice: str | None


type Tables = dict[str, list[Row]]


def load(binaries: Path) -> Tables:
    output = subprocess.run([binaries / "ottla-operator", "reasons"], check=True, stdout=subprocess.PIPE, timeout=60).stdout
    tables: Tables = {}
    for table in json.loads(output):
        for row in table["rows"]:
            constants = {entry["reason"]: entry["constant"] for entry in row["entries"]}
            tables.setdefault(table["name"], []).append(Row(constants, row["meaning"], row["advice"]))
    return tables


def render(rows: list[Row]) -> str:
    cells = [[", ".join(map(pages.code, row.constants)), row.meaning, row.advice or ""] for row in rows]
    if any(row.advice for row in rows):
        return pages.table(["Reason", "Meaning", "What to do"], cells)
    return pages.table(["Reason", "Meaning"], (row[:2] for row in cells))


def check_template(template: str, tables: Tables) -> None:
    """A table needs no placeholder if the text names each of its reasons."""
    placeholders = set(PLACEHOLDER.findall(template))
    if unknown := placeholders - set(tables):
        raise SourceError(f'{TEMPLATE}: {SOURCE} has no table "{min(unknown)}"')

    for name in sorted(set(tables) - placeholders):
        if missing := [it for row in tables[name] for it in row.constants if pages.code(it) not in template]:
            raise SourceError(f'{TEMPLATE}: add the table "{name}", or describe {", ".join(missing)} in the text')


def reference(repository: Repository, tables: Tables) -> dict[str, str]:
    template = repository.read(TEMPLATE)
    check_template(template, tables)
    text = PLACEHOLDER.sub(lambda placeholder: render(tables[placeholder[1]]), template)
    return {PAGE: pages.generated("Conditions and events", f"{SOURCE} and {TEMPLATE}", text)}


def check_unused(repository: Repository, tables: Tables) -> Iterator[str]:
    """The compiler does not report a public constant that no crate uses."""
    sources = (text for name, text in repository.rust(*USERS).items() if not name.startswith(SOURCE))
    words = set(re.findall(r"\w+", "\n".join(sources)))
    constants = {constant for rows in tables.values() for row in rows for constant in row.constants.values()}
    for constant in sorted(constants - words):
        yield f"{SOURCE}: remove {constant}, which nothing uses"
