"""The leak check tells growth from warm-up and peaks."""

import pytest
from levels import DESCRIPTORS, DISK, MEMORY, OBJECTS, THREADS, measure

pytestmark = pytest.mark.fast

KEYS = [(metric, "broker 1") for metric in (MEMORY, DESCRIPTORS, THREADS, DISK)] + [(OBJECTS, "tiered"), (OBJECTS, "backup")]


def problems(curve, key=KEYS[0], seconds=3600, sampled=3600):
    series = {it: [(at, 100) for at in range(0, seconds, 10)] for it in KEYS}
    series[key] = [(at, curve(at)) for at in range(0, sampled, 10)]
    return [level.problem for level in measure(series, 1, seconds) if level.problem]


@pytest.mark.parametrize("key", KEYS)
def test_steady_growth_fails(key):
    (problem,) = problems(lambda at: 100 + at / 20, key)
    assert problem.startswith(f"{key[0]} ({key[1]}) did not level off")


@pytest.mark.parametrize(("last", "fails"), [(79, True), (81, False), (119, False), (121, True)])
def test_the_limit_is_twenty_percent(last, fails):
    assert bool(problems(lambda at: 100 if at < 2400 else last)) == fails


def test_warm_up_and_a_peak_pass():
    assert not problems(lambda at: 9000 if 3000 < at < 3200 else min(at, 1000))


def test_a_missing_measurement_fails():
    assert problems(lambda _: 0)
    assert problems(lambda _: 100, sampled=2450)


def test_a_short_run_checks_only_what_has_warmed_up():
    assert not problems(lambda at: at, (DISK, "broker 1"), seconds=900)
    assert problems(lambda at: at, (DESCRIPTORS, "broker 1"), seconds=900)
