//! Offset reset plans in CSV format: `[GROUP,]TOPIC,PARTITION,OFFSET`.

use std::collections::BTreeMap;

use anyhow::Context as _;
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

/// Parses a group's offsets from a plan. Lines without a group ID are valid only if `is_single_group`.
pub fn read(text: &str, group: &Str, is_single_group: bool) -> anyhow::Result<Offsets> {
    let mut offsets = Offsets::new();
    for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
        // A row with an extra field would be mistaken for another group's row.
        let is_one_field = |row_group: &String| {
            !row_group.contains(',')
                || line.trim_start().starts_with('"') && !row_group.contains("\",")
                || *row_group == **group
        };
        let fields =
            fields(line).filter(|(row_group, ..)| row_group.as_ref().map_or(is_single_group, is_one_field));
        let (row_group, partition, offset) = fields
            .with_context(|| format!("line {number} of --from-file is not GROUP,TOPIC,PARTITION,OFFSET"))?;

        if row_group.is_none_or(|row_group| row_group == **group) {
            offsets.insert(partition, offset);
        } else if is_single_group {
            eprintln!("line {number} of --from-file is skipped: its first field is not the group {group}");
        }
    }

    Ok(offsets)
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
            prop_assert_eq!(read(&text, &group.into(), false).unwrap(), Offsets::from([(partition, offset)]));
        }
    }

    #[test]
    fn rejects_an_extra_field() {
        for line in ["g,orders,0,7,9", "\"g\",orders,0,7,9", "g,orders,0,7,"] {
            assert!(read(line, &"g".into(), false).is_err(), "{line}");
        }
    }

    #[test]
    fn accepts_a_line_without_a_group_only_for_a_single_group() {
        assert_eq!(read("orders,0,7", &"g".into(), true).unwrap().len(), 1);
        assert!(read("\norders,0,7", &"g".into(), false).unwrap_err().to_string().starts_with("line 2 "));
    }
}
