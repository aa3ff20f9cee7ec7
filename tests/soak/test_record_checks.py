"""Each kind of damage to a correct history is found, and what Kafka allows is accepted."""

import math

import pytest
from journal import Journal
from record_checks import Stored, check_progress, check_stored, first_lost_ack

pytestmark = pytest.mark.fast

EVENTS = """
1000 sent jobs 0 a 1, 1100 acked jobs 0, 1200 read jobs 0 0
2000 sent jobs 1 b 1, 2100 acked jobs 1, 2200 read jobs 1 0
2000 sent archive 0 a 1, 2100 acked archive 0, 2200 read archive 0 0
1000 sent state 0 a 1, 1100 acked state 0, 1200 sent state 1 b 1, 1300 acked state 1
2000 sent state 2 a 1, 2100 acked state 2, 2200 sent state 3 b 0, 2300 acked state 3
1000 sent transfers 0 - 2, 1100 aborted transfers 0, 1200 sent transfers 1 - 2, 1300 failed transfers 1
2000 sent transfers 2 - 2, 2100 acked transfers 2, 2200 read transfers 2 0, 2200 read transfers 2 1
"""


def journal(without: str = "") -> Journal:
    result = Journal()
    for line in EVENTS.strip().replace(", ", "\n").splitlines():
        if line != without:
            result.add(line)
    return result


def records(*numbers, key="a"):
    return [Stored("topic-0", key, number, 0) for number in numbers]


def transfers(*numbers):
    return [Stored(f"topic-{part}", "-", number, part) for number in numbers for part in range(2)]


def problems(history=None, since=0, until=math.inf, **changed):
    intact = {"jobs": records(0, 1), "archive": records(0), "state": records(2), "transfers": transfers(2)}
    return check_stored(history or journal(), intact | changed, since, until)


@pytest.mark.parametrize(
    "changed",
    [
        {},
        {"transfers": transfers(1, 2)},
        {"state": records(0) + records(1, key="b") + records(2) + records(None, key="b")},
        {"jobs": records(1), "since": 1.5},
        {"jobs": records(0), "transfers": transfers(2)[:1], "until": 1.5},
    ],
)
def test_a_correct_history_passes(changed):
    assert problems(**changed) == []


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({"jobs": records(1)}, "jobs: 1 lost, such as [0]"),
        ({"jobs": records(0)}, "jobs: 1 lost, such as [1]"),
        ({"jobs": records(0, 1, 1)}, "duplicated or reordered"),
        ({"jobs": records(1, 0)}, "duplicated or reordered"),
        ({"jobs": records(0, 1, 9)}, "never sent"),
        ({"transfers": []}, "transfers: 1 lost"),
        ({"transfers": transfers(2)[1:]}, "partly committed, such as [2]"),
        ({"transfers": transfers(1, 2)[1:]}, "partly committed, such as [1]"),
        ({"transfers": transfers(0, 2)}, "aborted but visible"),
        ({"state": []}, "latest value, such as ['a']"),
        ({"state": records(0)}, "latest value, such as ['a']"),
        ({"state": records(1, key="b") + records(2)}, "latest value, such as ['b']"),
    ],
)
def test_damage_is_found(changed, expected):
    (problem,) = problems(**changed)
    assert expected in problem


def test_a_group_must_not_read_an_aborted_transaction():
    history = journal()
    history.add("3000 read transfers 0 1")
    assert problems(history) == ["transfers: 1 aborted but visible, such as [0]"]


def test_a_restore_may_lose_only_whole_writes_after_its_point():
    history = journal()
    history.roll_back(1.5)
    assert not problems(history, jobs=records(0), transfers=[], state=records(0) + records(1, key="b"))
    assert problems(history, jobs=[]) == ["jobs: 1 lost, such as [0]"]
    assert problems(history, transfers=transfers(2)[:1]) == ["transfers: 1 partly committed, such as [2]"]


def test_stalled_producers_and_skipped_records_are_found():
    assert check_progress(journal(), 1.5) == []
    assert len(check_progress(journal(), 3)) == 4
    assert check_progress(journal("1200 read jobs 0 0"), 1.5) == ["jobs: 1 not delivered to the group, such as [0]"]
    assert check_progress(journal("2200 read transfers 2 1"), 1.5) == ["transfers: 1 not delivered to the group, such as [2]"]


@pytest.mark.parametrize("line", ["3000 error jobs TimeoutException: expired", "3000 read jobs 9 0"])
def test_client_errors_are_kept(line):
    history = journal()
    assert not history.errors
    history.add(line)
    assert len(history.errors) == 1


@pytest.mark.parametrize(
    ("jobs", "since", "expected"),
    [(records(0, 1), 0, math.inf), (records(0), 0, 2.1), ([], 0, 1.1), ([], 1.5, 2.1)],
)
def test_the_first_loss_ignores_expired_compacted_and_aborted_writes(jobs, since, expected):
    snapshot = {"jobs": jobs, "archive": records(0), "state": [], "transfers": transfers(2)}
    assert first_lost_ack(journal(), snapshot, since) == expected
