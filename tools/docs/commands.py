"""The command reference, from the --help output of the binaries."""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from pages import code, generated
from repository import SourceError

SOURCE = "the --help output of the binaries"
INTRODUCTION = """
This page lists the subcommands and flags of the [kubectl plugin](../kubectl.md), the broker and the operator.
`kafka-topics`, `kafka-configs` and the other Kafka tools are on [their own page](kafka-tools.md).
"""
TOOLS = """
The `ottla-tools` binary contains these equivalents of Apache Kafka's command line tools (`kafka-topics.sh` and the others).
It also has `ottla-backup`, which you can run as `ottla-tools backup`.
[The tools guide](../tools.md) explains how to install them and how they differ.
"""


@dataclass(frozen=True)
class Command:
    name: str
    help: str
    subcommands: dict[str, Command]

    def flags(self) -> dict[str, bool]:
        """Each flag, and whether it takes a value."""
        found = {}
        for names, value in re.findall(r"^ {2,6}(-\w(?:, --[\w.-]+)?|--[\w.-]+)( \[?<)?", self.help, re.M):
            found.update(dict.fromkeys(names.split(", "), bool(value)))
        return found


def describe(binary: Path, called: str, name: str, words: tuple[str, ...] = ()) -> Command:
    # Like Kafka's own, some tools exit with 1 after --help. The empty environment keeps its values out of the text.
    done = subprocess.run([called, *words, "--help"], executable=binary, env={}, capture_output=True, text=True, timeout=60)
    if "Usage:" not in done.stdout:
        raise SourceError(f"{name} --help printed no usage: {done.stderr}")
    text = re.sub(r"(?<=\[default: ottla-operator-)\d+", "PID", "\n".join(map(str.rstrip, done.stdout.splitlines())))
    listed = "".join(re.findall(r"^(?:Commands|Tools):\n((?:  .*\n?)+)", text, re.M))
    names = [it for it in re.findall(r"^  (\S+)", listed, re.M) if it != "help"]
    prefix = "" if name == "ottla-tools" else f"{name} "
    return Command(name, text, {it: describe(binary, called, prefix + it, (*words, it)) for it in names})


def load(binaries: Path) -> dict[str, Command]:
    found = {"kubectl ottla": describe(binaries / "ottla-tools", "kubectl-ottla", "kubectl ottla")}
    return found | {name: describe(binaries / name, name, name) for name in ("ottla-broker", "ottla-operator", "ottla-tools")}


def sections(command: Command, level: int = 2) -> Iterator[str]:
    yield f"{'#' * level} {code(command.name)}\n\n```text\n{command.help}\n```"
    for it in command.subcommands.values():
        yield from sections(it, level + 1)


def reference(binaries: Path) -> dict[str, str]:
    commands = load(binaries)
    tools = commands.pop("ottla-tools").subcommands
    return {
        "commands.md": generated("Commands", SOURCE, INTRODUCTION, *(part for it in commands.values() for part in sections(it))),
        "kafka-tools.md": generated("Kafka tools", SOURCE, TOOLS, *(part for it in tools.values() for part in sections(it))),
    }
