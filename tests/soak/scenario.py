"""The phases of a run: faults under load, a rolling restart, and the loss and restore of the namespace."""

import contextlib
import functools
import math
import time
from argparse import Namespace
from datetime import datetime

import access
import convergence
import deployment
import faults
import kube
import levels
import processes
import schedule
from churn import INTERVAL_SECONDS, Churn
from connect import FEED_SECONDS, Pipeline
from deployment import NAME
from plugin import ottla
from record_checks import first_lost_ack
from settings import RETENTION_SECONDS, SHARE_GROUP
from workloads import ROUND_SECONDS, Workloads

SAMPLE_SECONDS = 10
LIST_GROUPS_SECONDS = 3
# The backup's interval of five seconds, plus one upload on a busy machine.
MAX_POINT_AGE_SECONDS = 30
# A complete point has every write that was committed this long before its time (MAX_OFFSET_AGE_MS).
POINT_DURATION_SECONDS = 2
# By then a group has committed what it has read, even if a share group's record lock had to expire first.
COMMIT_SECONDS = 60


class Scenario:
    def __init__(self, options: Namespace, workloads: Workloads, churn: Churn, pipeline: Pipeline):
        self.options = options
        self.workloads = workloads
        self.churn = churn
        self.pipeline = pipeline
        self.recorder = workloads.recorder
        self.results = workloads.recorder.results
        self.spared = schedule.spared_node(options.seed)
        self.export = str(workloads.private / "export.json")
        self.incarnations = processes.incarnations()

    def run(self) -> None:
        convergence.until_stable(self.workloads)
        self.workloads.as_admin("share_from_earliest", SHARE_GROUP)
        self.recorder.started = time.time()

        with (
            self.recorder.repeating("sample", SAMPLE_SECONDS, lambda _: processes.sample(self.recorder)),
            self.recorder.repeating("Kafka Connect's files", FEED_SECONDS, self.pipeline.feed),
        ):
            with self.workloads.java():
                with self.librdkafka_load():
                    with self.sabotage():
                        self.check("the start")
                        self.inject_faults()
                    self.rolling_restart()
                old_workers = processes.worker_uids()
                deleted_at = self.delete_namespace()

            gone_at = time.time()
            point = self.restore(deleted_at)
            self.resume(point)
            self.check_resumed_pipeline(point, gone_at, old_workers)

        journal = self.workloads.journal
        self.recorder.count("Records and transactions acknowledged to Java", sum(bool(it.acked) for it in journal.writes()))
        self.recorder.count("Transactions that failed", journal.failed_transactions)
        self.recorder.count("Records that Kafka Connect delivered", len(self.pipeline.deliveries.first_delivered))
        self.recorder.count("Duplicates in Kafka Connect's sink", self.pipeline.deliveries.duplicates)

    @contextlib.contextmanager
    def librdkafka_load(self):
        verify = functools.partial(self.workloads.verify, self.options.seed)
        with self.recorder.repeating("ottla-verify round", ROUND_SECONDS, verify, overlap=True):
            with self.recorder.repeating("temporary application", INTERVAL_SECONDS, self.churn.cycle):
                yield

    def sabotage(self):
        """Damages the cluster itself. The checks do not know about it."""
        if self.options.sabotage == "leak":
            return self.workloads.leak(f"{NAME}-main-{self.spared}.{kube.NAMESPACE}.svc", 9093, self.options.minutes * 60)

        if self.options.sabotage == "lose-record":
            self.workloads.audit()
            kube.until("a record is deleted", lambda: self.workloads.as_admin("delete_first_record", "blue.jobs") == 1)
        return contextlib.nullcontext()

    def inject_faults(self) -> None:
        seconds = self.options.minutes * 60
        for step in schedule.draw(self.options.seed, seconds, self.options.spacing):
            self.recorder.sleep_until(step.at)
            self.check_restarts()
            faults.inject(step, self.workloads)
            self.check(str(step), faults.restarted_by(step))

        self.recorder.sleep_until(seconds)
        self.check_restarts()

        # The restart and the restore are still worth testing after a leak.
        self.results.levels = levels.measure(self.results.series, self.spared, self.recorder.now())
        for problem in filter(None, (level.problem for level in self.results.levels)):
            self.recorder.log(problem)
            self.results.problems.append(problem)

    def check(self, after: str, restarted=()) -> None:
        with self.recorder.span("checks", f"convergence and checks after {after}"):
            convergence.until_stable(self.workloads)
            self.workloads.audit()
            self.pipeline.check()
            access.check_tenants(self.workloads)
            self.list_groups()
            self.churn.check_deleted_users()
            convergence.until_backed_up()
            self.check_restarts(restarted)
        self.recorder.check()

    def list_groups(self, _number: int = 0) -> None:
        for client, groups in self.workloads.as_admin("list_groups").items():
            assert groups, f"{client} found no group"
        self.recorder.count("Group listings by each admin client")

    def check_restarts(self, expected=()) -> None:
        """Finds a crash or an OOM kill, which the cluster would otherwise hide by recovering."""
        before = self.incarnations
        self.incarnations = processes.incarnations()
        unexpected = [name for name in before if name not in expected and self.incarnations.get(name) != before[name]]
        assert not unexpected, f"restarted without a fault: {unexpected}"

    def rolling_restart(self) -> None:
        deployment.save_diagnostics(self.workloads.output / "before-restart")
        with self.recorder.span("rolling restart"), self.recorder.repeating("list groups", LIST_GROUPS_SECONDS, self.list_groups):
            pods = kube.uids(NAME)
            kube.kubectl("annotate", "kafkacluster", NAME, "ottla.dev/restart=1")
            kube.until_restarted(NAME, pods, 600)
        self.check("the rolling restart", [f"broker {node}" for node in schedule.NODES])

    def delete_namespace(self) -> float:
        """Returns when the deletion began. The Java clients keep writing through it."""
        convergence.until_conditions(convergence.HEALTHY)
        convergence.until_resources_ready()
        ottla(NAME, "backup", "export", self.export)
        deployment.save_diagnostics(self.workloads.output / "before-deletion")
        self.check("the export")

        with self.recorder.span("namespace deletion"):
            deleted_at = time.time()
            deployment.delete_namespaces(kube.NAMESPACE)
        return deleted_at

    def restore(self, deleted_at: float) -> float:
        """Returns the recovery point that the cluster states."""
        with self.recorder.span("restore"):
            deployment.create_namespace(kube.NAMESPACE)
            ottla(NAME, "restore", "cluster", self.export)
            convergence.until_conditions({"Restored": "True"})
            convergence.until_resources_ready()
            convergence.until_stable(self.workloads)

        point = datetime.fromisoformat(convergence.status()["restore"]["point"]).timestamp()
        age = max(0, math.ceil(deleted_at - point))
        self.recorder.count("Seconds from the recovery point to the deletion", age)
        assert age <= MAX_POINT_AGE_SECONDS, f"the recovery point is {age} s older than the deletion of the namespace"

        self.check_restored_records(point)
        return point

    def check_restored_records(self, point: float) -> None:
        journal, snapshot = self.workloads.read_journal(), self.workloads.snapshot()
        unexpired_since = point + MAX_POINT_AGE_SECONDS - RETENTION_SECONDS

        gap = max(0, point - first_lost_ack(journal, snapshot, unexpired_since))
        self.recorder.count("Milliseconds of lost writes before the recovery point", round(gap * 1000))

        journal.roll_back(point - POINT_DURATION_SECONDS)
        self.workloads.check_topics(snapshot, unexpired_since, until=math.inf)

    def resume(self, point: float) -> None:
        """All clients work with their old credentials, and the groups continue from their restored offsets."""
        committed = [it for it in self.workloads.journal.writes() if it.last_read and it.last_read < point - COMMIT_SECONDS]
        with self.workloads.java():
            unused_round = math.ceil(self.recorder.now() / ROUND_SECONDS)
            self.workloads.verify(self.options.seed, unused_round, seconds=30)
            self.check("the restore", self.incarnations.keys() - {"operator"})

        repeated = sum(write.last_read > point for write in committed)
        assert not repeated, f"the restored groups read {repeated} writes again that they had committed before the point"
        convergence.until_conditions(convergence.HEALTHY)

    def check_resumed_pipeline(self, point: float, gone_at: float, old_workers: set[str]) -> None:
        """The operator has replaced the workers, and both connectors have continued from their restored offsets."""
        assert not old_workers & processes.worker_uids(), "a Connect worker kept running through the restore"

        repeated = self.pipeline.deliveries.repeated(delivered_before=point - COMMIT_SECONDS, again_after=point)
        assert not repeated, f"Kafka Connect repeated {len(repeated)} records from before its offsets, such as {repeated[:5]}"

        skipped = self.pipeline.deliveries.not_repeated(given_after=point, again_after=gone_at)
        assert not skipped, f"Kafka Connect did not repeat {len(skipped)} records from after the point, such as {skipped[:5]}"
