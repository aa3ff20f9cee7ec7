//! The common format of Kafka's checkpoint files: a version, the entry count, then one entry per line.

use super::corrupt;
use crate::disk::Disk;
use crate::error::LogError;
use std::fmt::Write;
use std::path::Path;

const VERSION: &str = "0";

/// Reads the entries, or returns `None` if the file is missing. `parse` receives the fields of each line.
pub(crate) fn read_entries<T>(
    disk: &dyn Disk,
    path: &Path,
    parse: impl Fn(&[&str]) -> Option<T>,
) -> Result<Option<Vec<T>>, LogError> {
    // Kafka creates the file empty, and writes it only when there is an entry.
    let Some(text) = super::read_text(disk, path)?.filter(|content| !content.is_empty()) else {
        return Ok(None);
    };
    decode(&text, parse).map(Some).map_err(|reason| corrupt(path, reason))
}

pub(crate) fn decode<T>(text: &str, parse: impl Fn(&[&str]) -> Option<T>) -> Result<Vec<T>, String> {
    let mut lines = text.lines();
    let version = lines.next().ok_or("damaged checkpoint file: missing version line")?;
    if version.trim() != VERSION {
        return Err(format!("checkpoint file has unknown version {version:?}"));
    }

    let count = lines.next().ok_or("damaged checkpoint file: missing entry count")?;
    let count: usize =
        count.trim().parse().map_err(|_| format!("damaged checkpoint file: malformed count {count:?}"))?;

    let mut entries = Vec::new();
    for line in lines {
        let fields: Vec<_> = line.split_whitespace().collect();
        entries
            .push(parse(&fields).ok_or_else(|| format!("damaged checkpoint file: malformed line {line:?}"))?);
    }

    if entries.len() != count {
        return Err(format!("damaged checkpoint file: {count} entries expected, {} found", entries.len()));
    }
    Ok(entries)
}

/// Atomically replaces the file with these entries.
pub(crate) fn write_entries(
    disk: &dyn Disk,
    path: &Path,
    lines: impl ExactSizeIterator<Item = String>,
) -> Result<(), LogError> {
    super::replace(disk, path, render(lines).as_bytes())
}

/// Renders the entries, preceded by the version and count lines.
pub(crate) fn render(lines: impl ExactSizeIterator<Item = String>) -> String {
    let mut text = format!("{VERSION}\n{}\n", lines.len());
    for line in lines {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{line}");
    }
    text
}
