"""Share consumers (KIP-932): Java's, which reports its deliveries and acknowledgements, and librdkafka's."""

import json
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path

from confluent_kafka import AcknowledgeType, ShareConsumer
from programs import Program

EARLIEST = {"share.auto.offset.reset": "earliest"}


class Member(Program):
    """Apache's VerifiableShareConsumer. It answers the record at offset n with entry n of `pattern`, which repeats."""

    def __init__(self, home: Path, bootstrap: str, group: str, topic: str, pattern: str = "accept", mode: str = "sync"):
        arguments = ["--bootstrap-server", bootstrap, "--group-id", group, "--topic", topic, "--verbose"]
        arguments += ["--acknowledgement-mode", mode, *([] if mode == "auto" else ["--ack-pattern", pattern]), "--command-config"]
        main = "org.apache.kafka.tools.VerifiableShareConsumer"
        super().__init__(home, main, {"reconnect.backoff.max.ms": "200"}, arguments=arguments)
        self.values: set[str] = set()
        # By partition and offset.
        self.deliveries: Counter[tuple[int, int]] = Counter()
        self.acknowledgements: Counter[tuple[int, int]] = Counter()
        self.redelivered: list[tuple[int, int]] = []
        self.errors: list[str] = []
        self._position = 0

    def refresh(self) -> Member:
        """Reads the events that the consumer has printed since the last call."""
        with self.log.open("rb") as log:
            log.seek(self._position)
            lines = [line for line in log.readlines() if line.endswith(b"\n")]
        self._position += sum(map(len, lines))
        for event in (json.loads(line) for line in lines if line.startswith(b'{"timestamp"')):
            self._apply_event(event)
        return self

    def _apply_event(self, event: dict) -> None:
        if event["name"] == "record_data":
            record = (event["partition"], event["offset"])
            self.values.add(event["value"])
            self.deliveries[record] += 1
            self.redelivered += [record] * (record in self.acknowledgements)
        elif event["name"] == "offsets_acknowledged" and event["success"]:
            self.acknowledgements.update((it["partition"], offset) for it in event["partitions"] for offset in it["offsets"])
        elif event["name"] == "offsets_acknowledged":
            self.errors.append(event.get("error", ""))

    def until_progress(self) -> None:
        """Until one more of its acknowledgements is answered."""
        before = len(self.refresh().acknowledgements)
        self.until("acknowledgement", lambda: len(self.refresh().acknowledgements) > before)


def values(members: list[Member]) -> set[str]:
    return set().union(*(it.refresh().values for it in members))


def assert_delivered(members: list[Member], expected: set[str]) -> int:
    """For members that accept everything: each record was delivered, and none again after a confirmed acknowledgement.

    Returns the number of redeliveries. The output of two members cannot be ordered by time, so a redelivery to another member
    is detected by its second acknowledgement.
    """
    lost, strange = expected - values(members), values(members) - expected
    assert not lost and not strange, f"{len(lost)} lost, such as {sorted(lost)[:9]}; never written: {sorted(strange)[:9]}"
    accepted = sum((it.acknowledgements for it in members), Counter())
    back = [record for it in members for record in it.redelivered] + [record for record, times in accepted.items() if times > 1]
    assert not back, f"{len(back)} came back, such as {back[:9]}"
    return sum(it.deliveries.total() for it in members) - len(expected)


def consume(bootstrap: str, group: str, topic: str, count: int, keeps: Callable[[int], bool] = lambda _: True) -> list[tuple]:
    """A member on librdkafka gets `count` records and leaves. It releases those whose offset it does not keep.
    Returns offset and delivery count of each."""
    settings = {"bootstrap.servers": bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit", "log_level": 0}
    taken, end = [], time.monotonic() + 90
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([topic])
        while len(taken) < count:
            assert time.monotonic() < end, f"{group} got only {taken}"
            for record in consumer.poll(0.2):
                assert not record.error(), record.error()
                taken.append((record.offset(), record.delivery_count()))
                consumer.acknowledge(record, AcknowledgeType.ACCEPT if keeps(record.offset()) else AcknowledgeType.RELEASE)
            refused = [error for error in consumer.commit_sync().values() if error]
            assert not refused, refused
    return sorted(taken)
