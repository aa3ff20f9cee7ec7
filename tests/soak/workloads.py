"""Runs the clients on this machine, and checks their records. They keep the credentials that they got at the start."""

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import java_clients
import kube
from applications import VERIFY
from journal import Journal
from proof import FEW_REQUESTS
from record_checks import Stored, check_progress, check_stored
from recorder import Recorder
from results import LATENCY, THROUGHPUT
from settings import RATES, RETENTION_SECONDS, STREAMS, TOPICS
from verdict import tolerated, wrong

HERE = Path(__file__).parent
# ottla-verify reads its records back at its end, so it runs in rounds that are shorter than the retention.
ROUND_SECONDS = 60


@dataclass(frozen=True)
class Login:
    librdkafka: dict[str, str]
    java: str


@dataclass
class Workloads:
    recorder: Recorder
    logins: dict[str, Login]  # of `admin`, each tenant, and each topic of ottla-verify
    as_pod: Callable[[list], list]
    output: Path
    private: Path  # for files with credentials

    def __post_init__(self):
        self.java_command = java_clients.build(self.private)
        self.journal = Journal()
        self.journal_position = 0

    def probe(self, task: str, *arguments):
        command = self.as_pod([sys.executable, str(HERE / "probe.py"), task])
        return json.loads(kube.run(*command, stdin=json.dumps(arguments), seconds=400))

    def as_admin(self, task: str, *arguments):
        return self.probe(task, self.logins["admin"].librdkafka, *arguments)

    @contextlib.contextmanager
    def running(self, name: str, command: list):
        """Appends its output to NAME.out and NAME.log. The kernel kills it if the calling thread or the soak ends first."""
        command = ["setpriv", "--pdeathsig=KILL", *command]
        with open(self.output / f"{name}.out", "a") as output, open(self.output / f"{name}.log", "a") as log:
            with subprocess.Popen(self.as_pod(command), stdin=subprocess.PIPE, stdout=output, stderr=log) as process:
                try:
                    yield process
                finally:
                    process.kill()

    def java(self):
        files = [self.private / f"{team}.properties" for team in ("red", "blue")]
        for file in files:
            file.write_text(self.logins[file.stem].java)
        return self.running("java", [*self.java_command, *files, str(self.journal.next_number())])

    def leak(self, host: str, port: int, seconds: float):
        settings = self.logins["admin"].librdkafka
        ca, user = self.private / "ca.pem", self.private / "user.pem"
        ca.write_text(settings["ssl.ca.pem"])
        user.write_text(f"{settings['ssl.certificate.pem']}\n{settings['ssl.key.pem']}")
        return self.running("leak", [sys.executable, HERE / "leak.py", host, str(port), str(seconds), ca, user])

    def verify(self, seed: int, number: int, seconds: int = ROUND_SECONDS) -> None:
        """One round on each topic. Its new group starts at the oldest record, and so reads from the store too."""
        started = self.recorder.now()
        with contextlib.ExitStack() as stack:
            processes = {}
            for index, topic in enumerate(RATES):
                command = self.verify_command(topic, (seed << 24) + number * len(RATES) + index, seconds)
                processes[topic] = stack.enter_context(self.running(f"verify-{topic}-{number}", command))

            for topic, process in processes.items():
                self.check_round(topic, f"verify-{topic}-{number}", process.wait(), started)

    def verify_command(self, topic: str, seed: int, seconds: int) -> list:
        settings = self.logins[topic].librdkafka
        return [
            VERIFY, f"--bootstrap={settings['bootstrap.servers']}", f"--topic={topic}", f"--seed={seed}", *FEW_REQUESTS,
            f"--rate={RATES[topic]}", "--size=1024", "--groups=1", f"--seconds={seconds}", "--patience=150", "--until-input-ends",
            "--client=fetch.wait.max.ms=500", *(f"--client={key}={value}" for key, value in settings.items()),
        ]  # fmt: skip

    def check_round(self, topic: str, name: str, status: int, started: float) -> None:
        printed = (self.output / f"{name}.out").read_text()
        assert printed.startswith("{"), f"{name} exited with {status}: {(self.output / f'{name}.log').read_text()[-1500:]}"
        summary = json.loads(printed)

        for row in summary["seconds"]:
            self.recorder.results.sample(THROUGHPUT, topic, started + row["second"], row["acked"])
            if row["sent"]:
                self.recorder.results.sample(LATENCY, topic, started + row["second"], row["p99_ms"])
        self.recorder.count("Records acknowledged to ottla-verify", summary["acked"])
        self.recorder.count("Records that librdkafka duplicated", summary["duplicated"])

        assert not (found := wrong(summary, leaders_change=True)), f"{name}: {found}"
        assert summary["acked"] and (status == 0 or tolerated(summary, leaders_change=True)), f"{name} failed: see {name}.out"

    def read_journal(self) -> Journal:
        with open(self.output / "java.out", "rb") as file:
            file.seek(self.journal_position)
            lines, newline, _ = file.read().rpartition(b"\n")

        self.journal_position += len(lines) + len(newline)
        for line in lines.decode().splitlines():
            self.journal.add(line)
        return self.journal

    def audit(self) -> None:
        """Waits for the groups first. Once they have read a later transaction, no earlier one is still open."""
        now = time.time()

        def has_caught_up():
            assert not self.read_journal().errors, "\n".join(self.journal.errors[:5])
            if problems := check_progress(self.journal, now):
                raise kube.Refused("; ".join(problems))
            return True

        kube.until("the Java clients catch up (see java.log)", has_caught_up, 240)
        snapshot = self.snapshot()
        self.check_topics(snapshot, since=time.time() - RETENTION_SECONDS, until=now)

    def snapshot(self) -> dict[str, list[Stored]]:
        found = self.as_admin("snapshot", {topic: TOPICS[topic][0] for topics in STREAMS.values() for topic in topics})
        return {stream: [Stored(*it) for topic in topics for it in found[topic]] for stream, topics in STREAMS.items()}

    def check_topics(self, snapshot: dict[str, list[Stored]], since: float, until: float) -> None:
        problems = check_stored(self.read_journal(), snapshot, since, until)
        if problems:
            (self.output / "snapshot.json").write_text(json.dumps(snapshot))
        assert not problems, "\n".join(problems)
