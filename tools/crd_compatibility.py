"""Fails if the CRDs in crds/ drop or narrow anything that a release had.

usage: crd_compatibility.py                        check against each file in tests/released-crds
       crd_compatibility.py --record NAME COMMIT   add the file for a release

The released schemas are files, so that the check needs no git history.
"""

import json
import re
import subprocess
import sys
import tomllib
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

ROOT = Path(__file__).resolve().parents[1]
RELEASED = ROOT / "tests/released-crds"
REVIEWED = RELEASED / "reviewed.toml"
FIRST_CHECKED = "0.3.0"  # its schema accepts every object that an earlier release stored

Constraints = dict[str, Any]
Fields = dict[str, Constraints]  # by path, such as KafkaTopic/v1alpha1.spec.partitions

RULES = "x-kubernetes-validations"
KEEPS_UNKNOWN = "x-kubernetes-preserve-unknown-fields"
NOT_CONSTRAINTS = {"description", "title", "example", "properties", "items", "additionalProperties"}
LOWER_BOUNDS = {"minimum", "minLength", "minItems", "minProperties"}
UPPER_BOUNDS = {"maximum", "maxLength", "maxItems", "maxProperties"}
MAY_GROW = {"names", "subresources", "selectableFields"}
MAY_SHRINK = {"required", RULES}
MAY_BE_ENABLED = {"nullable", KEEPS_UNKNOWN}
MAY_BE_REMOVED = {"enum", "pattern", "format", *LOWER_BOUNDS, *UPPER_BOUNDS}


def schema_fields(path: str, schema: dict[str, Any]) -> Fields:
    constraints = {key: value for key, value in schema.items() if key not in NOT_CONSTRAINTS}
    if RULES in schema:
        constraints[RULES] = [
            rule["rule"] + (" (optionalOldSelf)" if rule.get("optionalOldSelf") else "") for rule in schema[RULES]
        ]

    children = {f".{name}": child for name, child in schema.get("properties", {}).items()}
    children |= {"[]": schema.get("items", False), ".*": schema.get("additionalProperties", False)}

    fields = {path: constraints}
    for suffix, child in children.items():
        if child is not False:
            fields |= schema_fields(path + suffix, {} if child is True else child)
    return fields


def crd_fields(texts: Iterable[str]) -> Fields:
    """The fields of each served version. The root of a version also holds what clients use to address it."""
    fields: Fields = {}
    for text in texts:
        spec = yaml.safe_load(text)["spec"]
        names = spec["names"]
        for version in filter(lambda version: version["served"], spec["versions"]):
            root = f"{names['kind']}/{version['name']}"
            fields |= schema_fields(root, version["schema"]["openAPIV3Schema"])
            fields[root] |= {
                "resource": f"{names['plural']}.{spec['group']}",
                "scope": spec["scope"],
                "names": [names["singular"], *names.get("shortNames", []), *names.get("categories", [])],
                "subresources": sorted(version.get("subresources", {})),
                "selectableFields": [field["jsonPath"] for field in version.get("selectableFields", [])],
            }
    return fields


def is_widened(keyword: str, old: Any, new: Any) -> bool:
    if keyword in MAY_BE_ENABLED:
        return not old
    if old is None or new is None:
        return new is None and keyword in MAY_BE_REMOVED
    return bool((keyword in LOWER_BOUNDS and new < old) or (keyword in UPPER_BOUNDS and new > old))


def narrowings(keyword: str, old: Any, new: Any) -> list[str]:
    """Any change counts unless it is known to be safe. That includes each new pattern, CEL rule and default."""
    if keyword in MAY_SHRINK:
        return [f"{keyword} gained {item}" for item in new or [] if item not in (old or [])]
    if keyword in MAY_GROW or (keyword == "enum" and old and new):
        return [f"{keyword} lost {item}" for item in old if item not in new]
    if old == new or is_widened(keyword, old, new):
        return []
    return [f"{keyword} changed from {json.dumps(old)} to {json.dumps(new)}"]


def breaking_changes(released: Fields, current: Fields) -> Iterator[str]:
    for path, old in released.items():
        if path not in current:
            yield f"{path}: removed"
            continue

        new = current[path]
        for keyword in sorted(old.keys() | new.keys()):
            yield from (f"{path}: {change}" for change in narrowings(keyword, old.get(keyword), new.get(keyword)))

    for path in sorted(current.keys() - released.keys()):
        if released.get(path.rpartition(".")[0], {}).get(KEEPS_UNKNOWN):
            yield f"{path}: has a schema, but accepted any value"


def problems(releases: dict[str, Fields], current: Fields, reviewed: set[str]) -> list[str]:
    changes = {change: name for name, fields in releases.items() for change in breaking_changes(fields, current)}
    unreviewed = [f"since {name}: {change}" for change, name in changes.items() if change not in reviewed]
    return unreviewed + [f"reviewed, but no longer a change: {change}" for change in sorted(reviewed - changes.keys())]


def released_versions() -> list[str]:
    """The versions in the changelog from FIRST_CHECKED on, except the one under development."""
    current = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    newest_first = re.findall(r"^## (\d\S*)", (ROOT / "CHANGELOG.md").read_text(), re.M)
    return [version for version in newest_first[: newest_first.index(FIRST_CHECKED) + 1] if version != current]


def check() -> None:
    releases = {file.stem: json.loads(file.read_text()) for file in sorted(RELEASED.glob("*.json"))}
    if missing := [version for version in released_versions() if version not in releases]:
        sys.exit(f"tests/released-crds has no file for {', '.join(missing)}. See docs/dev/releases.md.")

    current = crd_fields(file.read_text() for file in (ROOT / "crds").glob("*.yaml"))
    reviewed = {change for review in tomllib.loads(REVIEWED.read_text())["review"] for change in review["changes"]}

    if found := problems(releases, current, reviewed):
        print(*found, sep="\n")
        sys.exit(f"Undo these CRD changes. If one breaks no released resource, give the reason in {REVIEWED.relative_to(ROOT)}.")


def git(*arguments: str) -> str:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True)


def record(name: str, commit: str) -> None:
    files = git("ls-tree", "--name-only", commit, "crds/").split()
    fields = crd_fields(git("show", f"{commit}:{file}") for file in files)

    lines = [f"{json.dumps(path)}: {json.dumps(fields[path], sort_keys=True)}" for path in sorted(fields)]
    (RELEASED / f"{name}.json").write_text("{\n" + ",\n".join(lines) + "\n}\n")


if __name__ == "__main__":
    match sys.argv[1:]:
        case []:
            check()
        case ["--record", name, commit]:
            record(name, commit)
        case _:
            sys.exit(__doc__)
