"""The commands of docs/tutorials run as they are typed there, but for their ports, and print what stands below them."""

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

TUTORIALS = Path(__file__).parents[2] / "docs/tutorials"
SESSIONS = [("one-broker", "python"), ("three-brokers",)]
NEXT = "-- next command --"


def steps(page: str) -> list[tuple[list[str], list[str]]]:
    """The lines of each command, and those that it prints."""
    found = []
    for block in re.findall(r"```console\n(.*?)```", (TUTORIALS / f"{page}.md").read_text(), re.S):
        for line in block.splitlines():
            found += [([], [])] * line.startswith("$ ")
            typed, printed = found[-1]
            typed.append(line[2:]) if line[0] in "$>" else printed.append(line)
    return found


def on_other_ports(script: str) -> str:
    """Below those that the kernel gives to clients, and apart from those of the other tests."""
    script = re.sub(r":(\d|\$\{n\})909([23])\b", r":230\1\2", script)
    return re.sub(r":909([23])\b", r":2300\1", script)


@pytest.mark.parametrize("pages", SESSIONS, ids="+".join)
def test_each_command(pages, path, tmp_path):
    session = [step for page in pages for step in steps(page)]
    script = on_other_ports(f"\necho '{NEXT}'\n".join("\n".join(typed) for typed, _ in session))
    variables = {"PATH": f"{Path(sys.executable).parent}:{path}", "KAFKA_OTTLA_HTTP_LISTENER": "127.0.0.1:0"}
    shell = subprocess.Popen(
        ["bash", "-ec", script], cwd=tmp_path, env=os.environ | variables, stdout=subprocess.PIPE, text=True, process_group=0
    )
    try:
        outputs = shell.communicate(timeout=180)[0].split(f"{NEXT}\n")
    finally:
        with suppress(ProcessLookupError):
            os.killpg(shell.pid, signal.SIGKILL)
    assert shell.returncode == 0, session[len(outputs) - 1][0]
    for (typed, printed), output in zip(session, outputs, strict=True):
        expected = "\n".join(map(re.escape, printed)).replace("…", ".*")
        assert not printed or re.fullmatch(expected, output.strip()), (typed, output)


def test_each_tutorial_is_run():
    assert {it.stem for it in TUTORIALS.glob("*.md")} - {"README"} == {page for pages in SESSIONS for page in pages}
