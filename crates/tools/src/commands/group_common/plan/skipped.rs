//! Summarizes the rows of a reset file that are not applied.

use std::collections::BTreeSet;

/// The most group IDs that a notice names.
const MAX_SHOWN_GROUPS: usize = 5;

/// The line numbers of the rows that are not applied, by reason.
#[derive(Debug, Default)]
pub struct SkippedRows {
    other_groups: BTreeSet<String>,
    other_group_lines: BTreeSet<usize>,
    overridden_lines: BTreeSet<usize>,
}

impl SkippedRows {
    pub(super) fn add_other_group(&mut self, line_number: usize, group: &str) {
        self.other_groups.insert(group.to_owned());
        self.other_group_lines.insert(line_number);
    }

    pub(super) fn add_overridden(&mut self, line_number: usize) {
        self.overridden_lines.insert(line_number);
    }

    /// One notice per reason. Together they cover every skipped line.
    pub fn notices(&self) -> Vec<String> {
        let not_selected = format!("the groups to reset do not include {}", self.group_names());
        let other_groups = notice(&self.other_group_lines, &not_selected);
        let overridden = notice(&self.overridden_lines, "a later line sets the same partition");

        other_groups.into_iter().chain(overridden).collect()
    }

    fn group_names(&self) -> String {
        let shown = self.other_groups.iter().take(MAX_SHOWN_GROUPS).map(|group| format!("{group:?}"));
        let names = shown.collect::<Vec<_>>().join(", ");

        match self.other_groups.len().saturating_sub(MAX_SHOWN_GROUPS) {
            0 => names,
            more => format!("{names} and {more} more"),
        }
    }
}

fn notice(line_numbers: &BTreeSet<usize>, reason: &str) -> Option<String> {
    let ranges = format_ranges(line_numbers);
    match line_numbers.len() {
        0 => None,
        1 => Some(format!("line {ranges} of --from-file is skipped: {reason}")),
        count => Some(format!("{count} lines of --from-file are skipped: {reason} (lines {ranges})")),
    }
}

/// Formats numbers as in `1-3, 7`.
fn format_ranges(numbers: &BTreeSet<usize>) -> String {
    let mut ranges: Vec<(usize, usize)> = Vec::new();
    for &number in numbers {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == number => *last = number,
            _ => ranges.push((number, number)),
        }
    }

    let format_range = |(first, last): (usize, usize)| {
        if first == last { first.to_string() } else { format!("{first}-{last}") }
    };
    ranges.into_iter().map(format_range).collect::<Vec<_>>().join(", ")
}
