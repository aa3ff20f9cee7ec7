//! Offset reset plans in CSV format: `[GROUP,]TOPIC,PARTITION,OFFSET`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, ensure};
use ottla_wire::Str;

use crate::partition::TopicPartition;

/// The offsets of one group.
pub type Offsets = BTreeMap<TopicPartition, i64>;

/// Formats one line. A plan for a single group omits the group ID.
pub fn line(group: Option<&str>, partition: &TopicPartition, offset: i64) -> String {
    let quoted = |name: &str| {
        if name.contains([',', '"', ' ']) {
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
    /// The reason for each row that is not applied, by line number.
    pub skipped: BTreeMap<usize, String>,
}

/// Parses the offsets of `groups`. As in Kafka, the first row decides whether rows have a group ID, and only
/// the plan for a single `--group` may omit it.
pub fn read(text: &str, groups: &[Str], is_single_group: bool) -> anyhow::Result<ResetFile> {
    let selected: BTreeSet<&str> = groups.iter().map(|group| &**group).collect();
    let default_group = groups.first().filter(|_| is_single_group);
    let mut file = ResetFile::default();
    let mut first_row = None;
    let mut line_numbers = BTreeMap::new();

    for (number, line) in (1_usize..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        let malformed = || format!("line {number} of --from-file is not GROUP,TOPIC,PARTITION,OFFSET");
        let (group, partition, offset) = fields(line).with_context(malformed)?;

        let (first_number, has_groups) = *first_row.get_or_insert((number, group.is_some()));
        ensure!(
            group.is_some() == has_groups,
            "lines {first_number} and {number} of --from-file have different formats: use either \
             TOPIC,PARTITION,OFFSET or GROUP,TOPIC,PARTITION,OFFSET on all lines"
        );

        let group = group.map(Str::from).or_else(|| default_group.cloned()).with_context(malformed)?;
        if !selected.contains(&*group) {
            ensure!(is_one_field(&group, line), "{}", malformed());
            file.skipped.insert(number, format!("its group {group} is not among the groups to reset"));
            continue;
        }

        if let Some(earlier) = line_numbers.insert((group.clone(), partition.clone()), number) {
            file.skipped.insert(earlier, format!("line {number} sets the same partition"));
        }
        file.offsets.entry(group).or_default().insert(partition, offset);
    }

    Ok(file)
}

/// A row with an extra field would otherwise be mistaken for another group's row.
fn is_one_field(group: &str, line: &str) -> bool {
    !group.contains(',') || (line.trim_start().starts_with('"') && !group.contains("\","))
}

/// Parses from the right, because only the group ID can contain a comma.
fn fields(line: &str) -> Option<(Option<String>, TopicPartition, i64)> {
    let unquoted = |field: &str| {
        let inner = field.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        inner.map_or_else(|| field.trim().to_owned(), |inner| inner.replace("\"\"", "\""))
    };

    let mut fields = line.rsplitn(4, ',').map(unquoted);
    let offset = fields.next()?.parse().ok()?;
    let partition = fields.next()?.parse().ok()?;
    let partition = TopicPartition::new(&fields.next()?.into(), partition);
    Some((fields.next(), partition, offset))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn exported_offsets_round_trip(group in "[a-z ,\"]{1,8}", offset in 0_i64..) {
            let partition = TopicPartition::new(&"orders".into(), 3);
            let text = format!("{}\r\n\r\nother-1,orders,4,1\r\n", line(Some(&group), &partition, offset));
            let offsets = read(&text, &[group.into()], false).unwrap().offsets.into_values().next();
            prop_assert_eq!(offsets, Some(Offsets::from([(partition, offset)])));
        }
    }

    #[test]
    fn rejects_an_extra_field() {
        for line in ["g,orders,0,7,9", "\"g\",orders,0,7,9", "g,orders,0,7,"] {
            assert!(read(line, &["g".into()], false).is_err(), "{line}");
        }
    }

    #[test]
    fn accepts_a_line_without_a_group_only_for_a_single_group() {
        assert_eq!(read("orders,0,7", &["g".into()], true).unwrap().offsets.len(), 1);
        assert!(read("\norders,0,7", &["g".into()], false).unwrap_err().to_string().starts_with("line 2 "));
    }

    #[test]
    fn rejects_a_file_that_mixes_both_formats() {
        for text in ["t,0,35\nt,1,1,200", "g,t,1,200\nt,0,35"] {
            let error = read(text, &["g".into()], true).unwrap_err().to_string();
            assert!(error.starts_with("lines 1 and 2 "), "{error}");
        }
    }

    #[test]
    fn reports_rows_of_other_groups_and_overridden_rows() {
        let file = read("a,t,0,1\nb,t,0,2\nc,t,0,3\na,t,0,4", &["a".into(), "b".into()], false).unwrap();

        assert_eq!(Vec::from_iter(file.skipped.into_keys()), [1, 3]);
        assert_eq!(Vec::from_iter(file.offsets.into_values().flat_map(BTreeMap::into_values)), [4, 2]);
    }
}
