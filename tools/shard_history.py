#!/usr/bin/env python3
"""Records the runs of the full tier's shards, so that `make test-full` can resume.

Each run has the directory REVISION/SHARD/NUMBER, with the reports that summary.py reads.
Its file `result` is written last, so a run without one was interrupted.
"""

import argparse
import re
import sys
from dataclasses import dataclass
from pathlib import Path

from summary import CaseResult, CheckResult, libtest_cases, read_checks, section, summarize

SHARD_LIMIT_MINUTES = 40


@dataclass(frozen=True)
class ShardRun:
    directory: Path

    @property
    def revision(self) -> str:
        return self.directory.parents[1].name

    @property
    def result(self) -> str:
        file = self.directory / "result"
        return (file.read_text().strip() if file.exists() else "") or "interrupted"

    def checks(self) -> list[CheckResult]:
        return list(read_checks(self.directory)) if (self.directory / "checks.tsv").exists() else []

    def minutes(self) -> float:
        return sum(check.seconds for check in self.checks()) / 60

    def failed_tests(self) -> set[str]:
        if self.result != "interrupted":
            return {case.name for check in self.checks() for case in check.cases if case.outcome == "failed"}

        # These files are written while the tests run.
        rust_cases = [case for it in self.directory.glob("*.json") for case in libtest_cases(it.read_text(errors="replace"))]
        file = self.directory / "failures.txt"
        text = file.read_text(errors="replace") if file.exists() else ""
        python_tests = re.findall(r"^=== (.+) \((?:setup|call|teardown)\)$", text, re.MULTILINE)

        return {case.name for case in rust_cases if case.outcome == "failed"} | {f"tests/{name}" for name in python_tests}


@dataclass(frozen=True)
class ShardHistory:
    root: Path
    revision: str
    name: str

    def runs(self) -> list[ShardRun]:
        """On this revision, oldest first."""
        directories = [it for it in (self.root / self.revision / self.name).glob("*") if it.name.isdigit()]
        return [ShardRun(it) for it in sorted(directories, key=lambda it: int(it.name))]

    def result(self) -> str:
        runs = self.runs()
        return runs[-1].result if runs else "not run"

    def start(self) -> Path:
        number = max((int(run.directory.name) for run in self.runs()), default=0) + 1
        directory = self.root / self.revision / self.name / str(number)
        directory.mkdir(parents=True)
        return directory

    def finish(self) -> None:
        run = self.runs()[-1]
        _, has_passed = summarize(run.checks())
        (run.directory / "result").write_text("passed\n" if has_passed else "failed\n")

    def latest_checks(self) -> list[CheckResult]:
        if self.result() in ("passed", "failed") and (checks := self.runs()[-1].checks()):
            return checks
        return [CheckResult(self.name, 0, [CaseResult(f"{self.name}: {self.result()}", "failed")])]

    def needed_second_run(self) -> list[str]:
        """What failed on this revision, and has passed since."""
        failed_earlier = {name for run in self.runs()[:-1] for name in run.failed_tests()}
        if self.result() == "passed":
            return sorted(failed_earlier)

        passed = {case.name for check in self.latest_checks() for case in check.cases if case.outcome == "passed"}
        return sorted(failed_earlier & passed)

    def latest_run_of_any_revision(self) -> ShardRun | None:
        if runs := self.runs():
            return runs[-1]
        results = self.root.glob(f"*/{self.name}/*/result")
        newest = max(results, key=lambda it: it.stat().st_mtime, default=None)
        return ShardRun(newest.parent) if newest else None

    def status_line(self) -> str:
        run = self.latest_run_of_any_revision()
        if run is None:
            return f"{self.name:24}not run"

        line = f"{self.name:24}{run.result:12} on {run.revision}, run {run.directory.name}, {run.minutes():.1f} minutes"
        if run.minutes() > SHARD_LIMIT_MINUTES:
            line += f": over {SHARD_LIMIT_MINUTES}, so split it in tools/suites.sh"
        return line


def print_summary(root: Path, revision: str, selected: list[ShardHistory]) -> bool:
    """Returns whether the selected shards have all passed. Other recorded shards are listed, but do not count."""
    other_names = {it.name for it in root.glob("*/*")} - {shard.name for shard in selected}
    others = [ShardHistory(root, revision, name) for name in sorted(other_names)]
    second_runs = [f"{test} (in {shard.name})" for shard in selected + others for test in shard.needed_second_run()]

    text, has_passed = summarize([check for shard in selected for check in shard.latest_checks()])
    details, _, counts = text.rpartition("\n")

    print(details, end="")
    print(section("Shards", [shard.status_line() for shard in selected]), end="")
    print(section("Other shards, from earlier runs", [shard.status_line() for shard in others]), end="")
    print(section("Needed a second run", second_runs), end="")
    print(f"\nThe reports are in {root / revision}. To repeat a shard that has passed, delete its directory there.")
    print(f"\n{counts}")
    return has_passed and all(shard.result() == "passed" for shard in selected)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("root", type=lambda it: Path(it).resolve())
    parser.add_argument("revision")
    parser.add_argument("action", choices=["pending", "start", "finish", "summary"])
    parser.add_argument("shards", nargs="+")
    arguments = parser.parse_args()
    shards = [ShardHistory(arguments.root, arguments.revision, name) for name in arguments.shards]

    match arguments.action:
        case "pending":
            print(*(shard.name for shard in shards if shard.result() != "passed"))
        case "start":
            print(shards[0].start())
        case "finish":
            shards[0].finish()
        case "summary":
            return 0 if print_summary(arguments.root, arguments.revision, shards) else 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
