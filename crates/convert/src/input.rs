//! Decodes YAML and JSON files into documents: encodings, Lists, merge keys and duplicate keys.

use std::collections::BTreeSet;
use std::fmt;

use ottla_api::json;
use serde::de::{self, DeserializeSeed, Visitor};
use serde_json::{Map, Value};

use crate::document::{Document, PendingFinding};
use crate::field::child_path;
use crate::report::Outcome;
use crate::sensitive::{contains_sensitive, is_sensitive};
use crate::{ConvertError, anchors};

/// The largest input file.
pub const MAX_INPUT_BYTES: usize = 32 << 20;
/// The YAML scanner takes quadratic time in the depth of brackets.
const MAX_OPEN_BRACKETS: usize = 1000;

/// The content of one file.
#[derive(Debug, Clone)]
pub struct Input {
    /// Name of the file in messages.
    pub name: String,
    /// YAML or JSON, in UTF-8 or UTF-16.
    pub bytes: Vec<u8>,
    /// Whether the file was found in a directory rather than named by the user.
    pub from_directory: bool,
}

pub(crate) fn parse(input: &Input) -> Result<Vec<Document>, ConvertError> {
    let unreadable = |reason: String| ConvertError::Unreadable { file: input.name.clone(), reason };
    let text = decode(&input.bytes).map_err(|reason| unreadable(reason.to_owned()))?;
    let hint =
        if text.contains("{{") { ". If it is a template, convert the output of helm template" } else { "" };
    let mut state = ParseState { remaining_bytes: 64 * text.len() + (8 << 20), findings: BTreeSet::new() };

    let mut holders = anchors::holder_keys(&text).into_iter();
    let mut documents = Vec::new();
    for yaml in serde_yaml::Deserializer::from_str(&text) {
        let value = ValueSeed { path: String::new(), state: &mut state }.deserialize(yaml);
        let value = value.map_err(|error| unreadable(format!("invalid YAML: {error}{hint}")))?;

        let mut items = Vec::new();
        flatten(input, value, std::mem::take(&mut state.findings), &mut items);
        mark_anchor_holders(&holders.next().unwrap_or_default(), &mut items);
        documents.extend(items);
    }

    Ok(documents)
}

/// Marks the keys that only define YAML anchors. Applies to chart values only: Helm ignores unknown
/// keys, but Kubernetes does not.
fn mark_anchor_holders(holders: &BTreeSet<Vec<&str>>, documents: &mut [Document]) {
    for document in documents.iter_mut().filter(|document| document.kind().is_empty()) {
        let defined = holders.iter().filter(|keys| document.defines(keys.as_slice()));
        document.anchor_holders =
            defined.map(|keys| keys.iter().copied().map(str::to_owned).collect()).collect();
    }
}

/// The text of a file in UTF-8 or UTF-16.
///
/// # Errors
/// It has another encoding, or exceeds a limit.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    if bytes.len() > MAX_INPUT_BYTES {
        return Err("larger than 32 MiB: split it into several files");
    }

    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
        text.ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [_, 0, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, _, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    let text = text.ok_or("not UTF-8 or UTF-16 text: save it as UTF-8")?;

    let depth = text.bytes().try_fold(0_usize, |depth, byte| match byte {
        b'[' | b'{' => (depth < MAX_OPEN_BRACKETS).then_some(depth + 1),
        b']' | b'}' => Some(depth.saturating_sub(1)),
        _ => Some(depth),
    });
    depth.ok_or("nested too deeply to be a manifest")?;

    // Concatenated files have a byte order mark at the start of each part.
    Ok(text.trim_start_matches('\u{feff}').replace("\n\u{feff}", "\n"))
}

/// Adds the document, or each item if it is a List or an array.
fn flatten(
    input: &Input,
    mut value: Value,
    findings: BTreeSet<PendingFinding>,
    documents: &mut Vec<Document>,
) {
    let mut list_path = "";
    if json::text(&value, "/kind").ends_with("List")
        && let Some(items) = value.get_mut("items")
    {
        (value, list_path) = (items.take(), "items");
    }

    match value {
        Value::Null => {}
        Value::Array(items) => {
            for (index, item) in items.into_iter().enumerate() {
                let prefix = format!("{list_path}[{index}].");
                let item_notes = findings.iter().filter_map(|(outcome, path, message)| {
                    let path = if path == list_path { path } else { path.strip_prefix(&prefix)? };
                    Some((*outcome, path.to_owned(), message.clone()))
                });
                flatten(input, item, item_notes.collect(), documents);
            }
        }
        value => documents.push(Document::new(input, value, findings)),
    }
}

struct ParseState {
    /// Bytes that the file may still expand to. Aliases can multiply its size.
    remaining_bytes: usize,
    findings: BTreeSet<PendingFinding>,
}

impl ParseState {
    fn consume_bytes<E: de::Error>(&mut self, bytes: usize) -> Result<(), E> {
        self.remaining_bytes = self
            .remaining_bytes
            .checked_sub(bytes)
            .ok_or_else(|| E::custom("it expands to too much data"))?;
        Ok(())
    }

    fn report_duplicate(&mut self, path: String, earlier: &Value) {
        let outcome = if is_sensitive(&path) || contains_sensitive(earlier) {
            Outcome::Unsupported
        } else {
            Outcome::Dropped
        };
        let message = "duplicate key: only its last value counts. Merge or remove the earlier one";
        self.findings.insert((outcome, path, message.to_owned()));
    }
}

/// Unlike `serde_yaml::Value`, accepts duplicate keys as Helm does.
struct ValueSeed<'a> {
    path: String,
    state: &'a mut ParseState,
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.state.consume_bytes(size_of::<Value>() + self.path.len())?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an untagged string, 64-bit number, boolean, list or mapping")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    /// Helm prints large integers like `6.048e+08`.
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(match value.to_string().parse::<i64>() {
            Ok(integer) => integer.into(),
            Err(_) if value.is_finite() => value.into(),
            Err(_) => value.to_string().into(),
        })
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        self.state.consume_bytes(value.len())?;
        Ok(value.into())
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        loop {
            let seed = ValueSeed { path: format!("{}[{}]", self.path, list.len()), state: self.state };
            let Some(item) = access.next_element_seed(seed)? else { return Ok(list.into()) };
            list.push(item);
        }
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        let mut merged = Vec::new();
        while let Some(key) = access.next_key::<String>()? {
            let path = child_path(&self.path, &key);
            match access.next_value_seed(ValueSeed { path: path.clone(), state: self.state })? {
                Value::Array(sources) if key == "<<" => merged.extend(sources),
                source if key == "<<" => merged.push(source),
                _ if path == "kind" && map.contains_key(&key) => {
                    return Err(de::Error::custom("a document has two kinds: separate resources with ---"));
                }
                value => {
                    if let Some(earlier) = map.get(&key).filter(|earlier| **earlier != value) {
                        self.state.report_duplicate(path, earlier);
                    }
                    map.insert(key, value);
                }
            }
        }

        for source in merged {
            let Value::Object(source) = source else { return Err(de::Error::custom("<< needs a mapping")) };
            for (key, value) in source {
                map.entry(key).or_insert(value);
            }
        }
        Ok(map.into())
    }
}
