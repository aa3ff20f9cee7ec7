//! A list of all messages, for tests, fuzzing and tools that handle messages generically.

pub use crate::generated::registry::SCHEMAS;
pub use crate::schema::{Kind, Recoded, Schema};

impl Schema {
    /// Looks up a schema by name.
    pub fn by_name(name: &str) -> Option<&'static Self> {
        SCHEMAS.iter().find(|schema| schema.name == name)
    }
}
