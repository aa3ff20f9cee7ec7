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
    /// The names of the options that Java reads differently.
    ambiguous_options: Vec<String>,
}

impl LoginModule {
    /// One warning for each option that Java reads differently. It reveals nothing of the value. `source`
    /// names the property or file.
    pub fn warnings(&self, source: &str) -> Vec<String> {
        let warning = |name: &String| {
            format!(
                "{source}: Java reads the option {name:?} differently, so a login with the same text can \
                 fail. It contains a line break, or a backslash before a, b, f, v or 0 to 7, which Ottla \
                 drops. To keep Ottla's value, remove that backslash or escape the line break"
            )
        };
        self.ambiguous_options.iter().map(warning).collect()
    }
}

/// The [warnings](LoginModule::warnings) for a property, if it is a valid `sasl.jaas.config`.
pub fn property_warnings(key: &str, value: &str) -> Vec<String> {
    if !key.ends_with("sasl.jaas.config") {
        return Vec::new();
    }

    parse(value).map(|module| module.warnings(key)).unwrap_or_default()
}

const FLAGS: [&str; 4] = ["required", "requisite", "sufficient", "optional"];

/// Parses a single entry.
///
/// # Errors
/// The text is not exactly one valid entry. The message never includes a value, which could be a password.
pub fn parse(text: &str) -> Result<LoginModule, String> {
    let mut tokens = Tokenizer { rest: text.chars().peekable(), differs_from_java: false };
    let module = module(&mut tokens)?;
    if tokens.peek().is_some() {
        return Err("names more than one login module: keep only one".to_owned());
    }
    Ok(module)
}

/// Parses the sections of a JAAS file: `Name { entries };`.
///
/// # Errors
/// As [`parse`].
pub fn parse_sections(text: &str) -> Result<BTreeMap<String, Vec<LoginModule>>, String> {
    let mut tokens = Tokenizer { rest: text.chars().peekable(), differs_from_java: false };
    let mut sections = BTreeMap::new();
    while tokens.peek().is_some() {
        let name =
            tokens.word()?.filter(|_| tokens.consume('{')).ok_or("a section must look like Name { ... };")?;
        let mut modules = Vec::new();
        while !tokens.consume('}') {
            tokens.peek().ok_or_else(|| format!("section {name} is missing its closing }};"))?;
            modules.push(
                module(&mut tokens).map_err(|reason| format!("invalid entry in section {name}: {reason}"))?,
            );
        }
        tokens.consume(';');

        if sections.insert(name.clone(), modules).is_some() {
            return Err(format!("section {name} is defined twice"));
        }
    }
    Ok(sections)
}

fn module(tokens: &mut Tokenizer<'_>) -> Result<LoginModule, String> {
    let class = tokens.word()?.ok_or("is empty: it must name a login module")?;
    let flag = tokens.word()?.unwrap_or_default();
    if !FLAGS.iter().any(|known| known.eq_ignore_ascii_case(&flag)) {
        return Err("the control flag after the login module's class must be required".to_owned());
    }

    let mut options = BTreeMap::new();
    let mut ambiguous_options = Vec::new();
    tokens.differs_from_java = false;
    while let Some(name) = tokens.word()? {
        // The name stays out of the message, because it can be the rest of a badly quoted password.
        let value = if tokens.consume('=') { tokens.word()? } else { None };
        let value = value.ok_or_else(|| {
            format!("option {} has no value: use NAME=\"VALUE\", and check the quotes", options.len() + 1)
        })?;
        if std::mem::take(&mut tokens.differs_from_java) {
            ambiguous_options.push(name.clone());
        }
        options.insert(name, value);
    }

    if !tokens.consume(';') {
        return Err("must end with a semicolon".to_owned());
    }
    Ok(LoginModule { class, options, ambiguous_options })
}

struct Tokenizer<'a> {
    rest: Peekable<Chars<'a>>,
    /// Set by a quoted word that Java's `StreamTokenizer` reads differently.
    differs_from_java: bool,
}

impl Tokenizer<'_> {
    /// Skips whitespace and comments, and returns the next character without consuming it.
    fn peek(&mut self) -> Option<char> {
        loop {
            let next = *self.rest.peek()?;
            if next.is_whitespace() {
                self.rest.next();
                continue;
            }

            let mut ahead = self.rest.clone();
            ahead.next();
            match (next, ahead.next()) {
                ('/', Some('/')) => while self.rest.next().is_some_and(|c| c != '\n') {},
                ('/', Some('*')) => {
                    self.rest = ahead;
                    let mut last = ' ';
                    while let Some(c) = self.rest.next().filter(|c| (last, *c) != ('*', '/')) {
                        last = c;
                    }
                }
                _ => return Some(next),
            }
        }
    }

    fn consume(&mut self, expected: char) -> bool {
        self.peek() == Some(expected) && self.rest.next().is_some()
    }

    /// Consumes a quoted or unquoted word. Returns `None` at `;`, `}` or the end of the input.
    fn word(&mut self) -> Result<Option<String>, String> {
        match self.peek() {
            None | Some(';' | '}') => Ok(None),
            Some(quote @ ('"' | '\'')) => {
                self.rest.next();
                self.quoted(quote).map(Some)
            }
            Some(_) => {
                let mut word = String::new();
                while let Some(c) = self.rest.next_if(|c| c.is_alphanumeric() || "-_$.".contains(*c)) {
                    word.push(c);
                }

                let needs_quotes = || {
                    "a value with characters other than letters, digits and -_$. must be quoted".to_owned()
                };
                let ends_at_delimiter =
                    self.rest.peek().is_none_or(|c| c.is_whitespace() || "=;/{".contains(*c));
                if word.is_empty() || !ends_at_delimiter { Err(needs_quotes()) } else { Ok(Some(word)) }
            }
        }
    }

    /// Consumes up to the closing quote. Only some of Java's escapes are applied, because adding the others
    /// would change existing passwords.
    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut word = String::new();
        while let Some(next) = self.rest.next() {
            // In Java, a line break ends the word.
            self.differs_from_java |= matches!(
                (next, self.rest.peek().copied()),
                ('\n' | '\r', _) | ('\\', Some('a' | 'b' | 'f' | 'v' | '0'..='7'))
            );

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
    fn parses_quotes_comments_and_escapes() {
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
    fn syntax_errors_do_not_leak_passwords() {
        for (text, expected) in [
            ("", "is empty"),
            (&format!("{PLAIN} user_ada=\"secret\";"), "must be required"),
            (&format!("{PLAIN} required user_ada=\"secret\""), "end with a semicolon"),
            (&format!("{PLAIN} required user_ada=\"secret;"), "never closed"),
            (&format!("{PLAIN} required user_ada;"), "has no value"),
            (&format!("{PLAIN} required user_ada=my secret;"), "option 2 has no value"),
            (&format!("{PLAIN} required user_ada=my secret=;"), "option 2 has no value"),
            ("secret", "must be required"),
            (&format!("{PLAIN} required; {PLAIN} required;"), "more than one"),
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{text}: {error}");
        }
    }

    #[test]
    fn warns_where_java_reads_another_value() {
        for (text, value, differs) in [
            (r"\a", "a", true),
            (r"\b", "b", true),
            (r"\f", "f", true),
            (r"\v", "v", true),
            (r"\0", "0", true),
            (r"\101", "101", true),
            ("\n", "\n", true),
            (r"\\b", r"\b", false),
            (r"\n\t\r\8\u", "\n\t\r8u", false),
        ] {
            let module = parse(&format!("M required password=\"secret{text}\" username=\"ada\";")).unwrap();
            let warnings = module.warnings("key");

            assert_eq!(module.options["password"], format!("secret{value}"));
            assert_eq!(warnings.len(), usize::from(differs), "{text}");
            assert!(!warnings.concat().contains("secret"));
        }
    }
}
