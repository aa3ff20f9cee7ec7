"""Compares the handwritten lists of annotations and environment variables with the source, in both directions."""

import re
from collections.abc import Iterator

import pages
from repository import Repository

ANNOTATIONS = "docs/reference/annotations.md"
INTERNAL_ANNOTATIONS = "docs/dev/formats.md"
ENVIRONMENT = "docs/reference/environment.md"

ANNOTATION = r"ottla\.dev/[a-z][a-z-]*"
VARIABLE = r"[A-Z][A-Z0-9_]*[A-Z0-9]"
# Variables that are read or set by name. KAFKA_ variables that stand for a property need no entry of their own.
VARIABLE_USE = re.compile(rf'(?:env::var(?:_os)?\(|\benv = |variable\([^,()]*, )"({VARIABLE})"|"(OTTLA_{VARIABLE})"')


def compare(page: str, what: str, documented: set[str], required: set[str], known: set[str], hint: str = "") -> Iterator[str]:
    for name in sorted(required - documented):
        yield f"{page}: add the {what} {name}, which is in the source{hint}"
    for name in sorted(documented - known):
        yield f"{page}: remove the {what} {name}, which is not in the source"


def find(pattern: str | re.Pattern[str], sources: dict[str, str]) -> set[str]:
    return {"".join(match.groups("")) for text in sources.values() for match in re.finditer(pattern, text)}


def check_annotations(repository: Repository) -> Iterator[str]:
    used = find(f'"({ANNOTATION})"', repository.rust("operator/", "crates/"))
    public, internal = (
        {it for it in pages.read(repository, page).table_keys() if re.fullmatch(ANNOTATION, it)}
        for page in (ANNOTATIONS, INTERNAL_ANNOTATIONS)
    )
    hint = f". If users do not need it, add it to {INTERNAL_ANNOTATIONS} instead"
    yield from compare(ANNOTATIONS, "annotation or label", public, used - internal, used, hint)
    yield from compare(INTERNAL_ANNOTATIONS, "annotation or label", internal, set(), used)


def check_environment(repository: Repository) -> Iterator[str]:
    rust = repository.rust("broker/", "crates/", "operator/")
    rust.pop("crates/version/src/lib.rs", None)  # runs in the compiler
    scripts = {it: repository.read(it) for it in repository.files if it.startswith(("docker/", "charts/ottla/templates/"))}
    known = find(f'"({VARIABLE})"', rust) | find(rf"\b({VARIABLE})\b", scripts)
    documented = {it for it in pages.read(repository, ENVIRONMENT).table_keys() if re.fullmatch(VARIABLE, it)}
    used = find(VARIABLE_USE, rust) | find(rf"- name: ({VARIABLE})\n", scripts)
    yield from compare(ENVIRONMENT, "variable", documented, used, known)
