"""A pytest plugin: appends each failure to $RESULTS/failures.txt at once. pytest shows it only when the suite ends."""

import os
from pathlib import Path


def pytest_runtest_logreport(report):
    if report.failed and "RESULTS" in os.environ and "PYTEST_XDIST_WORKER" not in os.environ:
        with Path(os.environ["RESULTS"], "failures.txt").open("a") as file:
            print(f"=== {report.nodeid} ({report.when})\n{report.longreprtext}", file=file)
            for title, text in report.sections:
                print(f"--- {title}\n{text}", file=file)
