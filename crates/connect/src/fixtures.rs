//! Objects for tests.

use crate::json;
use serde_json::Value;

/// An object that release 0.3.0 has stored on a real cluster.
pub fn released(kind: &str, name: &str) -> Value {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released-objects/2e851577e2d9/secured.json");
    let text = std::fs::read_to_string(path).unwrap();
    let mut objects = text.lines().filter_map(|line| line.trim_end_matches(',').parse::<Value>().ok());
    objects.find(|object| object["kind"] == kind && json::name(object) == name).unwrap()
}
