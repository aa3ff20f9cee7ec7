//! Makes a worker's error message fit for a status or an event. Errors can quote resolved passwords, and more
//! people may read a status than a Secret.

use std::collections::BTreeSet;

/// The length of a quoted message, in characters.
const MAX_QUOTE_CHARS: usize = 500;
/// A value is recognized by its start, so that it is also found where a message cuts it off.
const PATTERN_CHARS: usize = 64;
/// Shorter values are only recognized as whole words.
const MIN_EMBEDDED_BYTES: usize = 4;
const MASK: &str = "[redacted]";

/// A line of a secret value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretPattern {
    start: Box<str>,
    /// The length of the whole line, in bytes.
    length: usize,
}

/// The patterns of a value: each line, and the value of each line of a properties file.
pub fn patterns(value: &str) -> impl Iterator<Item = SecretPattern> {
    let parts = value.lines().flat_map(|line| [line, line.split_once('=').map_or("", |(_, value)| value)]);
    let texts = parts.map(str::trim).filter(|part| !part.trim_matches('=').is_empty());
    texts.map(|text| SecretPattern { start: shorten(text, PATTERN_CHARS).into(), length: text.len() })
}

/// Removes known secrets from messages.
#[derive(Clone, Copy, Debug)]
pub struct Redactor<'a> {
    /// `None` if the workers may have values that the operator does not know.
    pub patterns: Option<&'a BTreeSet<SecretPattern>>,
}

impl Redactor<'_> {
    /// The start of `message` on one line, without secrets. If those are unknown, only the exception's class.
    pub fn quote(&self, message: &str) -> String {
        let Some(patterns) = self.patterns else { return exception_only(message) };

        let shown = shorten(message, MAX_QUOTE_CHARS);
        let mut is_secret = vec![false; shown.len()];
        for pattern in patterns {
            for (start, _) in message.match_indices(&*pattern.start) {
                if pattern.length >= MIN_EMBEDDED_BYTES || is_whole_word(message, start, pattern.length) {
                    is_secret.iter_mut().skip(start).take(pattern.length).for_each(|byte| *byte = true);
                }
            }
        }

        let mut quote = String::new();
        for (index, character) in shown.char_indices() {
            if is_secret.get(index) == Some(&false) {
                quote.push(if character.is_control() { ' ' } else { character });
            } else if !quote.ends_with(MASK) {
                quote.push_str(MASK);
            }
        }
        if shown.len() < message.len() {
            quote.push_str("...");
        }
        quote
    }
}

/// The first `max_chars` characters.
pub fn shorten(text: &str, max_chars: usize) -> &str {
    text.char_indices().nth(max_chars).and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}

/// A name that a worker has reported, without control characters and of limited length.
pub fn printable(name: &str) -> String {
    shorten(name, 253).replace(char::is_control, " ")
}

fn is_whole_word(message: &str, start: usize, length: usize) -> bool {
    let before = message.get(..start).unwrap_or_default();
    let after = message.get(start + length..).unwrap_or_default();
    !before.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric)
}

fn exception_only(message: &str) -> String {
    let first_word = message.split([':', ' ']).next().unwrap_or_default();
    let is_class =
        first_word.contains('.') && ["Exception", "Error"].iter().any(|end| first_word.ends_with(end));
    let class = if is_class { printable(first_word) } else { "an error".to_owned() };
    format!("{class} (see the worker's log: the message is withheld while it could contain unknown Secrets)")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quote(secrets: &[&str], message: &str) -> String {
        let patterns = secrets.iter().flat_map(|secret| patterns(secret)).collect();
        Redactor { patterns: Some(&patterns) }.quote(message)
    }

    #[test]
    fn removes_values_lines_and_the_values_of_a_properties_file() {
        let secrets = ["hunter22\n", "user=ada\npassword = s3cr3t!", "pw"];
        assert_eq!(
            quote(&secrets, "url=db?p=hunter22&u=ada\nwith s3cr3t!, pw, pwd and adage"),
            "url=db?p=[redacted]&u=[redacted] with [redacted], [redacted], pwd and adage"
        );
    }

    #[test]
    fn overlapping_and_cut_off_values_leave_no_rest() {
        assert_eq!(quote(&["abcdef", "defghi"], "<abcdefghi>"), "<[redacted]>");

        let token = "0123456789".repeat(100);
        let padding = "ä".repeat(490);
        assert_eq!(
            quote(&[&token], &format!("{padding}{}", &token[..700])),
            format!("{padding}[redacted]...")
        );
    }

    #[test]
    fn only_the_exception_is_quoted_if_secrets_are_unknown() {
        let redactor = Redactor { patterns: None };
        assert!(redactor.quote("java.sql.SQLException: hunter22").starts_with("java.sql.SQLException (see"));
        assert!(redactor.quote("hunter22: is wrong").starts_with("an error (see"));
    }
}
