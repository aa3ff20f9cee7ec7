"""A tool says so if it loses output, or changes only a part of what it was asked to."""

import os
import subprocess

import groups
import pytest
from both import OURS, ours, said
from nodes import first_node

pytestmark = pytest.mark.fast

PROPERTIES = {
    "offsets.topic.num.partitions": "1",
    "group.initial.rebalance.delay.ms": "0",
    "share.coordinator.state.topic.num.partitions": "1",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
}

RESET = ("--reset-offsets", "--group=shop", "--topic=orders", "--topic=payments")
PRINTING = {
    "export": ("consumer-groups", *RESET, "--to-latest", "--dry-run", "--export"),
    "json": ("topics", "--list", "-o", "json"),
    "records": ("console-consumer", "--topic=orders", "--partition=0", "--offset=0", "--max-messages=2"),
}


@pytest.fixture
def bootstrap(tmp_path):
    """A broker with two records in each of the topics `orders` and `payments`."""
    address = first_node(tmp_path / "node", PROPERTIES).start().bootstrap
    for topic in ("orders", "payments"):
        said("console-producer", f"--bootstrap-server={address}", f"--topic={topic}", stdin="one\ntwo\n")
    return address


def run_into(output, bootstrap, tool, *options):
    command = [OURS, tool, f"--bootstrap-server={bootstrap}", *options]
    return subprocess.run(command, stdout=output, stderr=subprocess.PIPE, text=True, timeout=60)


def deny_reading(bootstrap, topic):
    describe_only = ("--allow-principal=User:ANONYMOUS", "--operation=Describe", f"--topic={topic}")
    said("acls", f"--bootstrap-server={bootstrap}", "--add", *describe_only)


@pytest.mark.parametrize("command", PRINTING.values(), ids=PRINTING)
def test_a_full_disk_is_an_error_but_a_closed_pipe_is_not(bootstrap, command):
    reader, writer = os.pipe()
    os.close(reader)

    with open("/dev/full", "w") as full_disk, open(writer, "w") as closed_pipe:
        lost = run_into(full_disk, bootstrap, *command)
        unread = run_into(closed_pipe, bootstrap, *command)

    assert lost.returncode == 1 and "No space left on device" in lost.stderr
    assert unread.returncode == 0 and "failed to write" not in unread.stderr


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_a_consumer_commits_only_the_records_that_it_wrote(bootstrap, protocol):
    options = ("--topic=orders", "--group=shop", "--from-beginning", f"--command-property=group.protocol={protocol}")
    assert said("console-consumer", f"--bootstrap-server={bootstrap}", *options, "--max-messages=1") == "one\n"

    with open("/dev/full", "w") as full_disk:
        assert run_into(full_disk, bootstrap, "console-consumer", *options).returncode == 1

    assert groups.offsets(bootstrap, "shop") == {("orders", 0): 1}


def test_a_share_consumer_that_fails_to_format_a_record_accepts_only_those_that_it_wrote(bootstrap):
    said("console-producer", f"--bootstrap-server={bootstrap}", "--topic=numbers", stdin="abcd\nabcd\nx\n")
    groups.configure(bootstrap, "shop", {"share.auto.offset.reset": "earliest"})
    options = ("--topic=numbers", "--group=shop")
    integers = "--value-deserializer=org.apache.kafka.common.serialization.IntegerDeserializer"

    with open("/dev/full", "w") as full_disk:
        failed = run_into(full_disk, bootstrap, "console-share-consumer", *options, integers)
    again = said("console-share-consumer", f"--bootstrap-server={bootstrap}", *options, "--max-messages=1")

    assert failed.returncode == 1 and "No space left on device" in failed.stderr
    assert again == "abcd\n"


def test_a_full_disk_for_standard_error_does_not_crash_a_tool(bootstrap):
    command = [OURS, "topics", f"--bootstrap-server={bootstrap}", "--list"]

    with open("/dev/full", "w") as full_disk:
        assert subprocess.run(command, stdout=full_disk, stderr=full_disk, timeout=60).returncode == 1


def test_a_full_disk_does_not_stop_a_change(bootstrap):
    with open("/dev/full", "w") as full_disk:
        outcome = run_into(full_disk, bootstrap, "consumer-groups", *RESET, "--group=till", "--to-latest", "--execute")

    assert outcome.returncode == 1
    assert [groups.offsets(bootstrap, group)["orders", 0] for group in ("shop", "till")] == [2, 2]


def test_a_partly_denied_reset_names_the_group_and_the_topic(bootstrap):
    deny_reading(bootstrap, "payments")

    outcome = ours("consumer-groups", f"--bootstrap-server={bootstrap}", *RESET, "--to-latest", "--execute")

    assert groups.offsets(bootstrap, "shop") == {("orders", 0): 2}
    assert "not authorized to read these topics: payments (" in outcome.stdout
    assert "some offsets of group 'shop' may have changed" in outcome.stderr


def test_a_partly_denied_reset_of_a_share_group_names_the_group(bootstrap):
    deny_reading(bootstrap, "payments")

    outcome = ours("share-groups", f"--bootstrap-server={bootstrap}", *RESET, "--to-latest", "--execute")

    assert "some offsets of group 'shop' may have changed" in outcome.stderr
