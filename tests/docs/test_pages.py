"""The checks of links, the table of contents, wording and the handwritten lists of names."""

import links
import names
import pytest
import words

pytestmark = pytest.mark.fast

TARGET = {"docs/b.md": "# B\n\n## Set `spec.mode`, [twice](a.md)\n\n## Undo\n\n## Undo\n\n```sh\n# comment\n```\n", "LICENSE": ""}


def test_valid_links_pass(repository):
    page = (
        "# A\n[a](b.md#set-specmode-twice) [b](b.md#undo-1) [c](#a) [d](https://example.org/x) `[e](x.md)`\n```\n[f](x.md)\n```\n"
    )
    assert not list(links.check_links(repository(TARGET | {"docs/a.md": page, "README.md": "[a](LICENSE) [b](docs/)"})))


@pytest.mark.parametrize(
    "text, problem",
    [
        ("[a](c.md)", "docs/c.md does not exist"),
        ("![a](c.svg)", "docs/c.svg does not exist"),
        ('<img src="c.png">', "docs/c.png does not exist"),
        ("[a]: c.md", "docs/c.md does not exist"),
        ("[`a`](b.md#redo)", "docs/b.md has no heading #redo"),
        ("[a](b.md#comment)", "docs/b.md has no heading #comment"),
        ("[a](#undo)", "docs/a.md has no heading #undo"),
        ("[a](../LICENSE)", "mdBook cannot link to LICENSE"),
    ],
)
def test_a_broken_link_fails(repository, text, problem):
    [found] = links.check_links(repository(TARGET | {"docs/a.md": f"```\n```\n{text}"}))
    assert found.startswith(f"docs/a.md:3: {problem}")


def test_a_path_cited_in_the_source_must_exist(repository):
    files = {
        "docs/dev/decisions/0001-one.md": "",
        "src/a.rs": "// docs/b.md#undo, docs/dev/decisions/0001 and https://example.org/docs/start.\n// docs/dev/decisions/0002",
        "chart.yaml": "runbook_url: https://example.org/blob/main/docs/b.md#redo",
    }
    assert list(links.check_citations(repository(TARGET | files))) == [
        "chart.yaml:1: docs/b.md has no heading #redo",
        "src/a.rs:2: docs/dev/decisions/0002 does not exist",
    ]


def test_the_summary_must_list_every_page(repository):
    [found] = links.check_summary(repository(TARGET | {"docs/SUMMARY.md": "- [Group]()\n  - [B](b.md)", "docs/x/c.md": ""}))
    assert "docs/x/c.md must be listed once" in found


@pytest.mark.parametrize("file", ["README.md", "docs/a.md", "crds/a.yaml", "charts/ottla/values.yaml"])
@pytest.mark.parametrize("text", ["Nobody restarts", "it is mended", "the way\nback", "the cluster's authority"])
def test_a_banned_word_fails(repository, file, text):
    [found] = words.check(repository({file: f"First line.\n{text}"}))
    assert found.startswith(f"{file}:2: ")


def test_code_link_targets_and_standard_terms_pass(repository):
    text = "We recommend a certificate\n  authority. `nobody` [Rollback](a.md#the-way-back)\n```\nwhoever\n```\n"
    assert not list(words.check(repository({"docs/a.md": text, "crds/a.yaml": "status:\n  authorities:\n    type: array\n"})))


def differences(problems):
    return [problem.split(": ")[1].partition(",")[0] for problem in problems]


def test_annotations_must_agree_with_the_source(repository):
    files = {
        "operator/src/a.rs": '"ottla.dev/a" "ottla.dev/internal" "ottla.dev/new"',
        names.ANNOTATIONS: "| `ottla.dev/a` |\n| `ottla.dev/old` |",
        names.INTERNAL_ANNOTATIONS: "| `ottla.dev/internal` | `ottla.dev/new` |\n| `ottla.dev/old-internal` |",
    }
    assert differences(names.check_annotations(repository(files))) == [
        "add the annotation or label ottla.dev/new",
        "remove the annotation or label ottla.dev/old",
        "remove the annotation or label ottla.dev/old-internal",
    ]


@pytest.mark.parametrize("use", ['env::var("NEW")', '#[arg(env = "NEW")]', 'variable(environment, "NEW")'])
def test_variables_must_agree_with_the_source(repository, use):
    files = {"broker/src/a.rs": f'env::var("KEPT"); {use}', names.ENVIRONMENT: "| `KEPT`, `OLD` |"}
    assert differences(names.check_environment(repository(files))) == ["add the variable NEW", "remove the variable OLD"]
