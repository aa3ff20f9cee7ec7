"""Rejects words that stand in for the standard terms of Kafka and Kubernetes."""

import re
from collections.abc import Iterator

import pages
from repository import Repository

BANNED = {
    r"nobody|somebody|whoever": "name the client, broker or user",
    r"anew": "write again, rebuild, restart or reset",
    r"mend(?:s|ed|ing)?": "write fix or repair",
    r"the\s+way\s+back": "write rollback or restore",
    r"(?:stands?|standing|stood)\s+still": "write stalls or hangs",
    r"authorit(?:y|ies)": "write CA or certificate authority",
    r"for\s+want\s+of": "write because there is no",
}
ALLOWED = re.compile(r"certificate[\s#]+authorit(?:y|ies)", re.I)
YAML_KEY = re.compile(r"^ *\w+:$", re.M)  # released field names stay
SOURCES = re.compile(r"crds/.*|charts/ottla/values\.yaml")
README = re.compile(r"(?:.*/)?README(?:\.\w+)?")
RUST_TOKEN = re.compile(
    r"""
    //[/!]?(?P<line>[^\n]*)
    | (?P<block>/\*)
    | \b[bc]?r(?P<hashes>\#*)".*?"(?P=hashes)  # raw string
    | "(?:[^"\\]|\\.)*"                        # string
    | '(?:[^'\\]|\\.[^']*)'                    # character, but not a lifetime
    """,
    re.S | re.X,
)
BLOCK_DELIMITER = re.compile(r"/\*|\*/")


def banned(name: str, text: str) -> Iterator[str]:
    prose = text
    for skipped in (pages.CODE_SPAN, pages.LINK_TARGET, ALLOWED):
        prose = skipped.sub(lambda it: f" {pages.blank(it)} ", prose)
    for pattern, advice in BANNED.items():
        for match in re.finditer(rf"\b(?:{pattern})\b", prose, re.I):
            yield f'{name}:{pages.line_at(prose, match.start())}: "{" ".join(match[0].split())}": {advice}'


def block_comment_end(source: str, start: int) -> int:
    """The position after the block comment that opens at `start`. Block comments nest in Rust."""
    depth = 0
    for delimiter in BLOCK_DELIMITER.finditer(source, start):
        depth += 1 if delimiter[0] == "/*" else -1
        if depth == 0:
            return delimiter.end()
    return len(source)


def rust_comments(source: str) -> str:
    """The text of all comments, on their original lines and without comment markers."""
    parts: list[str] = []
    position = 0
    while token := RUST_TOKEN.search(source, position):
        parts.append("\n" * source.count("\n", position, token.end()))
        if token["block"]:
            position = block_comment_end(source, token.start())
            parts.append(re.sub(r"^ *[*!]", "", source[token.end() : position - 2], flags=re.M) + " ")
        else:
            position = token.end()
            parts.append(token["line"] or "")
    return "".join(parts)


def prose_pages(repository: Repository) -> Iterator[pages.Page]:
    """The manual, all other READMEs, and the comments of each handwritten Rust file."""
    manual = {page.name: page for page in pages.manual(repository)}
    yield from manual.values()

    for name in repository.files:
        if README.fullmatch(name) and name not in manual:
            yield pages.read(repository, name)
        elif name.endswith(".rs") and "/generated/" not in name:
            yield pages.Page(name, rust_comments(repository.read(name)))


def check(repository: Repository) -> Iterator[str]:
    for page in prose_pages(repository):
        yield from banned(page.name, page.without_blocks())
    for name in filter(SOURCES.fullmatch, repository.files):
        yield from banned(name, YAML_KEY.sub("", repository.read(name)))
