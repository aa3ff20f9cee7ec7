//! The writer. It escapes only what a reader would otherwise misread.
//!
//! The output is part of pod digests and users' Secrets. Changing an escape restarts brokers at an upgrade.

use std::fmt::Write as _;

/// The characters that a file may contain unescaped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Charset {
    /// Printable ASCII, for files that Java reads. Java would decode other bytes as Latin-1.
    Ascii,
    /// All of Unicode, for files that only Ottla reads.
    Utf8,
}

/// Writes a file with one line for each property, in the given order. Keys must not be empty.
pub fn render(
    properties: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    charset: Charset,
) -> String {
    properties.into_iter().map(|(key, value)| line(key.as_ref(), value.as_ref(), charset) + "\n").collect()
}

/// Writes `key=value`, without a line ending. The key must not be empty.
pub fn line(key: &str, value: &str, charset: Charset) -> String {
    let mut line = String::new();
    for character in key.chars() {
        if matches!(character, ' ' | '=' | ':' | '#' | '!') {
            line.push('\\');
        }
        // In UTF-8, a byte order mark at the start of the file would be skipped.
        push_escaped(&mut line, character, Charset::Ascii);
    }

    line.push('=');
    if value.starts_with(' ') {
        line.push('\\');
    }
    for character in value.chars() {
        push_escaped(&mut line, character, charset);
    }
    line
}

fn push_escaped(line: &mut String, character: char, charset: Charset) {
    match (character, charset) {
        ('\\', _) => line.push_str(r"\\"),
        ('\n', _) => line.push_str(r"\n"),
        ('\r', Charset::Utf8) => line.push_str(r"\r"),
        ('\t', Charset::Utf8) => line.push_str(r"\t"),
        ('\u{c}', Charset::Utf8) => line.push_str(r"\f"),
        (_, Charset::Utf8) | (' '..='~', Charset::Ascii) => line.push(character),
        (_, Charset::Ascii) => {
            for unit in character.encode_utf16(&mut [0; 2]) {
                // Writing to a string cannot fail.
                let _ = write!(line, "\\u{unit:04x}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_escapes_of_values_are_stable() {
        for (value, utf8, ascii) in [
            ("", "", ""),
            ("a b=c:d#e!\"f~ ", "a b=c:d#e!\"f~ ", "a b=c:d#e!\"f~ "),
            ("=#", "=#", "=#"),
            ("  a", r"\  a", r"\  a"),
            (r"\u0041\", r"\\u0041\\", r"\\u0041\\"),
            ("a\r\n", r"a\r\n", r"a\u000d\n"),
            ("\t\u{c}", r"\t\f", r"\u0009\u000c"),
            ("\u{1}\u{7f}", "\u{1}\u{7f}", r"\u0001\u007f"),
            ("ä😀", "ä😀", r"\u00e4\ud83d\ude00"),
        ] {
            assert_eq!(line("a.b-c_1", value, Charset::Utf8), format!("a.b-c_1={utf8}"));
            assert_eq!(line("a.b-c_1", value, Charset::Ascii), format!("a.b-c_1={ascii}"));
        }
    }

    #[test]
    fn a_key_escapes_separators_and_comment_signs() {
        assert_eq!(line("#a b=c:!\tä", "1", Charset::Utf8), r"\#a\ b\=c\:\!\u0009\u00e4=1");
    }

    #[test]
    fn a_file_keeps_the_order_and_ends_each_line() {
        assert_eq!(render([("b", "1"), ("a", "")], Charset::Ascii), "b=1\na=\n");
    }
}
