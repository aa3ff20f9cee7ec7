"""A refusal needs its own reason and cause, and its revert restores the spec."""

import copy

import pytest
from refusals import REFUSALS, Spec, json_patch

pytestmark = pytest.mark.fast

SPEC: Spec = {"config": {"log.roll.ms": 30_000}, "nodePools": [{"name": "main", "replicas": 3}]}
REPORT = {"status": "True", "reason": "InvalidSpec", "message": 'spec.config[num.partitions]: "0" is not valid'}


def patched(spec: Spec, operations: list[Spec]) -> Spec:
    result = dict(spec)
    for operation in operations:
        name = operation["path"].removeprefix("/spec/")
        if operation["op"] == "remove":
            del result[name]
        else:
            result[name] = operation["value"]
    return result


@pytest.mark.parametrize("name", REFUSALS)
def test_the_revert_restores_the_spec(name: str) -> None:
    original = copy.deepcopy(SPEC)
    changed = REFUSALS[name].change(original)
    refused = patched(SPEC, json_patch(changed, changed))

    assert refused != SPEC
    assert patched(refused, json_patch(original, changed)) == SPEC


def test_a_report_needs_the_status_the_reason_and_the_cause() -> None:
    refusal = REFUSALS["invalid property"]
    assert refusal.is_reported_by(REPORT)

    assert not refusal.is_reported_by({})
    for difference in ({"status": "False"}, {"reason": "ApplyRefused"}, {"message": "spec.mode is not valid"}):
        assert not refusal.is_reported_by(REPORT | difference)
