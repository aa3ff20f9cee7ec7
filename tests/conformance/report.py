"""Counts the results of a conformance run, and fails on a failure that known-failures.txt does not explain.

report.py RESULTS prints the counts. report.py --unexplained SUITE_DIRECTORY lists the tests to run again.
"""

import re
import sys
from collections import Counter
from pathlib import Path
from typing import NamedTuple


class Result(NamedTuple):
    status: str
    test: str
    case: str
    seconds: str
    logs: str
    message: str


class KnownFailure(NamedTuple):
    test: str
    message: str
    reason: str


def read_known_failures() -> list[KnownFailure]:
    lines = (Path(__file__).parent / "known-failures.txt").read_text().splitlines()
    return [KnownFailure(*line.split(" | ")) for line in lines if line and not line.startswith("#")]


def read_results(directory: Path) -> list[Result]:
    path = directory / "results.tsv"
    return [Result(*line.split("\t")) for line in path.read_text().split("\n") if line] if path.exists() else []


def verdict(result: Result, known: list[KnownFailure]) -> str:
    if result.status != "FAIL":
        return {"PASS": "passed", "N/A": "not applicable", "SKIP": "skipped"}[result.status]
    name = result.test.rsplit(".", 1)[-1]
    matches = (it for it in known if re.fullmatch(it.test, name) and re.search(it.message, result.message))
    return next((f"known failures ({it.reason.split(':')[0]})" for it in matches), "failed")


def final_results(suite: Path) -> list[Result]:
    """The second run of a test replaces its first."""
    again = read_results(suite / "again")
    repeated = {result.test for result in again}
    return [result for result in read_results(suite) if result.test not in repeated] + again


def report(run: Path, known: list[KnownFailure]) -> int:
    total: Counter[str] = Counter()
    for suite in sorted(path.parent for path in run.glob("*/results.tsv")):
        results = final_results(suite)
        counts = Counter(verdict(result, known) for result in results)
        failed = [result for result in results if verdict(result, known) == "failed"]
        for result in failed:
            print(f"FAILED {result.test} (logs: {result.logs}): {result.message[:200]}")
        again = read_results(suite / "again")
        retried = {result.test for result in again} - {result.test for result in again if result.status == "FAIL"}
        for test in sorted(retried):
            print(f"failed in the first run only: {test}")
        print(f"{suite.name}: " + ", ".join(f"{count} {name}" for name, count in sorted(counts.items())))
        total += counts
    print(f"The logs of failed tests are under {run}")
    print(f"{total['passed']} passed, {total['failed']} failed")
    return int(total["failed"] > 0 or total["passed"] == 0)


def main(arguments: list[str]) -> int:
    known = read_known_failures()
    if arguments[0] != "--unexplained":
        return report(Path(arguments[0]), known)
    for test in sorted({it.test for it in read_results(Path(arguments[1])) if verdict(it, known) == "failed"}):
        print(test)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
