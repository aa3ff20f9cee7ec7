"""The tutorials for one machine work. That for a container runs with the tests on kind, which have an engine."""

import sys
from pathlib import Path

import pytest
from tutorials import TUTORIALS, follow

SESSIONS = [["one-broker", "python"], ["three-brokers"]]


@pytest.mark.parametrize("pages", SESSIONS, ids="+".join)
def test_each_command(pages, path, tmp_path):
    variables = {"PATH": f"{Path(sys.executable).parent}:{path}", "KAFKA_OTTLA_HTTP_LISTENER": "127.0.0.1:0"}
    follow(pages, tmp_path, 23000, variables, {})


def test_each_tutorial_is_run():
    assert {it.stem for it in TUTORIALS.glob("*.md")} - {"README", "container"} == {page for pages in SESSIONS for page in pages}
