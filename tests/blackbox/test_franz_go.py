"""franz-go's own tests, against a node as they expect it: what they demand of a client, and of the broker behind it."""

import os
import re
import subprocess

import groups
import nodes
import pytest
from apache import PEERS
from cluster import running

TESTS = PEERS / "franz-go/kgo.test"
SHARE = "Share"
# Reads the sources beside it, which are not there.
NOT_HERE = "TestOptValuesCoversEveryOption"
# Counts `__consumer_offsets` among the two topics that it waits for, and so may stop too early. It does with Apache Kafka, too.
HASTY = "Test848RegexBrokerResolves"
# A quarter of them need a broker; the rest are cheap. There were 133.
AT_LEAST = 130

pytestmark = pytest.mark.skipif(not TESTS.exists(), reason="tests/setup.sh found no Go to build franz-go's tests with")


@pytest.fixture
def expected_node(tmp_path_factory):
    overrides = {"num.partitions": "4", "group.min.session.timeout.ms": "1000"}
    yield from running(tmp_path_factory.mktemp("shared-franz-go"), overrides)


def test_franz_go_s_own_tests(expected_node, tmp_path, report):
    passed = run(expected_node, tmp_path, "-test.skip", f"{SHARE}|{NOT_HERE}|{HASTY}")
    assert len(passed) >= AT_LEAST and {"TestGroupETL", "TestGroupSimple", "TestPing", "TestTxnEtl"} <= passed, passed
    passed |= run(expected_node, tmp_path, "-test.run", HASTY, attempts=8)
    assert HASTY in passed
    report(f"franz-go's own tests: {len(passed)} passed")


def test_those_of_share_groups(expected_node, tmp_path):
    """They skip themselves where a broker lacks the requests."""
    # One of them does not wait for a coordinator that is loading, and so fails on a new node, Apache's too.
    # A letter's hash is its code: fifty in a row reach every partition of the offsets.
    for code in range(ord("A"), ord("A") + 50):
        groups.offsets(expected_node.bootstrap, chr(code))
    passed = run(expected_node, tmp_path, "-test.run", SHARE)
    assert {
        "TestShareGroup",
        "TestShareGroupETL",
        "TestShareGroupAckOnClose",
        "TestShareGroupOffsetsAdmin",
        "TestConsumeRegexShareSkipsInternal",
    } <= passed


def run(node, home, *selection: str, attempts: int = 1) -> set[str]:
    """The names of those that passed. None may fail in the last attempt."""
    environment = {
        "KGO_SEEDS": node.bootstrap,
        "KGO_TEST_RF": str(nodes.REPLICAS),
        "KGO_TEST_RECORDS": "50000",
        "KGO_LOG_LEVEL": "none",
    }
    command = [TESTS, "-test.v", "-test.timeout", "240s", *selection]
    for _ in range(attempts):
        done = subprocess.run(command, env=os.environ | environment, cwd=home, capture_output=True, text=True, timeout=300)
        if done.returncode == 0:
            break
    assert done.returncode == 0, failures(done.stdout) + done.stderr[-2000:]
    return set(re.findall(r"^--- PASS: (\S+)", done.stdout, re.MULTILINE))


def failures(output: str) -> str:
    """The verdicts of those that failed with what they said, or the end of it all after a panic."""
    parts = re.split(r"^(?=\s*--- |=== )", output, flags=re.MULTILINE)
    names = set(re.findall(r"--- FAIL: (\S+)", output))
    # What a test says comes before its verdict, under a heading with its name.
    failed = [part for part in parts if names & set(part.split()[2:3])]
    return "".join(failed)[:6000] or output[-6000:]
