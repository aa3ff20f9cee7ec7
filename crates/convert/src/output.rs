//! Builds resources and writes them as YAML.
//!
//! `serde_yaml` writes YAML 1.2 and leaves strings such as `yes` unquoted, which kubectl reads as booleans.

use serde_json::{Map, Value, json};

use crate::value::{boolean, is_blank};

const FIRST_KEYS: [&str; 7] = ["apiVersion", "kind", "name", "node", "id", "cluster", "type"];

/// An Ottla resource. An empty namespace is omitted.
pub fn resource(kind: &str, name: &str, namespace: &str, spec: Value) -> Value {
    let mut resource = json!({"apiVersion": "ottla.dev/v1alpha1", "kind": kind, "metadata": {"name": name}});
    put(&mut resource, "metadata.namespace", namespace);
    put(&mut resource, "spec", spec);
    resource
}

/// Merges a value into `target` at a dotted path, unless the value is empty.
pub fn put(target: &mut Value, path: &str, value: impl Into<Value>) {
    let value = value.into();
    if !is_blank(&value) {
        merge(
            target,
            path.rsplit('.').fold(value, |inner, key| Map::from_iter([(key.to_owned(), inner)]).into()),
        );
    }
}

/// Merges mappings recursively. Any other value replaces the target, even null, unlike in a merge patch.
pub fn merge(target: &mut Value, value: Value) {
    match (target, value) {
        (Value::Object(target), Value::Object(map)) => {
            for (key, inner) in map {
                merge(target.entry(key).or_insert(Value::Null), inner);
            }
        }
        (target, value) => *target = value,
    }
}

pub fn yaml(value: &Value) -> String {
    lines(value).join("\n") + "\n"
}

fn lines(value: &Value) -> Vec<String> {
    match value {
        Value::Object(map) if !map.is_empty() => {
            let mut entries: Vec<_> = map.iter().collect();
            entries.sort_by_key(|(key, _)| {
                (FIRST_KEYS.iter().position(|first_key| first_key == key).unwrap_or(usize::MAX), *key)
            });
            entries.into_iter().flat_map(|(key, inner)| entry(&string(key), inner)).collect()
        }
        Value::Array(list) if !list.is_empty() => {
            let numbered = list.iter().flat_map(|item| lines(item).into_iter().enumerate());
            numbered.map(|(index, line)| format!("{} {line}", if index == 0 { '-' } else { ' ' })).collect()
        }
        Value::String(text) => vec![string(text)],
        other => vec![other.to_string()],
    }
}

fn entry(key: &str, value: &Value) -> Vec<String> {
    if is_blank(value) || !(value.is_object() || value.is_array()) {
        return vec![format!("{key}: {}", lines(value).concat())];
    }
    std::iter::once(format!("{key}:")).chain(lines(value).iter().map(|line| format!("  {line}"))).collect()
}

fn string(text: &str) -> String {
    let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic()) || text.ends_with(['i', 'm']);
    let is_simple = text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=".contains(c));
    if is_word && is_simple && boolean(text).is_none() && !text.eq_ignore_ascii_case("null") {
        return text.to_owned();
    }

    let escaped = text.chars().map(|c| match c {
        '"' | '\\' | '\n' | '\t' => c.escape_default().to_string(),
        _ if c == ' ' || c.is_ascii_graphic() || c.is_alphanumeric() => c.to_string(),
        _ => format!("\\U{:08x}", u32::from(c)),
    });
    format!("\"{}\"", escaped.collect::<String>())
}
