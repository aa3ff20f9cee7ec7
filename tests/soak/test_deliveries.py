"""The check of Kafka Connect's sink accepts duplicates and any order, and finds gaps, foreign lines and lost offsets."""

import pytest
from deliveries import Deliveries

pytestmark = pytest.mark.fast


def delivered(*numbers: int) -> Deliveries:
    deliveries = Deliveries()
    lines = (deliveries.give(2, time=0) + deliveries.give(3, time=5)).splitlines(keepends=True)
    deliveries.receive("".join(lines[number] for number in numbers), time=10)
    return deliveries


def test_duplicates_and_another_order_are_accepted() -> None:
    deliveries = delivered(1, 0, 2, 1, 2, 4, 3)

    assert not deliveries.missing(5) and not deliveries.unexpected
    assert deliveries.duplicates == 2 and deliveries.backlog == 0


def test_a_duplicate_does_not_hide_a_gap() -> None:
    deliveries = delivered(0, 1, 1, 3, 4)

    assert deliveries.missing(5) == [2] and deliveries.backlog == 1


def test_a_record_that_is_not_given_yet_is_missing() -> None:
    assert delivered(0, 1, 2, 3, 4).missing(6) == [5]


def test_a_line_counts_once_it_is_complete() -> None:
    deliveries = Deliveries()
    deliveries.give(13, time=0)

    deliveries.receive("record 1", time=1)
    assert not deliveries.first_delivered

    deliveries.receive("2\n", time=2)
    assert deliveries.first_delivered == {12: 2}


@pytest.mark.parametrize("line", ["record 5", "record 01", "record 1record 2", "null", ""])
def test_a_line_that_the_source_was_not_given_is_unexpected(line: str) -> None:
    deliveries = delivered()
    deliveries.receive(f"{line}\n", time=20)

    assert deliveries.unexpected == [line] and deliveries.backlog == 5


def test_only_a_late_repeat_of_an_early_record_shows_lost_offsets() -> None:
    deliveries = delivered(0, 1, 1)
    deliveries.receive("record 2\n", time=90)
    deliveries.receive("record 0\nrecord 2\nrecord 3\n", time=200)

    assert deliveries.repeated(delivered_before=40, again_after=100) == [0]


def test_a_record_from_after_the_restored_point_must_arrive_again() -> None:
    deliveries = delivered(0, 1, 2, 3)
    deliveries.receive("record 3\nrecord 4\n", time=200)

    assert deliveries.not_repeated(given_after=3, again_after=100) == [2]
