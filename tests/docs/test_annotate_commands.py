"""`kubectl annotate` fails if the annotation exists, as it does the second time that a reader follows a page."""

import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.fast

DOCS = Path(__file__).parents[2] / "docs"


def test_every_command_that_sets_an_annotation_overwrites_it():
    commands = [it for page in DOCS.rglob("*.md") for it in re.findall(r"kubectl annotate [^`\n]*=[^`\n]*", page.read_text())]
    assert commands
    assert [it for it in commands if "--overwrite" not in it] == []
