"""Runs all features together on kind, under load and seeded faults. See docs/dev/soak.md."""

import argparse
import copy
import random
import sys
import tempfile
import time
from pathlib import Path

import connect
import deployment
import java
import kube
import levels
import page
import schedule
from churn import Churn
from recorder import Recorder
from results import Results
from scenario import Scenario
from workloads import Workloads


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="make soak", description=__doc__)
    parser.add_argument("--output", type=Path, required=True, help="where each run gets a directory")
    parser.add_argument("--minutes", type=int, default=60, help="length of the phase with faults")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000), help="decides the faults")
    parser.add_argument("--spacing", type=int, default=schedule.SPACING_SECONDS, help="seconds between the steps")
    parser.add_argument("--sabotage", choices=("lose-record", "leak"), help="damage that must make the run fail")
    options = parser.parse_args()

    if options.minutes < 1 or options.spacing < 1:
        parser.error("MINUTES and SPACING must be at least 1")
    if not 0 <= options.seed < 10**12:
        parser.error("SEED must be a number of at most 12 digits, without a sign")
    if options.sabotage == "leak" and options.minutes < (shortest := levels.MIN_MINUTES[levels.DESCRIPTORS]):
        parser.error(f"SABOTAGE=leak needs MINUTES={shortest} or more, because a shorter run does not check for leaks")
    return options


def deploy_and_run(options: argparse.Namespace, recorder: Recorder, output: Path, private: Path) -> None:
    recorder.log("creating MinIO, the Kafka cluster and the tenants")
    deployment.delete_namespaces(*deployment.NAMESPACES)
    deployment.create_cluster()
    teams = deployment.create_teams()
    deployment.create_topics(teams)
    logins = deployment.create_users(teams)

    recorder.log("starting Kafka Connect")
    pipeline = connect.create(teams[deployment.CONNECT_TEAM], recorder)

    with java.inside(private) as as_pod:
        workloads = Workloads(recorder, logins, as_pod, output, private)
        Scenario(options, workloads, Churn(workloads, teams), pipeline).run()


def run_on_kind(options: argparse.Namespace, recorder: Recorder, output: Path) -> None:
    recorder.log(f"preparing the kind cluster {kube.CLUSTER}")
    with tempfile.TemporaryDirectory() as private, deployment.kind_cluster(Path(private)):
        with deployment.backup_retention_in_minutes():
            with recorder.catching("the run"):
                deploy_and_run(options, recorder, output, Path(private))

            deployment.save_diagnostics(output / "end")
            if not recorder.results.problems:
                deployment.delete_namespaces(*deployment.NAMESPACES)


def main() -> int:
    options = parse_options()
    output = options.output.resolve() / f"{time.strftime('%Y%m%d-%H%M%S', time.gmtime())}-seed-{options.seed}"
    output.mkdir(parents=True)

    variables = " ".join(
        f"{key.upper()}={value}" for key, value in vars(options).items() if key != "output" and value is not None
    )
    recorder = Recorder(
        Results(f"Ottla {kube.VERSION}, make soak {variables}, broker {schedule.spared_node(options.seed)} is spared")
    )
    recorder.log(f"{recorder.results.title}. Logs: {output}")
    with recorder.catching("kind"):
        run_on_kind(options, recorder, output)

    results = copy.deepcopy(recorder.results)  # after a failure, some threads are still running
    (output / "index.html").write_text(page.html(results))
    (output / "timeline.svg").write_text(page.svg(results))
    print(*results.problems, f"{results.verdict}: {output / 'index.html'}", sep="\n")
    return 1 if results.problems else 0


if __name__ == "__main__":
    sys.exit(main())
