//! Translates the RE2 regular expressions that Kafka clients send to the syntax of the `regex` crate.

use std::iter::Peekable;
use std::str::Chars;

use regex::{Regex, RegexBuilder};

/// The maximum size of a compiled expression, in bytes.
const SIZE_LIMIT: usize = 1 << 20;

/// An invalid regular expression.
#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    /// RE2 does not support the construct.
    #[error("invalid or unsupported syntax: `{0}`")]
    Unsupported(String),
    /// It does not compile, or is too large.
    #[error(transparent)]
    Invalid(#[from] regex::Error),
}

/// An expression that must match a whole name. Matching takes linear time.
#[derive(Debug, Clone)]
pub struct Pattern(Regex);

impl Pattern {
    /// Compiles an expression.
    ///
    /// # Errors
    /// The expression is invalid in RE2, or too large.
    pub fn new(expression: &str) -> Result<Self, PatternError> {
        let mut rest = expression.chars().peekable();
        let mut translated = String::new();
        while let Some(next) = rest.next() {
            match next {
                '\\' => escape(&mut rest, &mut translated)?,
                '[' => class(&mut rest, &mut translated)?,
                '(' => group(&rest, &mut translated)?,
                '{' if !is_repetition(&rest) => translated.push_str(r"\{"),
                _ => translated.push(next),
            }
        }

        // Compile it on its own first, because the anchoring group could hide unbalanced parentheses.
        let compile = |text: &str| RegexBuilder::new(text).size_limit(SIZE_LIMIT).octal(true).build();
        compile(&translated)?;
        Ok(Self(compile(&format!(r"\A(?:{translated})\z"))?))
    }

    /// Whether the whole name matches.
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

type Rest<'a> = Peekable<Chars<'a>>;

fn literal(character: char, out: &mut String) {
    out.push_str(&regex::escape(character.encode_utf8(&mut [0; 4])));
}

fn escape(rest: &mut Rest<'_>, out: &mut String) -> Result<(), PatternError> {
    match rest.next() {
        Some('Q') => {
            while let Some(next) = rest.next().filter(|next| *next != '\\' || rest.next_if_eq(&'E').is_none())
            {
                literal(next, out);
            }
        }
        Some(next) if next.is_ascii_punctuation() => literal(next, out),
        // A single digit would be a backreference.
        Some(next @ '1'..='7') if !rest.peek().is_some_and(|digit| digit.is_digit(8)) => {
            return Err(PatternError::Unsupported(format!("\\{next}")));
        }
        Some(next @ ('u' | 'U')) => return Err(PatternError::Unsupported(format!("\\{next}"))),
        Some(next @ ('p' | 'P' | 'x')) if rest.peek() == Some(&'{') => {
            out.extend(['\\', next].into_iter().chain(rest.take_while(|next| *next != '}')).chain(['}']));
        }
        next => out.extend(['\\'].into_iter().chain(next)),
    }
    Ok(())
}

/// Translates a character class. RE2 has no set operations, and no nested classes except named ones.
fn class(rest: &mut Rest<'_>, out: &mut String) -> Result<(), PatternError> {
    out.extend(['['].into_iter().chain(rest.next_if_eq(&'^')));
    out.extend(rest.next_if_eq(&']').map(|_| r"\]"));

    while let Some(next) = rest.next() {
        match next {
            '\\' => {
                let is_class = rest.peek().is_some_and(|letter| "dDsSwWpP".contains(*letter));
                escape(rest, out)?;
                // A range cannot start at a predefined class, so the hyphen in `[\w-.]` is a literal.
                out.extend(rest.next_if(|next| is_class && *next == '-').map(|_| r"\x2D"));
            }
            '[' if rest.peek() == Some(&':') => {
                out.extend(['['].into_iter().chain(rest.take_while(|next| *next != ']')).chain([']']));
            }
            '[' | '&' | '~' => literal(next, out),
            '-' if out.ends_with('-') => literal(next, out),
            _ => out.push(next),
        }
        if next == ']' {
            break;
        }
    }
    Ok(())
}

/// Translates the start of a group, rejecting the flags that RE2 lacks.
fn group(rest: &Rest<'_>, out: &mut String) -> Result<(), PatternError> {
    let mut ahead = rest.clone();
    if ahead.next() == Some('?') {
        let flags: String =
            ahead.take_while(|next| next.is_ascii_alphabetic() || *next == '-').take(16).collect();
        if flags.contains(['x', 'R', 'u']) {
            return Err(PatternError::Unsupported(format!("(?{flags}")));
        }
    }

    out.push('(');
    Ok(())
}

/// Whether `n}`, `n,}` or `n,m}` follows.
fn is_repetition(rest: &Rest<'_>) -> bool {
    let mut ahead = rest.clone();
    let inner: String =
        std::iter::from_fn(|| ahead.next_if(|c| c.is_ascii_digit() || *c == ',')).take(16).collect();
    ahead.next() == Some('}')
        && inner.starts_with(|c: char| c.is_ascii_digit())
        && inner.matches(',').count() < 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_like_re2() {
        for (expression, matched, other) in [
            ("^topic", "topic", "topic-1"),
            ("a|b.*", "bc", "ab"),
            (r"\Qa.b\E.", "a.bc", "axbc"),
            (r"\Qa+", "a+", "aa"),
            ("a{2}{", "aa{", "a{"),
            ("a{,2}", "a{,2}", "aa"),
            (r"\_\<\101", "_<A", "_A"),
            ("[a&&b]", "&", "c"),
            ("[[a]b]", "ab]", "b"),
            ("[]a][^]]", "]x", "]]"),
            (r"[\w-.]+", "a-b.c", "a,b"),
            ("[+--]", ",", "."),
            (r"[[:digit:]]\p{Lu}(?i)x", "1AX", "1aX"),
            ("(?P<name>a)b", "ab", "b"),
        ] {
            let pattern = Pattern::new(expression).unwrap();
            assert!(pattern.matches(matched) && !pattern.matches(other), "{expression}");
        }
    }

    #[test]
    fn rejects_expressions_that_are_invalid_in_re2() {
        let invalid = [
            "(",
            "a)(b",
            "[a",
            "\\",
            "*",
            "(?x)a",
            "(?=a)",
            r"(a)\1",
            r"\C",
            r"\Z",
            r"\u0041",
            "(a{999}){999}",
        ];
        for expression in invalid {
            assert!(Pattern::new(expression).is_err(), "{expression}");
        }
    }
}
