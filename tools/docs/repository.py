"""Reads the repository: its files, its YAML and its production Rust source."""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

ROOT = Path(__file__).resolve().parents[2]

TEST_FILE = re.compile(r"(^|[/_])(tests?|testkit|simulation|fixtures)(/|\.rs$)")
TEST_DECLARATION = re.compile(r"^#\[cfg\(test\)\]\n(?:#\[.*\n)*(?:pub\S* )?mod (\w+);", re.M)
TEST_MODULE = re.compile(r"^#\[cfg\(test\)\]\n(?:pub\S* )?mod \w+ \{\n.*?^\}", re.M | re.S)


class SourceError(Exception):
    """A source file no longer has the shape that a generator or a check expects."""


class InvalidYaml(Exception):
    pass


@dataclass(frozen=True)
class Repository:
    root: Path

    @cached_property
    def files(self) -> list[str]:
        """Tracked and new files, without ignored and deleted ones."""
        command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
        names = subprocess.run(command, cwd=self.root, check=True, capture_output=True, text=True).stdout.split("\0")
        return sorted({name for name in names if (self.root / name).is_file()})

    def read(self, name: str) -> str:
        return (self.root / name).read_text(encoding="utf-8", errors="replace")

    def rust(self, *directories: str) -> dict[str, str]:
        """Rust source by file name, without tests and comment lines."""
        return {name: text for name, text in self._rust.items() if name.startswith(directories)}

    @cached_property
    def _rust(self) -> dict[str, str]:
        names = (it for it in self.files if it.endswith(".rs") and "/src/" in it and "/generated/" not in it)
        texts = {it: self.read(it) for it in names if not TEST_FILE.search(it)}
        of_tests = tuple(
            re.sub(r"(/(mod|lib|main))?\.rs$", f"/{module}{end}", name)
            for name, text in texts.items()
            for module in TEST_DECLARATION.findall(text)
            for end in (".rs", "/")
        )
        shipped = {name: TEST_MODULE.sub("", text) for name, text in texts.items() if not name.startswith(of_tests)}
        return {name: re.sub(r"^ *//.*", "", text, flags=re.M) for name, text in shipped.items()}


def _check_keys(node: Any) -> None:
    if isinstance(node, yaml.MappingNode):
        keys = [key.value for key, _ in node.value]
        if repeated := [key for key in keys if keys.count(key) > 1]:
            raise InvalidYaml(f"duplicate key {repeated[0]}")
        for _, value in node.value:
            _check_keys(value)
    elif isinstance(node, yaml.SequenceNode):
        for item in node.value:
            _check_keys(item)


def _loader() -> Any:
    """Like kubectl, reads 22:00 and 2026-01-31 as strings."""
    loader: Any = type("Loader", (getattr(yaml, "CSafeLoader", yaml.SafeLoader),), {})
    loader.add_constructor("tag:yaml.org,2002:timestamp", lambda _, node: node.value)
    loader.add_constructor(
        "tag:yaml.org,2002:int", lambda it, node: node.value if ":" in node.value else it.construct_yaml_int(node)
    )
    return loader


def yaml_documents(text: str) -> list[Any]:
    try:
        for node in yaml.compose_all(text, _loader()):
            _check_keys(node)
        return [it for it in yaml.load_all(text, _loader()) if it is not None]
    except yaml.YAMLError as error:
        raise InvalidYaml(" ".join(str(error).split())) from error


def yaml_key_lines(text: str) -> dict[tuple[str, ...], int]:
    """The zero-based line of each key, by its path."""

    def keys(node: Any, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], int]]:
        for key, value in node.value if isinstance(node, yaml.MappingNode) else []:
            yield (*path, key.value), key.start_mark.line
            yield from keys(value, (*path, key.value))

    return dict(keys(yaml.compose(text, _loader()), ()))
