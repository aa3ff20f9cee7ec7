//! What a connector's spec is checked against.

use crate::{rest::responses::Plugin, secrets::SecretSummaries, workers::spec::AppliedSpec};
use ottla_api::{
    KafkaConnect,
    conditions::Outcome,
    reasons::{Reason, connector::INVALID_SPEC},
};
use std::collections::{BTreeMap, BTreeSet};

/// A connector's properties.
pub type Config = BTreeMap<String, String>;

/// What the workers have.
pub struct WorkerFacts<'a> {
    pub connect: &'a KafkaConnect,
    pub applied: &'a AppliedSpec,
    pub secrets: &'a SecretSummaries,
    /// Their client properties for Kafka. `None` while their Secret is incomplete.
    pub connection: Option<Config>,
    /// The plugins of all healthy workers.
    pub plugins: &'a BTreeSet<Plugin>,
    /// Whether a restart is pending, which may add what is missing.
    pub is_changing: bool,
    /// Whether the workers have only the ACLs that the operator derives.
    pub needs_acls: bool,
}

pub fn invalid(message: String) -> Outcome {
    Outcome::degraded(INVALID_SPEC, message, false)
}

/// Something that the workers lack. It may only be missing until they have restarted.
pub fn missing(reason: Reason, message: String, is_expected: bool) -> Outcome {
    if is_expected {
        Outcome::progressing(reason, format!("{message}, or wait until the workers have restarted"))
    } else {
        Outcome::degraded(reason, message, false)
    }
}
