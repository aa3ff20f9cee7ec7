#!/usr/bin/env python3
"""Runs the queries of Grafana dashboards against Prometheus, and reports each as data, no equivalent or missing.

Exits with status 1 if any is missing. docs/operations/strimzi-dashboards.md lists the metrics without an equivalent.
"""

import argparse
import json
import re
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple
from urllib.error import HTTPError
from urllib.parse import urlencode
from urllib.request import urlopen

MANUAL = Path(__file__).resolve().parents[1] / "docs/operations/strimzi-dashboards.md"
DATA, NO_EQUIVALENT, MISSING = "data", "no equivalent", "missing"
GRAFANA_VARIABLES = {"__interval": "5m", "__rate_interval": "5m", "__range": "1h"}

Json = dict[str, Any]
Labels = dict[str, str]
Query = Callable[[str], list[Labels]]


class QueryError(Exception):
    """A query cannot be evaluated."""


class Result(NamedTuple):
    status: str
    title: str
    detail: str


def query_prometheus(url: str, expression: str) -> list[Labels]:
    """The labels of each series that the expression returns now."""
    try:
        with urlopen(f"{url.rstrip('/')}/api/v1/query", urlencode({"query": expression}).encode(), timeout=60) as response:
            data = json.load(response)["data"]
    except HTTPError as error:
        if error.code in (400, 422):
            raise QueryError(json.load(error)["error"]) from error
        raise

    return [{}] if data["resultType"] in ("scalar", "string") else [series["metric"] for series in data["result"]]


def listed_patterns() -> list[str]:
    section = MANUAL.read_text().split("\n## Metrics without an equivalent\n")[1].split("\n## ")[0]
    return re.findall(r"`(.+?)`", " ".join(re.findall(r"^\|(.*?)\|", section, re.M)))


def has_no_equivalent(expression: str) -> bool:
    names = re.findall(r"[\w:]+", re.sub(r'"(?:\\.|[^"\\])*"', "", expression))
    return any(fnmatchcase(name, pattern) for pattern in listed_patterns() for name in names)


def interpolate(text: str, variables: dict[str, str]) -> str:
    return re.sub(r"\$(\w+)|\$\{(\w+)(?::\w+)?\}", lambda found: variables.get(found[1] or found[2], found[0]), text)


def menu_options(menu: Json, variables: dict[str, str], query: Query) -> list[str]:
    """The values that Grafana offers for a variable of the type `query`."""
    source = menu["query"]["query"] if isinstance(menu["query"], dict) else menu["query"]
    source = interpolate(source.strip(), variables)

    if call := re.fullmatch(r"label_values\((.+),\s*(\w+)\s*\)", source):
        options = [labels[call[2]] for labels in query(call[1]) if call[2] in labels]
    elif call := re.fullmatch(r"query_result\((.+)\)", source):
        options = [",".join(f'{name}="{value}"' for name, value in labels.items()) for labels in query(call[1])]
    else:
        raise QueryError(f"cannot evaluate {source}; pass --variable {menu['name']}=VALUE")

    if pattern := interpolate(menu.get("regex", ""), variables).strip("/"):
        options = [found[1] if found.groups() else option for option in options if (found := re.search(pattern, option))]
    if not options:
        raise QueryError(f"no values from {source}")
    return sorted(set(options))


def select(menu: Json, options: list[str]) -> str:
    if not menu.get("includeAll"):
        return options[0]

    # The regular expression ends up inside a PromQL string.
    alternatives = json.dumps("|".join(map(re.escape, options)), ensure_ascii=False)[1:-1]
    return menu.get("allValue") or f"({alternatives})"


def panel_queries(parent: Json) -> Iterator[tuple[str, str]]:
    """The title and expression of each query, including those in collapsed rows."""
    for panel in parent.get("panels", []) + parent.get("rows", []):
        yield from ((panel.get("title", ""), target["expr"]) for target in panel.get("targets", []) if target.get("expr"))
        yield from panel_queries(panel)


def check_query(title: str, expression: str, query: Query) -> Result:
    try:
        series = query(expression)
    except QueryError as error:
        return Result(MISSING, title, f"{expression}: {error}")

    if series:
        return Result(DATA, title, f"{len(series)} series")
    return Result(NO_EQUIVALENT if has_no_equivalent(expression) else MISSING, title, expression)


def check(dashboard: Json, overrides: dict[str, str], query: Query) -> Iterator[Result]:
    queries = list(panel_queries(dashboard))
    if not queries:
        raise ValueError("the file has no Prometheus queries; export the dashboard's JSON model from Grafana")

    variables = GRAFANA_VARIABLES | overrides
    for menu in dashboard.get("templating", {}).get("list", []):
        name = menu["name"]
        if menu["type"] != "query" or name in overrides:
            variables.setdefault(name, str(menu.get("current", {}).get("value", "")))
            continue
        try:
            variables[name] = select(menu, menu_options(menu, variables, query))
            yield Result(DATA, f"${name}", variables[name])
        except QueryError as error:
            yield Result(MISSING, f"${name}", str(error))

    for title, expression in queries:
        yield check_query(title, interpolate(expression.strip(), variables), query)


def assignment(text: str) -> tuple[str, str]:
    name, value = text.split("=", 1)
    return name, value


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("dashboards", type=Path, nargs="+", metavar="DASHBOARD.json")
    parser.add_argument("--prometheus", required=True, metavar="URL")
    parser.add_argument("--variable", type=assignment, action="append", default=[], metavar="NAME=VALUE")
    arguments = parser.parse_args()
    query = partial(query_prometheus, arguments.prometheus)

    missing = 0
    for path in arguments.dashboards:
        try:
            results = list(check(json.loads(path.read_bytes()), dict(arguments.variable), query))
        except (OSError, ValueError) as error:
            parser.exit(2, f"cannot check {path} against {arguments.prometheus}: {error}\n")

        for result in results:
            print(f"{result.status:14} {result.title}: {result.detail}")
        counts = Counter(result.status for result in results)
        print(f"{path.name}: " + ", ".join(f"{counts[status]} {status}" for status in (DATA, NO_EQUIVALENT, MISSING)))
        missing += counts[MISSING]

    sys.exit(1 if missing else 0)


if __name__ == "__main__":
    main()
