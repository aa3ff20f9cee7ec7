"""A schedule repeats for its seed, and stays within what three replicas tolerate."""

import pytest
from refusals import REFUSALS
from schedule import KINDS, draw, spared_node

pytestmark = pytest.mark.fast

HOUR = 3600


def test_the_seed_decides_the_schedule():
    assert draw(1, HOUR) == draw(1, HOUR) != draw(4, HOUR)
    assert draw(1, HOUR)[:6] == draw(1, HOUR // 4)
    assert {spared_node(seed) for seed in (1, 2, 3)} == {0, 1, 2}


def test_twenty_minutes_have_every_kind():
    for seed in range(100):
        assert {fault.kind for step in draw(seed, HOUR // 3) for fault in step.faults} == set(KINDS)


def test_an_hour_has_single_faults_and_pairs():
    for seed in range(100):
        assert {len(step.faults) for step in draw(seed, HOUR)} == {1, 2}


def test_a_step_harms_at_most_one_broker_and_never_the_spared_one():
    for seed in range(100):
        for step in draw(seed, 3 * HOUR):
            victims = [fault.node for fault in step.faults if fault.node is not None]
            assert len(victims) <= 1 and spared_node(seed) not in victims
            assert len({fault.kind for fault in step.faults}) == len(step.faults)


def test_a_refused_change_is_alone_or_meets_an_operator_restart():
    steps = [{fault.kind for fault in step.faults} for seed in range(100) for step in draw(seed, HOUR)]
    partners = {tuple(kinds - {"refused change"}) for kinds in steps if "refused change" in kinds}
    assert partners == {(), ("operator restart",)}


def test_an_hour_or_three_consecutive_seeds_have_every_refusal():
    def refusals(seed, seconds):
        return {fault.refusal for step in draw(seed, seconds) for fault in step.faults if fault.kind == "refused change"}

    for seed in range(100):
        assert refusals(seed, HOUR) == set(REFUSALS)
        assert set().union(*(refusals(seed + offset, HOUR // 3) for offset in range(3))) == set(REFUSALS)


def test_a_long_run_keeps_the_first_ca_usable():
    assert sum(fault.kind == "CA rotation" for step in draw(1, 48 * HOUR) for fault in step.faults) == 3
