//! Terminal output, input files and confirmation prompts.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read, Write as _};
use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use ottla_convert::{MAX_INPUT_BYTES, decode_text};

/// Prints a line. On a terminal, control characters are escaped, so that a record or a group name cannot
/// inject escape sequences.
pub fn try_print_line(line: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    if out.is_terminal() {
        writeln!(out, "{}", escape_control_characters(line))
    } else {
        writeln!(out, "{line}")
    }
}

/// Prints a line and ignores errors, such as a pipe that `head` has closed.
pub fn print_line(line: impl AsRef<str>) {
    let _ = try_print_line(line.as_ref());
}

/// Keeps line breaks and tabs.
pub fn escape_control_characters(text: &str) -> String {
    let escape = |character: char| match character {
        '\n' | '\t' => character.to_string(),
        _ if character.is_control() => character.escape_default().to_string(),
        _ => character.to_string(),
    };
    text.chars().map(escape).collect()
}

/// Formats a table in the style of kubectl.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let rows: Vec<_> = std::iter::once(header.map(str::to_owned)).chain(rows).collect();
    let mut widths = [0; N];
    for row in &rows {
        widths.iter_mut().zip(row).for_each(|(width, cell)| *width = cell.chars().count().max(*width));
    }

    let line = |row: &[String; N]| {
        let cells: String = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}   ")).collect();
        cells.trim_end().to_owned()
    };
    Vec::from_iter(rows.iter().map(line)).join("\n")
}

/// Whether the argument is `-`.
pub fn is_standard_input(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// The text of a file or of standard input, in UTF-8 or UTF-16.
pub fn read_text(path: &Path) -> anyhow::Result<String> {
    let failure = || format!("failed to read {}", path.display());
    let source: Box<dyn Read> = if is_standard_input(path) {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(path).with_context(failure)?)
    };

    // One byte past the limit, so that an oversized input is rejected.
    let mut bytes = Vec::new();
    source.take(MAX_INPUT_BYTES as u64 + 1).read_to_end(&mut bytes).with_context(failure)?;
    decode_text(&bytes).map_err(|reason| anyhow!("{}: {reason}", path.display()))
}

/// The `--yes` option, and the confirmation prompt that it skips.
#[derive(Debug, clap::Args)]
pub struct Confirmation {
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

impl Confirmation {
    /// Prompts the user, and fails unless they confirm or passed `--yes`.
    pub fn prompt(&self, question: &str) -> anyhow::Result<()> {
        if self.yes {
            return Ok(());
        }

        eprint!("{question} [y/N] ");
        let mut answer = String::new();
        io::stdin().read_line(&mut answer)?;

        ensure!(
            matches!(&*answer.trim().to_lowercase(), "y" | "yes"),
            "canceled, nothing was changed; use --yes to skip the prompt"
        );
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_cells() {
        let rows = [["größer".to_owned(), String::new()]];
        assert_eq!(table(["A", "B"], rows), "A        B\ngrößer");
    }

    #[test]
    fn escapes_control_characters() {
        assert_eq!(escape_control_characters("a\tb\u{1b}[2J\r"), "a\tb\\u{1b}[2J\\r");
    }
}
