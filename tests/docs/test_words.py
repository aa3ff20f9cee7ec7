"""The word check outside the manual: READMEs and Rust comments."""

import pytest
import words

pytestmark = pytest.mark.fast


@pytest.mark.parametrize("file", ["docs/README.md", "kind/README.md", "crates/a/fixtures/README"])
def test_a_banned_word_in_any_readme_is_reported_once(repository, file):
    [found] = words.check(repository({file: "`anew`\nNobody restarts.\n```\nwhoever\n```\n"}))
    assert found.startswith(f'{file}:2: "Nobody"')


@pytest.mark.parametrize(
    "source",
    [
        "// Nobody restarts.",
        "/// It is the way\n/// back.",
        "//! It stands\n//! still.",
        "/* outer /* inner */ nobody */",
        "/** It stands\n * still. */",
        '/* " */ f(); // nobody "',
        r'f("\\"); // nobody "',
        r'f(r"\"); // nobody "',
        """f('"'); // nobody, "a".""",
        r"""f('\x41','"'); // nobody, "a".""",
        "fn f<'a>() {} // nobody's",
    ],
)
def test_a_banned_word_in_a_rust_comment_fails(repository, source):
    [found] = words.check(repository({"a/tests/b.rs": f'/* a\nb */ f("c\nd");\n{source}\n'}))
    assert found.startswith("a/tests/b.rs:4: ")


@pytest.mark.parametrize(
    "source",
    [
        "/**/ let authority = 1;",
        'f("https://nobody", "/* anew */");',
        'f("a\\\n// nobody");',
        r'f("\" // nobody");',
        'f(br##"a "# // nobody"##);',
        "/// See [`Authority`] and `a\n/// nobody`.",
        "/// A certificate\n/// authority.",
        "/// ```\n/// f();\n///\n/// let authority = 1;\n/// ```",
    ],
)
def test_rust_code_literals_and_standard_terms_pass(repository, source):
    assert not list(words.check(repository({"a/src/b.rs": source})))


def test_generated_rust_is_skipped(repository):
    assert not list(words.check(repository({"a/src/generated/b.rs": "// nobody"})))
