"""Apache's TransactionalMessageCopier: it copies a partition into a topic, commits its offsets with what it wrote, and aborts at random."""

import json
import subprocess
import time
from pathlib import Path

import apache
import transactions
from confluent_kafka import Producer

TIMEOUT_MS = 20_000


def fill(bootstrap: str, topic: str, partitions: int, numbers: range) -> None:
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
    for number in numbers:
        producer.produce(topic, str(number), partition=number % partitions)
    assert producer.flush(60) == 0


def assert_copied(bootstrap: str, topic: str, partitions: int, count: int) -> int:
    """The topic has each number below `count` once. Returns how many records of aborted transactions lie between them."""
    transactions.until_none_is_open(bootstrap, topic, partitions, TIMEOUT_MS / 1000 + 10)
    found = [int(value) for value in transactions.read(bootstrap, topic, partitions)]
    lost, doubled = set(range(count)) - set(found), len(found) - len(set(found))
    assert (len(lost), doubled, len(found)) == (0, 0, count), f"{len(lost)} lost, such as {sorted(lost)[:9]}; {doubled} doubled"
    return len(transactions.read(bootstrap, topic, partitions, "read_uncommitted")) - count


class Copier:
    """It ends by itself when it has copied what was there at its start. Leaving its `with` kills it."""

    def __init__(self, home: Path, bootstrap: str, source: str, partition: int, sink: str, size: int):
        self.bootstrap, self.sink = bootstrap, sink
        self.log = home / f"copier-{source}-{partition}.log"
        self.command = apache.java(
            "org.apache.kafka.tools.TransactionalMessageCopier", "--broker-list", bootstrap, "--input-topic", source,
            "--input-partition", str(partition), "--output-topic", sink, "--consumer-group", f"of-{source}",
            "--transactional-id", f"{source}-{partition}", "--transaction-size", str(size), "--transaction-timeout", str(TIMEOUT_MS),
            "--enable-random-aborts", "--use-group-metadata",
        )  # fmt: skip

    def __enter__(self) -> Copier:
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def __exit__(self, *_) -> None:
        self.process.kill()
        self.process.wait()

    def restart(self) -> None:
        """Kills the copier and starts a new one, which fences it."""
        self.__exit__()
        self.__enter__()

    def _events(self) -> list[dict]:
        return [json.loads(line) for line in self.log.read_text().splitlines() if line.startswith("{") and line.endswith("}")]

    def is_done(self) -> bool:
        events = self._events()
        return self.process.poll() is not None and bool(events) and events[-1]["remaining"] == 0

    def _until(self, what: str, holds, seconds: float) -> None:
        """A copier exits when its transaction times out. It is then restarted, as an application would be."""
        end = time.monotonic() + seconds
        while not holds():
            said = self.log.read_text()[-3000:]
            assert time.monotonic() < end, f"no {what} in {seconds} s:\n{said}"
            if self.process.poll() is not None and not self.is_done():
                assert any(word in self.log.read_text() for word in ("Fenced", "ProducerEpoch", "Timeout")), said
                self.restart()
            time.sleep(0.05)

    def until_progress(self, seconds: float = 120) -> None:
        """Until it has committed once more."""

        def consumed() -> int:
            return max((it["consumed"] for it in self._events()), default=0)

        before = consumed()
        self._until("progress", lambda: consumed() not in (0, before) or self.is_done(), seconds)

    def until_done(self, seconds: float = 240) -> None:
        self._until("end", self.is_done, seconds)

    def until_copied(self, count: int, seconds: float = 240) -> None:
        """Until so many records are committed in a sink of one partition."""
        self._until(f"{count} records", lambda: len(transactions.read(self.bootstrap, self.sink)) >= count, seconds)
