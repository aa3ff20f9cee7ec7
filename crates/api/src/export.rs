//! Definitions shared by `kubectl ottla` and the operator for exports: the manifests and Secrets that
//! `kubectl ottla backup export` saves for disaster recovery.

use crate::names;
use std::collections::BTreeSet;

/// Annotation of an exported `KafkaCluster`: `SECRET=FINGERPRINT` for each CA, joined by commas.
pub const RESTORE_CAS: &str = "ottla.dev/restore-cas";
/// Label of the copy of a Secret that a restore has replaced: the name of the cluster.
pub const REPLACED_FOR: &str = "ottla.dev/replaced-for";
/// The keys of a CA Secret in which to look for an exported CA: the current certificate, and those before a
/// rotation.
pub const CA_LINEAGE_KEYS: [&str; 2] = [names::CA_FILE, "old.crt"];

/// The key of a CA Secret that has the `generation` for which its newest CA was generated.
pub const CA_ORIGIN_KEY: &str = "origin";
/// The fields of `spec.security` that configure the CAs, in the order of [`ca_secrets`].
pub const CA_FIELDS: [&str; 2] = ["clusterCa", "clientsCa"];

/// The Secrets with a cluster's two CAs.
pub fn ca_secrets(cluster: &str) -> [String; 2] {
    [names::cluster_ca_secret(cluster), names::clients_ca_secret(cluster)]
}

/// Whether this Secret has one of the cluster's CAs, or its truststore.
pub fn is_ca_or_truststore(cluster: &str, secret: &str) -> bool {
    secret == names::trust_secret(cluster) || ca_secrets(cluster).iter().any(|name| name == secret)
}

/// The versions of the exported objects. If any of them changes, the export is out of date.
#[derive(Debug, Default)]
pub struct ExportedVersions(BTreeSet<String>);

impl ExportedVersions {
    /// Adds a Secret, or the ConfigMap that tracks the tenants' users.
    pub fn add(&mut self, name: &str, resource_version: &str) {
        self.0.insert(format!("{name} {resource_version}\n"));
    }

    /// Adds a `KafkaTenant`, whose resource version would change with its status.
    pub fn add_tenant(&mut self, uid: &str, generation: i64) {
        self.0.insert(format!("tenant/{uid} {generation}\n"));
    }

    /// The text whose SHA-256 is in [`names::SECRETS_EXPORTED`], so its format must not change.
    pub fn into_text(self, backup_location: &str) -> String {
        String::from_iter(self.0) + backup_location
    }
}
