//! Topic name validation, and detection of names that would collide in metric names.

use ottla_wire::ErrorCode;

use crate::ApiError;

/// The most characters that a topic name can have.
pub const MAX_LENGTH: usize = 249;

/// Validates a topic name.
pub fn check(name: &str) -> Result<(), ApiError> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    let reason = if name.is_empty() {
        "the empty string is not allowed".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is not allowed")
    } else if name.len() > MAX_LENGTH {
        format!("the length of '{name}' is longer than the max allowed length {MAX_LENGTH}")
    } else if !name.chars().all(allowed) {
        format!("'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'")
    } else {
        return Ok(());
    };
    Err(ApiError::new(ErrorCode::InvalidTopicException, format!("Topic name is invalid: {reason}")))
}

/// The name as it appears in metrics. Names with the same key collide.
pub(crate) fn collision_key(name: &str) -> String {
    name.replace('.', "_")
}

/// Whether the name can collide with another.
pub(crate) fn can_collide(name: &str) -> bool {
    name.contains(['.', '_'])
}
