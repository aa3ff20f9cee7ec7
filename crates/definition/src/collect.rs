//! Collects the resources of a definition one by one. They are kept as text, because thousands of parsed
//! objects would not fit into the operator's memory.

use jiff::Timestamp;
use ottla_api::json::{kind, name, text};
use ottla_api::names;
use serde_json::Value;

use crate::members::{Members, with_export_annotations};
use crate::object::{CLUSTER, CONFIG_MAP, CONNECT, CONNECTOR, STORE, TENANT, TOPIC, USER};
use crate::portable::{to_portable, with_restore_spec};
use crate::secrets::SecretReferences;

/// The order in which resources are created.
/// - Tenants precede the cluster. If a tenant is missing when the cluster starts, the operator revokes the
///   users that the ConfigMap lists for it.
/// - Workers come last, or the operator would create their users and topics, and revoke their connectors'
///   ACLs.
pub const CREATION_ORDER: [&str; 8] = [STORE, TENANT, CONFIG_MAP, CLUSTER, TOPIC, USER, CONNECTOR, CONNECT];

/// Selects a cluster's resources from the objects of its namespace, which can come in any order.
#[derive(Debug)]
pub struct Collector {
    members: Members,
    store_names: [String; 2],
    config_map_name: String,
    exported_at: Option<Timestamp>,
    /// The members that can only be judged once all others are known.
    deferred: Vec<String>,
    /// Each resource in JSON, after its position in [`CREATION_ORDER`].
    resources: Vec<(usize, String)>,
    secrets: SecretReferences,
}

/// The resources that re-create a cluster.
#[derive(Debug)]
pub struct Resources {
    /// Each resource in JSON, in [`CREATION_ORDER`].
    pub lines: Vec<String>,
    /// The Secrets that they name.
    pub secrets: SecretReferences,
    /// About the resources that were left out.
    pub warnings: Vec<String>,
}

impl Collector {
    /// Starts with the KafkaCluster. With `exported_at`, the members are annotated with that time.
    pub fn new(cluster: &Value, exported_at: Option<Timestamp>) -> Self {
        let store_fields = ["/spec/backup/store", "/spec/tieredStorage/store"];
        let mut collector = Self {
            members: Members::of(cluster),
            store_names: store_fields.map(|pointer| text(cluster, pointer).to_owned()),
            config_map_name: names::tenant_user_record(name(cluster)),
            exported_at,
            deferred: Vec::new(),
            resources: Vec::new(),
            secrets: SecretReferences::default(),
        };
        collector.keep(&with_restore_spec(cluster));
        collector
    }

    /// Keeps the object if it belongs to the cluster.
    pub fn add(&mut self, object: &Value) {
        let is_kept = match kind(object) {
            STORE => self.store_names.iter().any(|store| store == name(object)),
            CONFIG_MAP => name(object) == self.config_map_name,
            _ => false,
        };
        if is_kept {
            return self.keep(object);
        }

        self.members.note(object);
        if Members::depends_on_others(object) {
            self.deferred.push(object.to_string());
        } else {
            self.add_member(object);
        }
    }

    /// Ends the collection.
    pub fn finish(mut self) -> Resources {
        for json in std::mem::take(&mut self.deferred) {
            self.add_member(&serde_json::from_str(&json).unwrap_or_default());
        }

        self.resources.sort_by_key(|(rank, _)| *rank);
        let lines = self.resources.into_iter().map(|(_, json)| json).collect();
        Resources { lines, secrets: self.secrets, warnings: self.members.warnings }
    }

    fn add_member(&mut self, object: &Value) {
        if self.members.admits(object) {
            self.keep(&with_export_annotations(object, self.exported_at));
        }
    }

    fn keep(&mut self, object: &Value) {
        let mut portable = to_portable(object);
        portable.sort_all_objects();
        self.secrets.add(&portable);
        self.resources.push((creation_rank(object), portable.to_string()));
    }
}

/// The position of a resource's kind in [`CREATION_ORDER`].
pub fn creation_rank(resource: &Value) -> usize {
    CREATION_ORDER.iter().position(|known| *known == kind(resource)).unwrap_or(CREATION_ORDER.len())
}
