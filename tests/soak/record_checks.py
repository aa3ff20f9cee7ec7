"""Compares the journal with what the groups have read and the topics contain. Each check returns its problems."""

import math
from collections import defaultdict
from typing import NamedTuple

from journal import Journal, Write

# It has no group, because compaction may remove a record before a consumer gets to it.
COMPACTED_STREAM = "state"


class Stored(NamedTuple):
    """A record that a read_committed consumer gets. A tombstone has no number and no part."""

    partition: str
    key: str
    number: int | None
    part: int | None


def check_progress(journal: Journal, time: float) -> list[str]:
    """Every producer has succeeded since `time`, and the groups have read everything up to that write."""
    problems = []
    for stream, writes in journal.streams.items():
        fresh = next((number for number, write in writes.items() if write.sent > time and write.acked), None)
        if fresh is None:
            problems.append(f"{stream}: no new write is acknowledged")
        elif stream != COMPACTED_STREAM:
            unread = [number for number, it in writes.items() if number <= fresh and it.acked and len(it.parts_read) < it.parts]
            problems += describe(stream, {"not delivered to the group": unread})

    return problems


def check_stored(journal: Journal, snapshot: dict[str, list[Stored]], since: float, until: float) -> list[str]:
    """Writes from before `since` may have expired, and those from after `until` may be missing from the snapshot."""
    problems = []
    for stream, writes in journal.streams.items():
        records = snapshot[stream]
        if stream == COMPACTED_STREAM:
            found = {"keys without their latest value": stale_keys(writes, records, until)}
        else:
            found = incomplete_writes(writes, records, since, until)
        problems += describe(stream, found | unexpected_records(writes, records))

    return problems


def first_lost_ack(journal: Journal, snapshot: dict[str, list[Stored]], since: float) -> float:
    """When the oldest missing write was acknowledged, or infinity. Compaction removes records, so it is skipped."""
    times = []
    for stream, writes in journal.streams.items():
        if stream != COMPACTED_STREAM:
            times += [writes[number].acked for number in incomplete_writes(writes, snapshot[stream], since, math.inf)["lost"]]

    return min(times, default=math.inf)


def incomplete_writes(writes: dict[int, Write], records: list[Stored], since: float, until: float) -> dict[str, list]:
    parts = defaultdict(set)
    for record in records:
        parts[record.number].add(record.part)

    due = {number: write for number, write in writes.items() if since <= write.sent < until}
    return {
        "lost": [number for number, write in due.items() if write.is_acked_before(until) and not parts[number]],
        "partly committed": [number for number, write in due.items() if 0 < len(parts[number]) < write.parts],
    }


def unexpected_records(writes: dict[int, Write], records: list[Stored]) -> dict[str, list]:
    highest, disordered, numbers = {}, [], set()
    for record in (it for it in records if it.number is not None):
        if record.number <= highest.get(record.partition, -1):
            disordered.append(record.number)
        else:
            highest[record.partition] = record.number
        numbers.add(record.number)

    return {
        "duplicated or reordered": disordered,
        "never sent": sorted(numbers - writes.keys()),
        "aborted but visible": [
            number for number, it in writes.items() if it.is_aborted and (it.parts_read or number in numbers)
        ],
    }


def stale_keys(writes: dict[int, Write], records: list[Stored], until: float) -> list[str]:
    """A key must have the value of its last acknowledged write, or of a later write."""
    allowed = defaultdict(lambda: {None})
    for number, write in writes.items():
        if write.is_acked_before(until):
            allowed[write.key].clear()
        allowed[write.key].add(number if write.parts else None)

    latest = {record.key: record.number for record in records}
    return [key for key, values in allowed.items() if latest.get(key) not in values]


def describe(stream: str, found: dict[str, list]) -> list[str]:
    return [f"{stream}: {len(items)} {problem}, such as {items[:5]}" for problem, items in found.items() if items]
