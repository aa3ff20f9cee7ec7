//! A connector's offsets: in the REST API, and as the table that users read and edit.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use serde::{Deserialize, Serialize};
// JSON that keeps the order of its keys. Kafka Connect stores a source's offset under the serialized
// partition, so the connector would not find an offset whose partition has its keys in another order.
use serde_yaml::{Mapping, Value as Json};

use crate::terminal::table;

const NO_OFFSETS: &str = "The connector has no offsets.";
const ROW_FORMAT: &str = "expected TOPIC-PARTITION and a number for a sink, or two JSON objects for a source";

/// The body of `GET` and `PATCH /connectors/NAME/offsets`.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ConnectorOffsets {
    offsets: Vec<Entry>,
}

/// A source's partitions and offsets have the plugin's own format. A null offset deletes the offset.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Entry {
    partition: Json,
    offset: Json,
}

impl ConnectorOffsets {
    /// Reads the format of [`Self::to_table`]. The header is optional.
    ///
    /// # Errors
    /// A line is malformed or repeats a partition, or there are no offsets.
    pub fn from_table(text: &str) -> anyhow::Result<Self> {
        let mut lines_by_partition = BTreeMap::new();
        let mut offsets = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line == NO_OFFSETS || line.split_whitespace().eq(["PARTITION", "OFFSET"]) {
                continue;
            }

            let entry = parse_row(line).with_context(|| format!("line {number}"))?;
            if let Some(earlier) = lines_by_partition.insert(entry.sorted_partition(), number) {
                bail!("lines {earlier} and {number} have the same partition; remove one");
            }
            offsets.push(entry);
        }

        ensure!(!offsets.is_empty(), "found no offsets; start from the output of `connector offsets`");
        Ok(Self { offsets })
    }

    /// One row per partition.
    pub fn to_table(&self) -> String {
        let mut rows = Vec::from_iter(self.offsets.iter().map(Entry::cells));
        rows.sort();
        if rows.is_empty() { NO_OFFSETS.to_owned() } else { table(["PARTITION", "OFFSET"], rows) }
    }

    /// The request for the offsets that differ from the current ones, with its preview.
    pub(super) fn changes_from(self, current: &Self) -> Option<(Self, String)> {
        let current =
            BTreeMap::from_iter(current.offsets.iter().map(|entry| (entry.sorted_partition(), entry)));

        let mut offsets = Vec::new();
        let mut rows = Vec::new();
        for mut entry in self.offsets {
            let old = current.get(&entry.sorted_partition());
            if entry.offset == *old.map_or(&Json::Null, |old| &old.offset) {
                continue;
            }

            if let Some(old) = old {
                entry.partition = old.partition.clone();
            }
            let [_, old_offset] = old.map_or([String::new(), "none".to_owned()], |old| old.cells());
            let [partition, new_offset] = entry.cells();
            rows.push([partition, old_offset, new_offset]);
            offsets.push(entry);
        }

        (!offsets.is_empty()).then(|| (Self { offsets }, table(["PARTITION", "CURRENT", "NEW"], rows)))
    }
}

impl Entry {
    fn of_sink(topic: &str, partition: u64, offset: Option<u64>) -> Self {
        let partition = [("kafka_topic".into(), topic.into()), ("kafka_partition".into(), partition.into())];
        let to_json = |offset: u64| Mapping::from_iter([("kafka_offset".into(), offset.into())]).into();
        Self { partition: Mapping::from_iter(partition).into(), offset: offset.map_or(Json::Null, to_json) }
    }

    fn cells(&self) -> [String; 2] {
        self.sink_cells().unwrap_or_else(|| [&self.partition, &self.offset].map(printable_json))
    }

    /// Only if the short form loses nothing, because a source can use the same keys.
    fn sink_cells(&self) -> Option<[String; 2]> {
        let topic = self.partition.get("kafka_topic")?.as_str()?;
        let partition = self.partition.get("kafka_partition")?.as_u64()?;
        let offset = self.offset.get("kafka_offset").unwrap_or(&Json::Null);

        let cells = [format!("{topic}-{partition}"), printable_json(offset)];
        (parse_sink_row(&cells.join(" ")).as_ref() == Some(self)).then_some(cells)
    }

    /// Identifies the partition, whatever the order of its keys.
    fn sorted_partition(&self) -> String {
        serde_json::to_value(&self.partition).unwrap_or_default().to_string()
    }
}

fn parse_row(line: &str) -> anyhow::Result<Entry> {
    if let Some(entry) = parse_sink_row(line) {
        return Ok(entry);
    }
    ensure!(line.starts_with('{') || line.starts_with("null"), ROW_FORMAT);

    let values: Result<Vec<Json>, _> = serde_json::Deserializer::from_str(line).into_iter().collect();
    let [partition, offset] = <[Json; 2]>::try_from(values.context(ROW_FORMAT)?).ok().context(ROW_FORMAT)?;
    ensure!([&partition, &offset].iter().all(|value| value.is_mapping() || value.is_null()), ROW_FORMAT);
    Ok(Entry { partition, offset })
}

fn parse_sink_row(line: &str) -> Option<Entry> {
    let (name, offset) = line.split_once(char::is_whitespace)?;
    let (topic, partition) = name.rsplit_once('-')?;
    let is_legal = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    if topic.is_empty() || !topic.chars().all(is_legal) {
        return None;
    }

    let offset = match offset.trim() {
        "null" => None,
        number => Some(number.parse().ok()?),
    };
    Some(Entry::of_sink(topic, partition.parse().ok()?, offset))
}

/// A worker's response must not control the terminal. JSON itself escapes only some control characters.
fn printable_json(value: &Json) -> String {
    let escape = |character: char| {
        if character.is_control() {
            format!("\\u{:04x}", u32::from(character))
        } else {
            character.to_string()
        }
    };
    serde_json::to_string(value).unwrap_or_default().chars().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SINK: &str =
        r#"{"partition":{"kafka_topic":"my-orders","kafka_partition":1},"offset":{"kafka_offset":7}}"#;
    const SOURCE: &str =
        r#"{"partition":{"server":"a  b","database":"d"},"offset":{"pos":9007199254740993}}"#;

    fn body(entries: &[&str]) -> String {
        format!(r#"{{"offsets":[{}]}}"#, entries.join(","))
    }

    fn response(entries: &[&str]) -> ConnectorOffsets {
        serde_json::from_str(&body(entries)).unwrap()
    }

    fn request(table: &str, current: &[&str]) -> Option<String> {
        let (changes, _) = ConnectorOffsets::from_table(table).unwrap().changes_from(&response(current))?;
        Some(serde_json::to_string(&changes).unwrap())
    }

    #[test]
    fn shows_the_offsets_of_sinks_and_sources() {
        assert_eq!(response(&[SINK]).to_table(), "PARTITION     OFFSET\nmy-orders-1   7");
        let source = r#"{"server":"a  b","database":"d"}   {"pos":9007199254740993}"#;
        assert!(response(&[SOURCE]).to_table().ends_with(source));
        assert_eq!(response(&[]).to_table(), NO_OFFSETS);
    }

    #[test]
    fn the_table_has_no_control_characters_and_loses_nothing() {
        let entries = [
            SINK,
            SOURCE,
            &SINK.replace("my-orders", r"\u001b[2J").replace('7', "\"\u{9b}\""),
            r#"{"partition":{"kafka_topic":"t","kafka_partition":1,"cluster":"c"},"offset":{"kafka_offset":1}}"#,
            r#"{"partition":null,"offset":{"text":"} {"}}"#,
        ];
        for entry in entries {
            let table = response(&[entry]).to_table();
            assert!(!table.contains(['\u{1b}', '\u{9b}']));
            assert_eq!(request(&table, &[]), Some(body(&[entry])));
            assert_eq!(request(&table, &[entry]), None);
        }
    }

    #[test]
    fn sends_only_the_edited_rows_and_previews_them() {
        let other = SINK.replace(":1}", ":2}");
        let table = "PARTITION OFFSET\r\nmy-orders-1\t9 \r\n\r\nmy-orders-2   7\r\nnull-0 3\r\n";
        let (changes, preview) =
            ConnectorOffsets::from_table(table).unwrap().changes_from(&response(&[SINK, &other])).unwrap();

        assert_eq!(changes.to_table(), "PARTITION     OFFSET\nmy-orders-1   9\nnull-0        3");
        assert_eq!(
            preview,
            "PARTITION     CURRENT   NEW\nmy-orders-1   7         9\nnull-0        none      3"
        );
    }

    #[test]
    fn a_partition_keeps_the_order_of_keys_that_the_worker_reports() {
        let edited = request(r#"{"database": "d", "server": "a  b"} {"pos": 5}"#, &[SOURCE]);
        assert_eq!(edited, Some(body(&[&SOURCE.replace("9007199254740993", "5")])));
    }

    #[test]
    fn null_deletes_an_offset() {
        assert_eq!(
            request("my-orders-1 null", &[SINK]),
            Some(body(&[&SINK.replace(r#"{"kafka_offset":7}"#, "null")]))
        );
        assert_eq!(request("my-orders-1 null", &[]), None);
    }

    #[test]
    fn a_malformed_table_is_refused_with_its_line() {
        let error = |table: &str| format!("{:#}", ConnectorOffsets::from_table(table).unwrap_err());

        let rows =
            ["t-0", "t-0 -1", "t-0 1,000", "t-0 1 2", "t 1", "{}", "{} 1", "{} {} {}", r#"{"a":1,"a":2} {}"#];
        for row in rows {
            assert!(error(&format!("t-1 1\n{row}")).starts_with("line 2: expected"), "{row}");
        }
        assert!(error("t-0 1\n\nt-0 2").starts_with("lines 1 and 3"));
        assert!(error(NO_OFFSETS).starts_with("found no offsets"));
    }
}
