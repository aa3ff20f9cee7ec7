//! Checks every row of `tests/wrong-specs.json` against the CRDs' schemas, their CEL rules and the operator's
//! own validation, without an API server.

use super::cel::schema;
use crate::{
    cluster::{check::configuration, observe::Observed, spec::exposure},
    fixtures::validated,
};
use kube_cel::Validator;
use ottla_api::{KafkaCluster, KafkaTopic, KafkaUser};
use serde::Deserialize;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct Table {
    base: Value,
    topic: Value,
    user: Value,
    rows: Vec<Row>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Row {
    name: String,
    #[serde(default)]
    kind: Option<String>,
    /// Whether the row is an update rather than a create.
    #[serde(default, rename = "change")]
    is_update: bool,
    /// The values to set, by JSON pointer.
    set: BTreeMap<String, Value>,
    /// Set if a component other than the operator's validation detects the error.
    #[serde(default, rename = "by")]
    detected_by: Option<String>,
    /// Text expected in the API server's rejection.
    #[serde(default, rename = "refused")]
    admission_error: Option<String>,
    /// Texts expected in the operator's validation error.
    #[serde(default, rename = "told")]
    validation_errors: Vec<String>,
    /// Text expected in one of the operator's warnings.
    #[serde(default, rename = "warned")]
    warning: Option<String>,
}

fn table() -> Table {
    serde_json::from_str(include_str!("../../../../tests/wrong-specs.json")).unwrap()
}

impl Row {
    /// The valid resource that this row modifies, and its schema.
    fn base_and_schema(&self, table: &Table) -> (Value, Value) {
        match self.kind.as_deref() {
            Some("topic") => (table.topic.clone(), schema::<KafkaTopic>()),
            Some("user") => (table.user.clone(), schema::<KafkaUser>()),
            _ => (table.base.clone(), schema::<KafkaCluster>()),
        }
    }

    /// The modified object and, if the row is an update, the original.
    fn objects(&self, mut before: Value) -> (Value, Option<Value>) {
        before["metadata"]["namespace"] = "shop".into();
        before["metadata"]["uid"] = "uid".into();
        let mut object = before.clone();
        self.set.iter().for_each(|(pointer, value)| set(&mut object, pointer, value));
        (object, self.is_update.then_some(before))
    }
}

fn set(object: &mut Value, pointer: &str, value: &Value) {
    let (parent, last) = pointer.rsplit_once('/').unwrap();
    match object.pointer_mut(parent).unwrap_or_else(|| panic!("no {parent}")) {
        Value::Array(list) if last == "-" => list.push(value.clone()),
        Value::Array(list) if value.is_null() => drop(list.remove(last.parse().unwrap())),
        Value::Array(list) => list[last.parse::<usize>().unwrap()] = value.clone(),
        Value::Object(map) if value.is_null() => drop(map.remove(last)),
        Value::Object(map) => drop(map.insert(last.to_owned(), value.clone())),
        other => panic!("{pointer}: {other}"),
    }
}

/// The errors that an API server would return. CEL rules run only if schema validation passes.
fn admission_errors(schema: &Value, object: &mut Value, before: Option<&mut Value>) -> Vec<String> {
    apply_defaults(schema, object);
    let mut errors = Vec::new();
    check_schema(schema, object, "", &mut errors);
    if !errors.is_empty() {
        return errors;
    }

    let before = before.map(|before| {
        apply_defaults(schema, before);
        &*before
    });
    let result = Validator::new().validate(schema, object, before);
    result.err().into_iter().flatten().map(|e| e.message).collect()
}

/// Fills in the schema's defaults, as the API server does.
fn apply_defaults(schema: &Value, value: &mut Value) {
    match value {
        Value::Object(map) => {
            for (key, inner) in schema["properties"].as_object().into_iter().flatten() {
                if let (None, Some(default)) = (map.get(key), inner.get("default")) {
                    map.insert(key.clone(), default.clone());
                }
                if let Some(value) = map.get_mut(key) {
                    apply_defaults(inner, value);
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(|item| apply_defaults(&schema["items"], item)),
        _ => {}
    }
}

/// Validates the subset of structural schemas that our CRDs use.
fn check_schema(schema: &Value, value: &Value, path: &str, errors: &mut Vec<String>) {
    let mut report = |reason: &str| errors.push(format!("{path}: {reason}"));
    if value.is_null() && schema["nullable"] == true {
        return;
    }

    let is_text_or_number = schema["x-kubernetes-int-or-string"] == true;
    let has_valid_type = match schema["type"].as_str() {
        _ if is_text_or_number => value.is_i64() || value.is_string(),
        Some("object") => value.is_object(),
        Some("array") => value.is_array(),
        Some("string") => value.is_string(),
        Some("integer") => value.is_i64(),
        Some("boolean") => value.is_boolean(),
        _ => true,
    };
    if !has_valid_type {
        return report("is of another type");
    }

    if schema["enum"].as_array().is_some_and(|values| !values.contains(value)) {
        report("is not supported");
    }
    if let Some(number) = value.as_f64() {
        let min = schema["minimum"].as_f64();
        let max = schema["maximum"].as_f64();
        if min.is_some_and(|l| number < l) || max.is_some_and(|m| number > m) {
            report("is out of range");
        }
    }
    if let Some(text) = value.as_str() {
        let pattern = schema["pattern"].as_str().map(|p| regex::Regex::new(p).unwrap());
        if pattern.is_some_and(|p| !p.is_match(text))
            || !is_within_bounds(schema, "Length", text.chars().count())
        {
            report("does not have the form");
        }
    }

    match value {
        Value::Object(map) => check_object(schema, map, path, errors),
        Value::Array(list) => check_array(schema, list, path, errors),
        _ => {}
    }
}

fn is_within_bounds(schema: &Value, suffix: &str, count: usize) -> bool {
    let bound = |prefix: &str| schema[format!("{prefix}{suffix}")].as_u64();
    let count = count as u64;
    bound("min").is_none_or(|min| count >= min) && bound("max").is_none_or(|max| count <= max)
}

fn check_object(schema: &Value, map: &Map<String, Value>, path: &str, errors: &mut Vec<String>) {
    let at = |key: &str| format!("{path}.{key}").trim_start_matches('.').to_owned();
    for key in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        if !map.contains_key(key) {
            errors.push(format!("{}: is required", at(key)));
        }
    }
    if !is_within_bounds(schema, "Properties", map.len()) {
        errors.push(format!("{path}: too many"));
    }

    for (key, value) in map {
        let inner = schema["properties"].get(key).or_else(|| schema.get("additionalProperties"));
        match inner {
            Some(inner) => check_schema(inner, value, &at(key), errors),
            None if schema["x-kubernetes-preserve-unknown-fields"] == true => {}
            None if path.is_empty() || path == "metadata" => {}
            None => errors.push(format!("{}: unknown field", at(key))),
        }
    }
}

fn check_array(schema: &Value, list: &[Value], path: &str, errors: &mut Vec<String>) {
    if !is_within_bounds(schema, "Items", list.len()) {
        errors.push(format!("{path}: too few or too many"));
    }

    let keys = schema["x-kubernetes-list-map-keys"].as_array();
    let is_set = schema["x-kubernetes-list-type"] == "set";
    let key = |item: &Value| match keys {
        Some(keys) => keys.iter().filter_map(|k| item.get(k.as_str()?).cloned()).collect(),
        None => vec![item.clone()],
    };
    for (index, item) in list.iter().enumerate() {
        let at = format!("{path}[{index}]");
        check_schema(&schema["items"], item, &at, errors);
        let is_duplicate = list.iter().take(index).any(|earlier| key(earlier) == key(item));
        if (keys.is_some() || is_set) && is_duplicate {
            errors.push(format!("{at}: is there twice"));
        }
    }
}

/// Runs the operator's validation on an admitted cluster. Returns the warnings or the error.
fn validate_cluster(object: Value) -> Result<Vec<String>, String> {
    let cluster: KafkaCluster = serde_json::from_value(object).map_err(|e| e.to_string())?;
    let validated = validated(&cluster, &Observed::default()).map_err(|e| e.to_string())?;
    exposure::require_stated_security(&cluster, &validated, &Observed::default())
        .map_err(|e| e.to_string())?;
    configuration::validate(&validated).map_err(|e| e.to_string())?;
    Ok(validated.warnings)
}

#[test]
fn every_invalid_spec_is_rejected_or_reported() {
    let table = table();
    let mut failures = Vec::new();
    for row in &table.rows {
        let (before, schema) = row.base_and_schema(&table);
        let (mut object, mut before) = row.objects(before);
        let errors = admission_errors(&schema, &mut object, before.as_mut());
        let failure = match &row.admission_error {
            Some(expected) if errors.iter().any(|s| s.contains(expected)) => None,
            Some(expected) => Some(format!("{expected:?} not in {errors:?}")),
            None if !errors.is_empty() => Some(format!("not admitted: {errors:?}")),
            None => operator_mismatch(row, object),
        };
        failures.extend(failure.map(|failure| format!("{}: {failure}", row.name)));
    }

    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// Describes how the operator's result for an admitted row differs from the expected one.
fn operator_mismatch(row: &Row, object: Value) -> Option<String> {
    match row.kind.as_deref() {
        Some("topic") => return serde_json::from_value::<KafkaTopic>(object).err().map(|e| e.to_string()),
        Some("user") => return serde_json::from_value::<KafkaUser>(object).err().map(|e| e.to_string()),
        _ => {}
    }

    match validate_cluster(object) {
        Ok(_) if row.detected_by.is_some() => None,
        Ok(warnings) => {
            let is_reported =
                row.warning.as_ref().is_some_and(|expected| warnings.iter().any(|w| w.contains(expected)));
            (!is_reported).then(|| format!("accepted, with {warnings:?}"))
        }
        Err(error) => {
            let is_reported = !row.validation_errors.is_empty()
                && row.validation_errors.iter().all(|expected| error.contains(expected));
            (!is_reported).then(|| format!("{:?} not in {error:?}", row.validation_errors))
        }
    }
}

#[test]
fn the_test_table_is_well_formed() {
    let table = table();
    for (name, mut object, schema) in [
        ("base", table.base.clone(), schema::<KafkaCluster>()),
        ("topic", table.topic.clone(), schema::<KafkaTopic>()),
        ("user", table.user.clone(), schema::<KafkaUser>()),
    ] {
        let mut same = object.clone();
        assert_eq!(admission_errors(&schema, &mut object, Some(&mut same)), Vec::<String>::new(), "{name}");
    }

    for row in &table.rows {
        let outcomes =
            [row.admission_error.is_some(), !row.validation_errors.is_empty(), row.warning.is_some()];
        assert_eq!(outcomes.iter().filter(|e| **e).count(), 1, "{}: exactly one expected outcome", row.name);
    }

    let mut names: Vec<_> = table.rows.iter().map(|r| (&r.kind, &r.name)).collect();
    names.sort();
    names.dedup();
    assert_eq!(names.len(), table.rows.len(), "names are unique");
}
