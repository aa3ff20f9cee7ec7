//! Decodes a message with its schema into the same JSON that Kafka prints.

use std::fmt;
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_wire::{DecodeFault, Decoder};
use serde::Deserialize;
use serde_json::Value;

use crate::java;
use crate::output::joined;

static SCHEMAS: LazyLock<Vec<Schema>> = LazyLock::new(|| {
    serde_json::from_str(include_str!(concat!(env!("OUT_DIR"), "/schemas.json"))).unwrap_or_default()
});

/// JSON whose fields keep their order.
#[derive(Debug, Clone)]
pub enum Json {
    /// A number, string, boolean or null, already serialized.
    Plain(String),
    /// Written in Base64.
    Bytes(Bytes),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Creates a number, string, boolean or null.
    pub fn of(value: impl Into<Value>) -> Self {
        Self::Plain(value.into().to_string())
    }

    /// An object.
    pub fn object<const N: usize>(fields: [(&str, Self); N]) -> Self {
        Self::Object(fields.map(|(name, value)| (name.to_owned(), value)).into())
    }

    /// A field of an object.
    pub fn field(&mut self, name: &str) -> Option<&mut Self> {
        let Self::Object(fields) = self else { return None };
        fields.iter_mut().find(|(known, _)| known == name).map(|(_, value)| value)
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(text) => f.write_str(text),
            Self::Bytes(bytes) => write!(f, "\"{}\"", BASE64.encode(bytes)),
            Self::List(items) => write!(f, "[{}]", joined(items, ",")),
            Self::Object(fields) => write!(
                f,
                "{{{}}}",
                joined(fields.iter().map(|(name, value)| format!("\"{name}\":{value}")), ",")
            ),
        }
    }
}

/// A message, or a struct that several of its fields share.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Schema {
    pub name: String,
    r#type: String,
    api_key: Option<i16>,
    valid_versions: String,
    flexible_versions: String,
    fields: Vec<Field>,
    common_structs: Vec<Schema>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Field {
    name: String,
    r#type: String,
    versions: String,
    nullable_versions: String,
    tagged_versions: String,
    tag: Option<u32>,
    fields: Vec<Field>,
}

/// Whether `1`, `1-3` or `1+` covers a version.
fn covers(versions: &str, version: i16) -> bool {
    let (first, last) = versions.split_once(['-', '+']).unwrap_or((versions, versions));
    first.parse().is_ok_and(|first: i16| first <= version)
        && last.parse().ok().is_none_or(|last: i16| version <= last)
}

impl Schema {
    /// Looks up a schema by name.
    pub fn by_name(name: &str) -> Option<&'static Self> {
        SCHEMAS.iter().find(|schema| schema.name == name)
    }

    /// Returns the first schema with this type and API key. Group records precede those of other
    /// coordinators.
    pub fn by_api_key(kind: &str, number: i16) -> Option<&'static Self> {
        SCHEMAS.iter().find(|schema| schema.r#type == kind && schema.api_key == Some(number))
    }

    /// Reads a message.
    pub fn read(&self, bytes: Bytes, version: i16) -> anyhow::Result<Json> {
        anyhow::ensure!(
            covers(&self.valid_versions, version),
            "cannot decode {}: this tool does not know version {version} of it",
            self.name
        );

        let reader = Reader { schema: self, version, is_flexible: covers(&self.flexible_versions, version) };
        Ok(reader.object(&self.fields, &mut Decoder::new(bytes))?)
    }
}

struct Reader<'a> {
    schema: &'a Schema,
    version: i16,
    is_flexible: bool,
}

impl Reader<'_> {
    /// Omits absent tagged fields.
    fn object(&self, fields: &[Field], d: &mut Decoder) -> Result<Json, DecodeFault> {
        let mut values = Vec::new();
        for field in fields {
            // A tagged field may specify only `taggedVersions`, without `versions`.
            if covers(&field.tagged_versions, self.version) {
                values.push((field, None));
            } else if covers(&field.versions, self.version) {
                values.push((field, Some(self.field(field, false, d)?)));
            }
        }

        if self.is_flexible {
            d.tags(|tag, d| {
                let Some((field, value)) = values.iter_mut().find(|(field, _)| field.tag == Some(tag)) else {
                    return Ok(false);
                };
                *value = Some(self.field(field, true, d)?);
                Ok(true)
            })?;
        }

        Ok(Json::Object(
            values
                .into_iter()
                .filter_map(|(field, value)| Some((java::field_name(&field.name), value?)))
                .collect(),
        ))
    }

    fn field(&self, field: &Field, is_tagged: bool, d: &mut Decoder) -> Result<Json, DecodeFault> {
        let is_struct = field.r#type.starts_with(char::is_uppercase);
        let value = match field.r#type.strip_prefix("[]") {
            Some(kind) => d.nullable_array(self.is_flexible, |d| self.value(kind, field, d))?.map(Json::List),
            None if is_struct && covers(&field.nullable_versions, self.version) => {
                d.nullable_struct(is_tagged, |d| self.value(&field.r#type, field, d))?
            }
            None => Some(self.value(&field.r#type, field, d)?),
        };
        Ok(value.unwrap_or_else(|| Json::of(())))
    }

    fn value(&self, kind: &str, field: &Field, d: &mut Decoder) -> Result<Json, DecodeFault> {
        Ok(match kind {
            "bool" => Json::of(d.bool()?),
            "int8" => Json::of(d.i8()?),
            "int16" => Json::of(d.i16()?),
            "uint16" => Json::of(d.u16()?),
            "int32" => Json::of(d.i32()?),
            "int64" => Json::of(d.i64()?),
            "float64" => Json::Plain(java::double(d.f64()?)),
            "uuid" => Json::of(d.uuid()?.to_string()),
            "string" => Json::of(d.nullable_string(self.is_flexible)?.as_deref()),
            "bytes" => d.nullable_bytes(self.is_flexible)?.map_or_else(|| Json::of(()), Json::Bytes),
            _ => {
                let common = self.schema.common_structs.iter().find(|schema| schema.name == kind);
                self.object(common.map_or(&field.fields, |schema| &schema.fields), d)?
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_schema_reads_the_defaults_that_the_codec_writes() {
        assert!(SCHEMAS.len() > 70);
        for schema in &*SCHEMAS {
            let Some(codec) = ottla_wire::registry::Schema::by_name(&schema.name) else { continue };
            for version in codec.versions.clone() {
                let json = schema.read(codec.default_bytes(version).unwrap(), version).unwrap();
                assert!(
                    serde_json::from_str::<Value>(&json.to_string()).unwrap().is_object(),
                    "{}",
                    schema.name
                );
            }
        }
    }

    proptest! {
        #[test]
        fn any_bytes_give_an_object_or_an_error(bytes in prop::collection::vec(0..6_u8, 0..80), version in 0..4_i16) {
            for schema in &*SCHEMAS {
                if let Ok(json) = schema.read(bytes.clone().into(), version) {
                    prop_assert!(matches!(json, Json::Object(_)));
                }
            }
        }
    }
}
