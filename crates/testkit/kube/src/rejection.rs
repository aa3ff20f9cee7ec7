//! The response to a request that fails.

use crate::object::Key;
use serde_json::{Value, json};

/// A rejected request: HTTP status, reason and message.
#[derive(Debug)]
pub struct Rejection(pub u16, pub &'static str, pub String);

impl Rejection {
    /// The object does not exist.
    pub fn not_found(key: &Key) -> Self {
        Self(404, "NotFound", format!("{key} not found"))
    }

    /// A write that was not carried out, and can be retried.
    pub fn webhook_failure() -> Self {
        Self(500, "InternalError", "a webhook does not respond".to_owned())
    }

    /// Takes the place of a write's response.
    pub fn lost_response() -> Self {
        Self(504, "Timeout", "the request may have been carried out".to_owned())
    }

    pub(crate) fn status(&self) -> Value {
        let Self(code, reason, message) = self;
        json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason,
            "message": message})
    }
}
