//! Tool output, as Kafka-compatible text or as JSON.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::sync::OnceLock;

use serde_json::Value;

static WRITE_ERROR: OnceLock<io::Error> = OnceLock::new();

/// The format of standard output.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// The same text as Kafka's tools.
    Text,
    /// One JSON object per line.
    Json,
}

impl Output {
    /// Prints a result in the chosen format.
    pub fn result(self, json: &Value, text: impl Display) {
        self.json(json);
        self.text(text);
    }

    /// Prints a line in text mode only, such as a table header.
    pub fn text(self, line: impl Display) {
        self.text_without_newline(format_args!("{line}\n"));
    }

    /// Like [`Output::text`], without the newline.
    pub fn text_without_newline(self, text: impl Display) {
        if self == Self::Text {
            print(text);
        }
    }

    /// Prints an object in JSON mode only.
    pub fn json(self, json: &Value) {
        if self == Self::Json {
            print(format_args!("{json}\n"));
        }
    }

    /// Prints a warning to standard output, as Kafka does. JSON mode uses standard error to keep the output
    /// valid.
    pub fn warning(self, line: impl Display) {
        match self {
            Self::Text => self.text(line),
            Self::Json => stderrln!("{line}"),
        }
    }

    /// Warns about a deprecated option in Kafka's exact wording, which scripts filter out.
    pub fn deprecated(self, prefix: &str, old: &str, tense: &str, new: &str) {
        self.warning(format!(
            "{prefix} --{old} {tense} deprecated and will be removed in a future version. Use --{new} instead."
        ));
    }
}

/// Only records a write error, because it must not abort a change halfway.
fn print(text: impl Display) {
    let mut out = io::stdout().lock();
    record_write(write!(out, "{text}").and_then(|()| out.flush()));
}

/// Returns whether a write to standard output succeeded, and keeps its error for [`write_error`].
pub fn record_write(result: io::Result<()>) -> bool {
    result.map_err(|error| WRITE_ERROR.set(error)).is_ok()
}

/// The first error that lost output, such as a full disk. A closed pipe, as with `| head`, is not one.
pub fn write_error() -> Option<&'static io::Error> {
    WRITE_ERROR.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe)
}

/// Joins the items with a separator.
pub fn joined<T: Display>(items: impl IntoIterator<Item = T>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

/// Formats the value, or returns the placeholder `absent`.
pub fn or(value: Option<impl Display>, absent: &str) -> String {
    value.map_or_else(|| absent.to_owned(), |value| value.to_string())
}

/// Pads each cell to its width and joins the cells with spaces. Cells without a width are not padded.
pub fn row<T: Display>(cells: impl IntoIterator<Item = T>, widths: &[usize]) -> String {
    let widths = widths.iter().copied().chain(std::iter::repeat(0));
    joined(cells.into_iter().zip(widths).map(|(cell, width)| format!("{:<width$}", cell.to_string())), " ")
}

/// The width of the longest cell, but at least `min`.
pub fn width<T: AsRef<str>>(cells: impl IntoIterator<Item = T>, min: usize) -> usize {
    cells.into_iter().map(|cell| cell.as_ref().chars().count()).fold(min, usize::max)
}

/// The plural suffix for `count`.
pub fn plural(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}
