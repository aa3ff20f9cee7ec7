//! What a tool prints: Kafka's text, or JSON.

use std::fmt::Display;
use std::io::{self, Write as _};

use serde_json::Value;

/// The format of standard output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// As Kafka's tools print it.
    Text,
    /// One object a line.
    Json,
}

impl Output {
    /// Prints a result in the chosen format.
    pub fn result(self, json: &Value, text: impl Display) {
        self.json(json);
        self.text(text);
    }

    /// Prints a line that JSON has no use for, such as the head of a table.
    pub fn text(self, line: impl Display) {
        self.unended(format_args!("{line}\n"));
    }

    /// As [`Output::text`], without the end of the line.
    pub fn unended(self, text: impl Display) {
        if self == Self::Text {
            print(text);
        }
    }

    /// Prints an object that the text has no line for.
    pub fn json(self, json: &Value) {
        if self == Self::Json {
            print(format_args!("{json}\n"));
        }
    }

    /// Prints a warning. Kafka has these on standard output, where they would spoil JSON.
    pub fn warning(self, line: impl Display) {
        match self {
            Self::Text => self.text(line),
            Self::Json => eprintln!("{line}"),
        }
    }

    /// Warns of an option in the words that scripts know to skip.
    pub fn deprecated(self, opening: &str, old: &str, tense: &str, new: &str) {
        self.warning(format!(
            "{opening} --{old} {tense} deprecated and will be removed in a future version. Use --{new} instead."
        ));
    }
}

/// A reader that has left, as `head` does, is no reason to stop half-way through a change.
fn print(text: impl Display) {
    let mut out = io::stdout().lock();
    let _ = write!(out, "{text}").and_then(|()| out.flush());
}

/// The items with a separator between them.
pub fn joined<T: Display>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// The value, or what stands for one that is absent.
pub fn or(value: Option<impl Display>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

/// Cells, each padded to its width, with a blank between them. Cells beyond the widths are not padded.
pub fn row<T: Display>(cells: impl IntoIterator<Item = T>, widths: &[usize]) -> String {
    let widths = widths.iter().copied().chain(std::iter::repeat(0));
    joined(cells.into_iter().zip(widths).map(|(cell, width)| format!("{:<width$}", cell.to_string())), " ")
}

/// The width of the longest cell, or `least`.
pub fn width<T: AsRef<str>>(cells: impl IntoIterator<Item = T>, least: usize) -> usize {
    cells.into_iter().map(|cell| cell.as_ref().chars().count()).fold(least, usize::max)
}

/// An `s`, unless there is one of the thing.
pub fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
