//! Offset reset plans in CSV format: `[GROUP,]TOPIC,PARTITION,OFFSET`.

mod row;
mod skipped;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{anyhow, ensure};
use ottla_wire::Str;

use crate::partition::TopicPartition;
use row::{Row, RowError};
use skipped::SkippedRows;

/// The offsets of one group.
pub type Offsets = BTreeMap<TopicPartition, i64>;

/// Formats one line. A plan for a single group omits the group ID.
pub fn line(group: Option<&str>, partition: &TopicPartition, offset: i64) -> String {
    let quoted = |name: &str| {
        if name.contains(|letter: char| matches!(letter, ',' | '"') || letter.is_whitespace()) {
            format!("\"{}\",", name.replace('"', "\"\""))
        } else {
            format!("{name},")
        }
    };
    format!("{}{},{},{offset}", group.map(quoted).unwrap_or_default(), partition.topic, partition.partition)
}

/// The rows of `--from-file`.
#[derive(Debug, Default)]
pub struct ResetFile {
    /// The offsets of the selected groups.
    pub offsets: BTreeMap<Str, Offsets>,
    /// The rows that are not applied.
    pub skipped: SkippedRows,
}

/// Parses the offsets of `groups`. As in Kafka, the first row decides whether rows have a group ID, and only
/// the plan for a single `--group` may omit it. Errors name `path` as the source of `text`.
pub fn read(path: &Path, text: &str, groups: &[Str], is_single_group: bool) -> anyhow::Result<ResetFile> {
    let source = format!("--from-file {}", path.display());
    let selected: BTreeSet<&str> = groups.iter().map(|group| &**group).collect();
    let default_group = groups.first().filter(|_| is_single_group);
    let mut file = ResetFile::default();
    let mut first_row = None;
    let mut line_numbers = BTreeMap::new();

    for (number, line) in row::numbered_lines(text) {
        let invalid = |error: RowError| anyhow!("line {number} of {source}: {error}");
        let Row { group, partition, offset } = Row::parse(line).map_err(invalid)?;

        let (first_number, has_groups) = *first_row.get_or_insert((number, group.is_some()));
        ensure!(
            group.is_some() == has_groups,
            "lines {first_number} and {number} of {source}: the rows have different formats: use either \
             TOPIC,PARTITION,OFFSET or GROUP,TOPIC,PARTITION,OFFSET on all lines"
        );

        let group = group.map(Str::from).or_else(|| default_group.cloned());
        let group = group.ok_or_else(|| invalid(RowError::NoGroup))?;
        if !selected.contains(&*group) {
            ensure!(is_one_field(&group, line), invalid(RowError::TooManyFields));
            file.skipped.add_other_group(number, &group);
            continue;
        }

        ensure!(!partition.topic.is_empty(), invalid(RowError::Empty("topic")));
        if let Some(earlier) = line_numbers.insert((group.clone(), partition.clone()), number) {
            file.skipped.add_overridden(earlier);
        }
        file.offsets.entry(group).or_default().insert(partition, offset);
    }

    Ok(file)
}

/// A row with an extra field would otherwise be mistaken for another group's row.
fn is_one_field(group: &str, line: &str) -> bool {
    !group.contains(',') || (line.starts_with('"') && !group.contains("\","))
}

#[cfg(test)]
mod tests;
