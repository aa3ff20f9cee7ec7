//! Topic name validation, and detection of names that would collide in metric names.

use ottla_config::topic_name;
pub use ottla_config::topic_name::MAX_LENGTH;
use ottla_wire::ErrorCode;

use crate::ApiError;

/// Validates a topic name.
pub fn check(name: &str) -> Result<(), ApiError> {
    topic_name::check(name).map_err(|reason| {
        ApiError::new(ErrorCode::InvalidTopicException, format!("Topic name is invalid: {reason}"))
    })
}

/// The name as it appears in metrics. Names with the same key collide.
pub(crate) fn collision_key(name: &str) -> String {
    name.replace('.', "_")
}

/// Whether the name can collide with another.
pub(crate) fn can_collide(name: &str) -> bool {
    name.contains(['.', '_'])
}
