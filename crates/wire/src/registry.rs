//! All messages in one list, for tests, fuzzing and tools that treat every message alike.

pub use crate::generated::registry::SCHEMAS;
pub use crate::schema::{Kind, Recoded, Schema};

impl Schema {
    /// The schema of that name.
    pub fn by_name(name: &str) -> Option<&'static Self> {
        SCHEMAS.iter().find(|schema| schema.name == name)
    }
}
