//! What the cluster's reconciler and the task that [stores its definition](crate::definition) tell each
//! other.

use ottla_backup::protections::Protections;
use serde_json::Value;

/// The spec in effect, which is the last valid one while the current one is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinitionSource {
    /// The `KafkaCluster` with that spec. Its status has only the cluster ID.
    pub cluster: Value,
    /// Its protections, without the revoked certificates.
    pub protections: Protections,
    /// `spec.backup.publicKeys`.
    pub public_keys: Vec<String>,
}

/// How the definition in the backup compares with the cluster's resources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefinitionReport {
    /// The value of `status.backup.definition`.
    pub state: &'static str,
    /// Whether the backup has the Secrets.
    pub has_secrets: bool,
    /// Why no new definition is written.
    pub warning: Option<String>,
}
