"""The same requests to Apache Kafka and to our broker: every scenario gives the same answers."""

import allowed
import pytest
import scenarios
from compare import told

pytestmark = pytest.mark.fast

SHOWN = 200

# Mutations are invalid requests, which real clients do not send.
SCENARIOS = [
    pytest.param(found, id=name, marks=[pytest.mark.full] if name.startswith("mutations-") else [])
    for name, found in scenarios.all_of_them().items()
]


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_same_answers(pair, scenario):
    judge(pair, scenario)


LONG = scenarios.all_of_them(("last_epoch",))


@pytest.mark.full
@pytest.mark.parametrize("scenario", [pytest.param(found, id=name) for name, found in LONG.items()])
def test_same_answers_after_many_requests(pair, scenario):
    judge(pair, scenario)


MAKING = scenarios.all_of_them(("on_use",))


@pytest.mark.parametrize("scenario", [pytest.param(found, id=name) for name, found in MAKING.items()])
def test_same_answers_where_topics_are_made_on_use(making_topics, scenario):
    judge(making_topics, scenario)


ACCESS = scenarios.all_of_them(("access", "access_to_groups", "tokens"))


@pytest.mark.parametrize("scenario", [pytest.param(found, id=name) for name, found in ACCESS.items()])
def test_same_answers_whatever_the_client_may_do(closed, scenario):
    judge(closed, scenario)


def judge(pair, scenario):
    left = told(pair.run(scenario))
    if left:
        more = [f"and {len(left) - SHOWN} more"] if len(left) > SHOWN else []
        pytest.fail("\n".join([f"{len(left)} differences", *left[:SHOWN], *more]), pytrace=False)


def test_every_version_that_we_serve_was_asked(pair):
    missing = [
        f"{api} v{version}" for api, versions in pair.served.items() for version in versions if (api, version) not in pair.asked
    ]
    assert not missing


@pytest.mark.full  # some occur only in the full tier
def test_every_allowed_difference_occurs():
    unused = [f"{row.api} {row.label} {row.path}: {row.reason}" for row in allowed.TABLE if not row.seen and not row.sometimes]
    assert not unused
