"""A tool says which rows of a file it does not apply."""

import groups
import pytest
from both import ours, said
from nodes import first_node

pytestmark = pytest.mark.fast


def test_a_row_of_another_group_is_reported(tmp_path):
    node = first_node(tmp_path / "node", {"offsets.topic.num.partitions": "1"}).start()
    server, plan = f"--bootstrap-server={node.bootstrap}", tmp_path / "plan.csv"
    said("topics", server, "--create", "--topic", "t", "--partitions", "2")
    plan.write_text("g,t,0,0\n\nother,t,1,0\n")
    reset = ours("consumer-groups", server, "--reset-offsets", "--group", "g", "--from-file", plan, "--execute")
    assert reset.status == 0 and "line 3 of --from-file is skipped" in reset.stderr and "line 1" not in reset.stderr, reset
    assert groups.offsets(node.bootstrap, "g") == {("t", 0): 0}


def test_a_file_with_both_formats_changes_nothing(tmp_path):
    node = first_node(tmp_path / "node", {"offsets.topic.num.partitions": "1"}).start()
    server, plan = f"--bootstrap-server={node.bootstrap}", tmp_path / "plan.csv"
    said("topics", server, "--create", "--topic", "t", "--partitions", "2")
    plan.write_text("t,0,35\nt,1,1,200\n")
    reset = ours("consumer-groups", server, "--reset-offsets", "--group", "g", "--from-file", plan, "--execute")
    # Like Kafka's tool, this one exits with 0 after an error.
    assert reset.status == 0 and "failed due to lines 1 and 2 of --from-file" in reset.stdout + reset.stderr, reset
    assert said("consumer-groups", server, "--list").strip() == ""


def test_concatenated_spreadsheet_files_are_applied_with_one_notice(tmp_path):
    node = first_node(tmp_path / "node", {"offsets.topic.num.partitions": "1"}).start()
    server, plan = f"--bootstrap-server={node.bootstrap}", tmp_path / "plan.csv"
    said("topics", server, "--create", "--topic", "t", "--partitions", "2")
    parts = ["g,t,0,0\r\n,,,\r\n", "other,t,0,0\r\n" * 5000, "g,t,1,0,\r\n"]
    plan.write_bytes(b"".join(part.encode("utf-8-sig") for part in parts))

    reset = ours("consumer-groups", server, "--reset-offsets", "--group", "g", "--from-file", plan, "--execute")
    assert reset.stderr.count("skipped") == 1 and '"other" (lines 3-5002)' in reset.stderr, reset
    assert groups.offsets(node.bootstrap, "g") == {("t", 0): 0, ("t", 1): 0}


def test_a_row_without_an_offset_is_named_and_changes_nothing(tmp_path):
    node = first_node(tmp_path / "node", {"offsets.topic.num.partitions": "1"}).start()
    server, plan = f"--bootstrap-server={node.bootstrap}", tmp_path / "plan.csv"
    said("topics", server, "--create", "--topic", "t", "--partitions", "2")
    plan.write_text("g,t,0,0\ng,t,1,\n")

    reset = ours("consumer-groups", server, "--reset-offsets", "--group", "g", "--from-file", plan, "--execute")
    assert f"line 2 of --from-file {plan}: the offset is empty" in reset.stdout + reset.stderr, reset
    assert said("consumer-groups", server, "--list").strip() == ""


@pytest.mark.parametrize("output, rows", [("json", "a,t,0,0\nc,t,0,0\n"), ("text", "a,t,0,0\nb,missing,0,0\nc,t,0,0\n")])
def test_an_error_in_one_groups_plan_changes_no_group(tmp_path, output, rows):
    node = first_node(tmp_path / "node", {"offsets.topic.num.partitions": "1"}).start()
    server, plan = f"--bootstrap-server={node.bootstrap}", tmp_path / "plan.csv"
    said("topics", server, "--create", "--topic", "t")
    plan.write_text(rows)

    selected = ("--group=a", "--group=b", "--group=c")
    reset = ours("consumer-groups", server, "--reset-offsets", *selected, "--from-file", plan, "--execute", "-o", output)

    assert {"json": "No reset plan for group b", "text": "topic missing"}[output] in reset.stdout + reset.stderr, reset
    assert said("consumer-groups", server, "--list").strip() == ""
