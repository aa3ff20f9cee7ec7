//! Reads a file from `kubectl ottla backup export`, even if it was edited, converted to YAML, or saved on
//! Windows.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ottla_api::json::{has_field, kind, name, remove, set_secret_text};
use ottla_convert::Input;
use ottla_definition::portable::to_portable;
use serde_json::Value;

use super::RestoreError;
use crate::object::{
    CLUSTER, CONFIG_MAP, CONNECT, CONNECTOR, SECRET, STORE, TENANT, TOPIC, USER, kind_and_name,
};

const KINDS: [&str; 9] = [CLUSTER, CONFIG_MAP, CONNECT, CONNECTOR, SECRET, STORE, TENANT, TOPIC, USER];
const DECRYPT_HINT: &str = "If the file is encrypted or compressed, decrypt or unpack it first";

/// The checked objects of an export, without server-side fields.
pub struct ExportFile {
    pub cluster: Value,
    pub secrets: Vec<Value>,
    pub resources: Vec<Value>,
}

/// The objects in a file.
pub fn decode(file_name: &str, bytes: Vec<u8>) -> Result<Vec<Value>, RestoreError> {
    // The general decoder has a size limit, which an export with thousands of users exceeds.
    if let Some(items) = json_objects(&bytes) {
        return Ok(items);
    }

    let input = Input { name: file_name.to_owned(), bytes, from_directory: false };
    ottla_convert::read_objects(&input)
        .map_err(|error| RestoreError::InvalidFile(format!("{error}. {DECRYPT_HINT}")))
}

/// Reads a List, or a stream of objects as from `jq '.items[]'`, which is not valid YAML.
fn json_objects(bytes: &[u8]) -> Option<Vec<Value>> {
    let bytes = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);

    let mut objects = Vec::new();
    for value in serde_json::Deserializer::from_slice(bytes).into_iter::<Value>() {
        let mut object = value.ok().filter(Value::is_object)?;
        match remove(&mut object, "", "items") {
            Some(Value::Array(items)) => objects.extend(items),
            _ => objects.push(object),
        }
    }
    Some(objects)
}

impl ExportFile {
    pub fn new(items: &[Value]) -> Result<Self, RestoreError> {
        check_names(items).map_err(RestoreError::InvalidFile)?;
        let cluster = only_cluster(items).map_err(RestoreError::InvalidFile)?;

        let others = items.iter().filter(|item| kind(item) != CLUSTER).map(to_portable);
        let (mut secrets, resources): (Vec<Value>, Vec<Value>) =
            others.partition(|item| kind(item) == SECRET);
        secrets.iter_mut().try_for_each(normalize_data).map_err(RestoreError::InvalidFile)?;

        Ok(Self { cluster: to_portable(cluster), secrets, resources })
    }
}

fn check_names(items: &[Value]) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for (index, item) in items.iter().enumerate() {
        if !KINDS.contains(&kind(item)) || name(item).is_empty() {
            return Err(format!(
                "object {} needs a name and one of the kinds {}. Create others with kubectl. {DECRYPT_HINT}",
                index + 1,
                KINDS.join(", ")
            ));
        }
        if !seen.insert(kind_and_name(item)) {
            return Err(format!("it has {} twice; pass a single export", kind_and_name(item)));
        }
    }
    Ok(())
}

fn only_cluster(items: &[Value]) -> Result<&Value, String> {
    let clusters: Vec<&Value> = items.iter().filter(|item| kind(item) == CLUSTER).collect();
    let problem = match clusters[..] {
        [only] if has_field(only, "/spec/restore/store") => return Ok(only),
        [only] => format!("{} has no spec.restore.store, so it would start empty", kind_and_name(only)),
        _ => format!("it has {} KafkaClusters instead of one", clusters.len()),
    };
    Err(format!("{problem}; pass a file from `kubectl ottla backup export`"))
}

/// Normalizes a Secret's data to the form that the API server returns, so that it can be compared.
pub fn normalize_data(secret: &mut Value) -> Result<(), String> {
    let title = kind_and_name(secret);
    if let Some(Value::Object(plain)) = remove(secret, "", "stringData") {
        for (key, value) in plain {
            let text = value.as_str().ok_or_else(|| format!("{title}: put stringData.{key} in quotes"))?;
            set_secret_text(secret, &key, text);
        }
    }

    for (key, value) in secret.get_mut("data").and_then(Value::as_object_mut).into_iter().flatten() {
        let unwrapped = value.as_str().map(|text| text.split_whitespace().collect::<String>());
        let Some(encoded) = unwrapped.filter(|text| STANDARD.decode(text).is_ok()) else {
            return Err(format!("{title}: data.{key} is not base64. {DECRYPT_HINT}"));
        };
        *value = Value::String(encoded);
    }
    Ok(())
}
