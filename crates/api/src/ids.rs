//! The IDs of nodes and clusters.

pub use ottla_wire::Uuid;
use std::{fmt, str::FromStr};

/// The pattern of a Kafka cluster ID.
pub const CLUSTER_ID: &str = "^[A-Za-z0-9_-]+$";

/// Kafka's `node.id`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub i32);

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Kafka's `cluster.id`, which nodes compare as text. A migrated cluster's ID need not be a UUID: the Bitnami
/// chart generates 22 random characters, and decoding them would change the last one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct ClusterId([u8; Self::MAX_LENGTH]);

impl ClusterId {
    const MAX_LENGTH: usize = 64;

    fn padded(text: &str) -> Self {
        Self(std::array::from_fn(|at| text.as_bytes().get(at).copied().unwrap_or(0)))
    }
}

impl From<Uuid> for ClusterId {
    fn from(id: Uuid) -> Self {
        Self::padded(&id.to_string())
    }
}

impl FromStr for ClusterId {
    type Err = ();

    /// Accepts only what is safe in arguments, properties and object keys.
    fn from_str(text: &str) -> Result<Self, ()> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        (is_plain && (1..=Self::MAX_LENGTH).contains(&text.len())).then(|| Self::padded(text)).ok_or(())
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(String::from_utf8_lossy(&self.0).trim_end_matches('\0'))
    }
}

impl fmt::Debug for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
