//! Record formatters for the console consumers.

use std::borrow::Cow;
use std::io::Write;

use anyhow::Context as _;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::arguments::UsageError;
use crate::consumer::ConsumerRecord;
use crate::java;
use crate::output::or;
use crate::properties::Properties;
use crate::records::{CoordinatorRecord, Json, RecordDecoder};

/// The equivalents of Kafka's built-in deserializers.
#[derive(Debug, Clone, Copy)]
pub enum Deserializer {
    String,
    Short,
    Integer,
    Long,
    Double,
    Boolean,
}

impl Deserializer {
    /// Looks up a deserializer by its Java class name.
    pub fn of_class(class: &str) -> Result<Self, UsageError> {
        let name = class.rsplit('.').next().unwrap_or_default();
        Ok(match name.strip_suffix("Deserializer").or(name.strip_suffix("Decoder")) {
            Some("String" | "UUID") => Self::String,
            Some("Short") => Self::Short,
            Some("Integer") => Self::Integer,
            Some("Long") => Self::Long,
            Some("Double") => Self::Double,
            Some("Boolean") => Self::Boolean,
            _ => {
                return Err(UsageError(format!(
                    "deserializer {class} is not supported: use Kafka's String, UUID, Short, Integer, Long, Double or Boolean deserializer"
                )));
            }
        })
    }

    /// Deserializes a value and formats it as Java does.
    pub fn text(self, bytes: &[u8]) -> anyhow::Result<String> {
        let text = match self {
            Self::String => Ok(String::from_utf8_lossy(bytes).into_owned()),
            Self::Short => bytes.try_into().map(|raw| i16::from_be_bytes(raw).to_string()),
            Self::Integer => bytes.try_into().map(|raw| i32::from_be_bytes(raw).to_string()),
            Self::Long => bytes.try_into().map(|raw| i64::from_be_bytes(raw).to_string()),
            Self::Double => bytes.try_into().map(|raw| java::double(f64::from_be_bytes(raw))),
            Self::Boolean => bytes.try_into().map(|[byte]: [u8; 1]| (byte != 0).to_string()),
        };

        text.ok().with_context(|| {
            format!(
                "cannot deserialize {} bytes as {self:?}: check that the deserializer matches the topic's \
                 data",
                bytes.len()
            )
        })
    }
}

#[derive(Debug, Clone, Copy)]
enum Column {
    Timestamp,
    Partition,
    Offset,
    Delivery,
    Epoch,
    Headers,
    Key,
    Value,
}

const COLUMNS: [(&str, Column); 8] = [
    ("print.timestamp", Column::Timestamp),
    ("print.partition", Column::Partition),
    ("print.offset", Column::Offset),
    ("print.delivery", Column::Delivery),
    ("print.epoch", Column::Epoch),
    ("print.headers", Column::Headers),
    ("print.key", Column::Key),
    ("print.value", Column::Value),
];

#[derive(Debug, Clone, Copy)]
enum Style {
    Columns,
    Json,
    /// Decodes coordinator records, and prints only the listed record types.
    Coordinator(RecordDecoder, &'static [i16]),
    Nothing,
}

/// Formats consumed records for output.
pub struct RecordFormatter {
    style: Style,
    columns: Vec<Column>,
    /// The column separator, line separator, header separator and null literal.
    literals: [String; 4],
    /// For keys, values and headers.
    deserializers: [Option<Deserializer>; 3],
}

impl RecordFormatter {
    /// Creates the equivalent of a Java formatter class with these properties.
    pub fn new(class: &str, properties: &Properties, is_json: bool) -> Result<Self, UsageError> {
        let style = match class.rsplit('.').next().unwrap_or_default() {
            "DefaultMessageFormatter" | "LoggingMessageFormatter" => {
                if is_json {
                    Style::Json
                } else {
                    Style::Columns
                }
            }
            "OffsetsMessageFormatter" => Style::Coordinator(CoordinatorRecord::decode_group, &[0, 1]),
            "GroupMetadataMessageFormatter" => Style::Coordinator(CoordinatorRecord::decode_group, &[2]),
            "ShareGroupMessageFormatter" => {
                Style::Coordinator(CoordinatorRecord::decode_group, &[10, 11, 12, 13, 14, 15])
            }
            "ShareGroupStateMessageFormatter" => Style::Coordinator(CoordinatorRecord::decode_share, &[0, 1]),
            "NoOpMessageFormatter" => Style::Nothing,
            _ => {
                return Err(UsageError(format!(
                    "formatter {class} is not supported: use Kafka's Default, NoOp, Offsets, \
                     GroupMetadata, ShareGroup or ShareGroupState formatter"
                )));
            }
        };

        let is_on = |key: &str| {
            properties.text(key).map_or(key == "print.value", |value| value.eq_ignore_ascii_case("true"))
        };
        let literals = [
            ("key.separator", "\t"),
            ("line.separator", "\n"),
            ("headers.separator", ","),
            ("null.literal", "null"),
        ];
        let [key, value, headers] = ["key", "value", "headers"].map(|part| {
            properties.text(&format!("{part}.deserializer")).map(Deserializer::of_class).transpose()
        });

        Ok(Self {
            style,
            columns: COLUMNS.iter().filter(|(key, _)| is_on(key)).map(|(_, column)| *column).collect(),
            literals: literals.map(|(key, default)| properties.raw(key).unwrap_or(default).to_owned()),
            deserializers: [key?, value?, headers?],
        })
    }

    /// Appends a record to `line`.
    pub fn write(&self, consumed: &ConsumerRecord, line: &mut Vec<u8>) -> anyhow::Result<()> {
        let [separator, end, ..] = &self.literals;
        match self.style {
            Style::Columns => {
                for (remaining, column) in (0..self.columns.len()).rev().zip(&self.columns) {
                    self.write_column(*column, consumed, line)?;
                    line.extend(if remaining == 0 { end } else { separator }.as_bytes());
                }
            }
            Style::Json => writeln!(line, "{}", self.json(consumed)?)?,
            Style::Coordinator(read, kinds) => {
                let read =
                    consumed.record.key.as_ref().map(|_| read(&consumed.record)).transpose()?.flatten();
                if let Some(CoordinatorRecord { kind, key, value }) =
                    read.filter(|record| kinds.contains(&record.kind))
                {
                    let part = |name, number, data| Json::object([(name, Json::of(number)), ("data", data)]);
                    let value =
                        value.map_or_else(|| Json::of(()), |(version, data)| part("version", version, data));
                    write!(line, "{}", Json::object([("key", part("type", kind, key)), ("value", value)]))?;
                }
            }
            Style::Nothing => {}
        }
        Ok(())
    }

    fn write_column(
        &self,
        column: Column,
        ConsumerRecord { partition, timestamp_type, record, delivery_count }: &ConsumerRecord,
        line: &mut Vec<u8>,
    ) -> anyhow::Result<()> {
        let [.., separator, _] = &self.literals;
        let [key_deserializer, value_deserializer, header_deserializer] = self.deserializers;

        match column {
            Column::Timestamp => write!(line, "{timestamp_type:?}:{}", record.timestamp)?,
            Column::Partition => write!(line, "Partition:{}", partition.partition)?,
            Column::Offset => write!(line, "Offset:{}", record.offset)?,
            Column::Delivery => write!(line, "Delivery:{}", or(*delivery_count, "NOT_PRESENT"))?,
            Column::Epoch => line.extend(b"Epoch:NOT_PRESENT"),
            Column::Headers if record.headers.is_empty() => line.extend(b"NO_HEADERS"),
            Column::Headers => {
                for (index, (name, value)) in record.headers.iter().enumerate() {
                    write!(line, "{}{name}:", if index == 0 { "" } else { separator })?;
                    line.extend(&*self.render_field(value, header_deserializer)?);
                }
            }
            Column::Key => line.extend(&*self.render_field(&record.key, key_deserializer)?),
            Column::Value => line.extend(&*self.render_field(&record.value, value_deserializer)?),
        }
        Ok(())
    }

    fn render_field<'a>(
        &'a self,
        field: &'a Option<Bytes>,
        deserializer: Option<Deserializer>,
    ) -> anyhow::Result<Cow<'a, [u8]>> {
        let [.., null] = &self.literals;
        Ok(match (field, deserializer) {
            (None, _) => null.as_bytes().into(),
            (Some(bytes), None) => bytes[..].into(),
            (Some(bytes), Some(deserializer)) => deserializer.text(bytes)?.into_bytes().into(),
        })
    }

    fn json(
        &self,
        ConsumerRecord { partition, record, delivery_count, .. }: &ConsumerRecord,
    ) -> anyhow::Result<Value> {
        let [key_deserializer, value_deserializer, header_deserializer] =
            self.deserializers.map(|configured| configured.unwrap_or(Deserializer::String));
        let text = |field: &Option<Bytes>, deserializer: Deserializer| {
            field.as_ref().map(|bytes| deserializer.text(bytes)).transpose()
        };
        let headers = record
            .headers
            .iter()
            .map(|(name, value)| Ok(json!({"key": &**name, "value": text(value, header_deserializer)?})));

        let mut json = partition.json_with(json!({
            "offset": record.offset, "timestamp": record.timestamp, "key": text(&record.key, key_deserializer)?,
            "value": text(&record.value, value_deserializer)?, "headers": headers.collect::<anyhow::Result<Value>>()?,
        }));
        if let Some((fields, count)) = json.as_object_mut().zip(*delivery_count) {
            fields.insert("deliveryCount".to_owned(), count.into());
        }
        Ok(json)
    }
}
