//! Parses JAAS entries in the format of `sasl.jaas.config`: a class, a control flag, options and a semicolon.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

/// One login module with its options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginModule {
    /// Name of the class.
    pub class: String,
    /// Options by name.
    pub options: BTreeMap<String, String>,
}

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// Parses a single entry.
///
/// # Errors
/// The text is not exactly one valid entry. The message never includes a value, which could be a password.
pub fn parse(text: &str) -> Result<LoginModule, String> {
    let mut words = Words { rest: text.chars().peekable() };
    let module = module(&mut words)?;
    if words.next().is_some() {
        return Err("names more than one login module: keep only one".to_owned());
    }
    Ok(module)
}

/// Parses the sections of a JAAS file: `Name { entries };`.
///
/// # Errors
/// As [`parse`].
pub fn parse_sections(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, String> {
    let mut words = Words { rest: text.chars().peekable() };
    let mut sections = BTreeMap::new();
    while words.next().is_some() {
        let name =
            words.word()?.filter(|_| words.takes('{')).ok_or("a section must look like Name { ... };")?;
        let mut modules = Vec::new();
        while !words.takes('}') {
            words.next().ok_or_else(|| format!("section {name} is missing its closing }};"))?;
            modules.push(
                module(&mut words).map_err(|reason| format!("invalid entry in section {name}: {reason}"))?,
            );
        }
        words.takes(';');

        if sections.insert(name.clone(), modules).is_some() {
            return Err(format!("section {name} is defined twice"));
        }
    }
    Ok(sections)
}

fn module(words: &mut Words<'_>) -> Result<LoginModule, String> {
    let class = words.word()?.ok_or("is empty: it must name a login module")?;
    let flag = words.word()?.unwrap_or_default();
    if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) {
        return Err(format!("the control flag after {class} must be required"));
    }

    let mut options = BTreeMap::new();
    while let Some(name) = words.word()? {
        if !words.takes('=') {
            return Err(format!("option {name} has no value: use {name}=\"...\""));
        }
        let value = words.word()?.ok_or_else(|| format!("option {name} has no value"))?;
        options.insert(name, value);
    }

    if !words.takes(';') {
        return Err("must end with a semicolon".to_owned());
    }
    Ok(LoginModule { class, options })
}

struct Words<'a> {
    rest: Peekable<Chars<'a>>,
}

impl Words<'_> {
    /// Skips whitespace and comments, and returns the next character without consuming it.
    fn next(&mut self) -> Option<char> {
        loop {
            let next = *self.rest.peek()?;
            if next.is_whitespace() {
                self.rest.next();
                continue;
            }

            let mut ahead = self.rest.clone();
            ahead.next();
            match (next, ahead.next()) {
                ('/', Some('/')) => while self.rest.next().is_some_and(|it| it != '\n') {},
                ('/', Some('*')) => {
                    self.rest = ahead;
                    let mut last = ' ';
                    while let Some(it) = self.rest.next().filter(|it| (last, *it) != ('*', '/')) {
                        last = it;
                    }
                }
                _ => return Some(next),
            }
        }
    }

    fn takes(&mut self, wanted: char) -> bool {
        self.next() == Some(wanted) && self.rest.next().is_some()
    }

    /// Consumes a quoted or unquoted word. Returns `None` at `;`, `}` or the end of the input.
    fn word(&mut self) -> Result<Option<String>, String> {
        match self.next() {
            None | Some(';' | '}') => Ok(None),
            Some(quote @ ('"' | '\'')) => {
                self.rest.next();
                self.quoted(quote).map(Some)
            }
            Some(_) => {
                let mut word = String::new();
                while let Some(it) = self.rest.next_if(|it| it.is_alphanumeric() || "-_$.".contains(*it)) {
                    word.push(it);
                }

                let stopped = || {
                    "a value with characters other than letters, digits and -_$. must be quoted".to_owned()
                };
                let is_whole = self.rest.peek().is_none_or(|it| it.is_whitespace() || "=;/{".contains(*it));
                if word.is_empty() || !is_whole { Err(stopped()) } else { Ok(Some(word)) }
            }
        }
    }

    /// Consumes up to the closing quote, handling Java's escapes.
    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut word = String::new();
        while let Some(next) = self.rest.next() {
            match next {
                _ if next == quote => return Ok(word),
                '\\' => word.push(match self.rest.next() {
                    Some('n') => '\n',
                    Some('t') => '\t',
                    Some('r') => '\r',
                    Some(other) => other,
                    None => break,
                }),
                other => word.push(other),
            }
        }
        Err(format!("a {quote} is never closed"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";

    fn options(text: &str) -> Vec<(String, String)> {
        parse(&format!("{PLAIN} required {text}")).unwrap().options.into_iter().collect()
    }

    #[test]
    fn entries_are_read_as_people_write_them() {
        let pair = |name: &str, value: &str| (name.to_owned(), value.to_owned());
        assert_eq!(options("user_ada=\"a, b=c;\";"), [pair("user_ada", "a, b=c;")]);
        assert_eq!(
            options("\n  username='x'  // who\n  password = y-1 /* what */ ;\n"),
            [pair("password", "y-1"), pair("username", "x")]
        );
        assert_eq!(options(r#"user_ada="a\"b\\c";"#), [pair("user_ada", r#"a"b\c"#)]);
        assert_eq!(options(";"), []);
    }

    #[test]
    fn what_is_wrong_is_told_without_a_password() {
        for (text, expected) in [
            ("", "is empty"),
            (&format!("{PLAIN} user_ada=\"secret\";"), "must be required"),
            (&format!("{PLAIN} required user_ada=\"secret\""), "end with a semicolon"),
            (&format!("{PLAIN} required user_ada=\"secret;"), "never closed"),
            (&format!("{PLAIN} required user_ada;"), "has no value"),
            (&format!("{PLAIN} required; {PLAIN} required;"), "more than one"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
        }
    }
}
