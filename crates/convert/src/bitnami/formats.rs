//! Reads broker properties in each format that the chart and its image accept.

use ottla_api::json;

use crate::config::{self, Property};
use crate::field::Field;
use crate::property::{ALLOW_EVERYONE, SUPER_USERS};
use crate::value::scalar;
use crate::{Input, input, pods};

const TEMPLATE: &str = "contains a template: replace it with its result";

/// A mapping, or text in the format of `server.properties`.
pub fn text_or_mapping<'a>(field: &Field<'a>) -> Vec<Property<'a>> {
    let Some(text) = field.value.as_str() else { return config::properties(field) };
    field.consume();
    let parsed = ottla_properties::parse(text.as_bytes()).unwrap_or_else(|error| {
        field.report_invalid(&error.to_string());
        Vec::new()
    });

    let property = |parsed: ottla_properties::Property| {
        // Kafka does not strip quotes. With these two properties it still starts, and the quoted value grants
        // no access.
        let keeps_quotes = [ALLOW_EVERYONE, SUPER_USERS].contains(&parsed.key.as_str());
        let value = if keeps_quotes { parsed.value.trim() } else { parsed.value.trim().trim_matches('"') };
        embedded(field, &parsed.key, value)
    };
    parsed.into_iter().map(property).collect()
}

/// A mapping, or text that chart 32 parses as YAML. The chart ignores any other text without an error.
pub fn yaml_or_mapping<'a>(field: &Field<'a>) -> Vec<Property<'a>> {
    let Some(text) = field.value.as_str() else { return config::properties(field) };
    field.consume();

    let input =
        Input { name: String::new(), bytes: mask_templates(text).into_bytes(), from_directory: false };
    let documents = input::parse(&input).unwrap_or_default();
    // The parser turns the items of a list into documents, but the chart rejects a list.
    let is_list = text.trim_start().starts_with('[') || text.lines().any(|line| line.starts_with("- "));
    let Some(entries) =
        documents.first().and_then(|document| document.value.as_object()).filter(|_| !is_list)
    else {
        if text.contains("{{") {
            field.report_invalid(TEMPLATE);
            return Vec::new();
        }
        for property in text_or_mapping(field) {
            property.discard::<()>(
                "chart 32 ignores text that is not a YAML mapping. To apply it, use key: value lines",
            );
        }
        return Vec::new();
    };

    let mut properties = Vec::new();
    for (key, value) in entries {
        match scalar(value) {
            Some(value) => properties.push(embedded(field, key, &value)),
            None => embedded(field, key, "").source.report_invalid("must be a single value"),
        }
    }
    properties
}

/// Replaces each Helm template with a placeholder that is a valid YAML scalar, so that the other properties
/// still parse.
fn mask_templates(text: &str) -> String {
    let mut parts = text.split("{{");
    let first = parts.next();
    let rest = parts.map(|part| part.split_once("}}").map_or(part, |(_, after)| after));
    first.into_iter().chain(rest).collect::<Vec<_>>().join("${{}}")
}

/// A property in the text of `field`.
fn embedded<'a>(field: &Field<'a>, key: &str, value: &str) -> Property<'a> {
    if key.contains("{{") {
        field.report_invalid(TEMPLATE);
    }
    let source = Field { path: format!("{}[{key}]", field.path), ..field.clone() };
    Property { key: key.to_owned(), value: value.to_owned(), source }
}

/// The image turns `KAFKA_CFG_NUM_PARTITIONS` into `num.partitions`. Any other variable is reported.
pub fn variable(source: Field<'_>) -> Option<Property<'_>> {
    let name = json::text(source.value, "/name");
    let Some(key) = name.strip_prefix("KAFKA_CFG_") else {
        pods::report_env_var(&source, name);
        return None;
    };

    source.at("name").consume();
    let value =
        source.at("value").parsed("must be a string", |text| Some(text.to_owned())).unwrap_or_default();
    Some(Property { key: key.to_ascii_lowercase().replace('_', "."), value, source })
}
