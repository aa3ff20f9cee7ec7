//! Reads Ottla's own resources as their types. [`Platform`] carries all objects as JSON.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::{Result, fail_precondition};
use crate::json;
use crate::platform::Platform;

pub(crate) fn get<T: DeserializeOwned>(platform: &dyn Platform, kind: &str, name: &str) -> Result<Option<T>> {
    platform.get(kind, name)?.map(|object| parse(kind, &object)).transpose()
}

pub(crate) fn list<T: DeserializeOwned>(platform: &dyn Platform, kind: &str) -> Result<Vec<T>> {
    platform.list(kind, "")?.iter().map(|object| parse(kind, object)).collect()
}

fn parse<T: DeserializeOwned>(kind: &str, object: &Value) -> Result<T> {
    T::deserialize(object).or_else(|error| {
        fail_precondition(format!(
            "cannot read {kind}/{}: {error}. Use the plugin of the operator's version",
            json::name(object)
        ))
    })
}
