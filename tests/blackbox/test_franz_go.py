"""franz-go's own tests, against a node as they expect it: what they demand of a client, and of the broker behind it."""

import franz_go
import pytest
from cluster import running
from franz_go import SHARE, run

# Reads the sources beside it, which are not there.
NOT_HERE = "TestOptValuesCoversEveryOption"
# Counts `__consumer_offsets` among the two topics that it waits for, and so may stop too early. It does with Apache Kafka, too.
HASTY = "Test848RegexBrokerResolves"
# A quarter of them need a broker; the rest are cheap. There were 133.
AT_LEAST = 130

pytestmark = pytest.mark.full


@pytest.fixture
def expected_node(tmp_path_factory):
    overrides = {"num.partitions": "4", "group.min.session.timeout.ms": "1000"}
    # TestShareGroupETL expects every record, although its consumers can release one five times, the default limit.
    overrides["group.share.delivery.count.limit"] = "10"
    yield from running(tmp_path_factory.mktemp("shared-franz-go"), overrides)


@pytest.mark.fast
def test_franz_go_s_own_tests(expected_node, tmp_path, report):
    passed = run(expected_node.bootstrap, tmp_path, "-test.skip", f"{SHARE}|{NOT_HERE}|{HASTY}")
    assert len(passed) >= AT_LEAST and {"TestGroupETL", "TestGroupSimple", "TestPing", "TestTxnEtl"} <= passed, passed
    passed |= run(expected_node.bootstrap, tmp_path, "-test.run", HASTY, attempts=8)
    assert HASTY in passed
    report(f"franz-go's own tests: {len(passed)} passed")


def test_those_of_share_groups(expected_node, tmp_path):
    franz_go.load_coordinators(expected_node.bootstrap)
    assert run(expected_node.bootstrap, tmp_path, "-test.run", SHARE) >= franz_go.OF_SHARE_GROUPS
