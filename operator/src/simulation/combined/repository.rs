//! The simulated Git repository with the manifests of the cluster and its tenants.

use super::resource::Resource::{self, *};
use crate::simulation::{
    api::{TENANTS, TOPICS},
    manifests::{self, BACKUP_STORE, CLUSTER, NAMESPACE},
    tenants::{acl, user},
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

pub const RETENTION: &str = "retention.ms";
/// Each `KafkaTopic` sets this to a value of its own, so a topic shows which resource has configured it.
pub const OWNER_MARKER_CONFIG: &str = "max.message.bytes";
pub const GATEWAY: &str = "edge";
pub const MISTYPED_GATEWAY: &str = "egde";
pub const GATEWAY_DOMAIN: &str = "example.org";
const HOUR_MS: u64 = 3_600_000;

/// A statement in the manifests that grants access. Adding a fact never removes access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    Has(Resource),
    /// The user has an ACL to write, in addition to the one to read.
    Writes(Resource),
    /// [`RedA`] lists [`Blue`] in `readers`.
    Shared,
}

pub type Facts = BTreeSet<Fact>;

#[derive(Default)]
pub struct Repository {
    pub facts: Facts,
    pub retention_edits: BTreeMap<Resource, u64>,
    /// [`BlueA`] asks for more replicas than there are brokers.
    pub has_invalid_replication_factor: bool,
    /// The cluster's spec, before the settings below are applied to it.
    pub base_spec: Value,
    pub has_gateway: bool,
    pub has_invalid_parent_ref: bool,
    pub has_extra_broker: bool,
    pub is_balancing: bool,
    pub is_hibernated: bool,
}

impl Fact {
    /// The resource whose manifest contains this fact.
    pub fn resource(self) -> Resource {
        match self {
            Self::Has(resource) | Self::Writes(resource) => resource,
            Self::Shared => RedA,
        }
    }
}

/// Whether a resource exists and is not a duplicate, and its tenant, if any, exists too.
pub fn is_effective(resource: Resource, facts: &Facts) -> bool {
    facts.contains(&Fact::Has(resource))
        && !resource.is_duplicate()
        && resource.tenant().is_none_or(|tenant| facts.contains(&Fact::Has(tenant)))
}

pub fn owner_marker(topic: Resource) -> String {
    (1_000_000 + topic as u32).to_string()
}

impl Repository {
    /// Starts with both tenants and no duplicates.
    pub fn new(base_spec: Value, has_gateway: bool) -> Self {
        let resources =
            Resource::all().filter(|resource| !resource.is_duplicate() && *resource != RedNew).map(Fact::Has);
        let writers = [Ada, Bob, RedApp, RedJob, RedNew, AdsUser].map(Fact::Writes);
        let facts = resources.chain(writers).chain([Fact::Shared]).collect();
        Self { facts, base_spec, has_gateway, ..Self::default() }
    }

    pub fn has(&self, resource: Resource) -> bool {
        self.facts.contains(&Fact::Has(resource))
    }

    pub fn toggle(&mut self, fact: Fact) {
        if !self.facts.remove(&fact) {
            self.facts.insert(fact);
        }
    }

    pub fn retention(&self, topic: Resource) -> String {
        let edits = self.retention_edits.get(&topic).copied().unwrap_or_default();
        let hours = if topic.is_duplicate() { 1 } else { 100 + edits };
        (hours * HOUR_MS).to_string()
    }

    pub fn broker_count(&self) -> usize {
        let main = self.base_spec["nodePools"][0]["replicas"].as_u64().unwrap();
        usize::try_from(main).unwrap() + usize::from(self.has_extra_broker)
    }

    pub fn cluster(&self) -> Value {
        let mut spec = self.base_spec.clone();
        spec["backup"] = json!({"store": BACKUP_STORE, "publicKeys": [manifests::BACKUP_PUBLIC_KEY]});
        spec["mode"] = json!(if self.is_hibernated { "paused" } else { "running" });
        spec["reassignment"] = if self.is_balancing {
            json!({"balance": {"mode": "auto", "windowMinutes": 1}})
        } else {
            json!({})
        };

        let extra = json!({"name": "extra", "roles": ["broker"], "replicas": u8::from(self.has_extra_broker),
            "storage": {"deletionPolicy": "Retain", "volumes": [{"id": 0, "size": "5Gi"}]}});
        upsert_by_name(&mut spec["nodePools"], extra);

        if self.has_gateway {
            let parent = if self.has_invalid_parent_ref { MISTYPED_GATEWAY } else { GATEWAY };
            upsert_by_name(&mut spec["listeners"], manifests::gateway_listener(GATEWAY_DOMAIN, &[parent]));
        }
        manifests::resource("KafkaCluster", &spec)
    }

    pub fn manifest(&self, resource: Resource) -> Value {
        let mut manifest = match resource.kind() {
            TENANTS => manifests::resource("KafkaTenant", &tenant_spec(resource)),
            TOPICS => manifests::resource("KafkaTopic", &self.topic_spec(resource)),
            _ => manifests::resource("KafkaUser", &self.user_spec(resource)),
        };

        manifest["spec"]["cluster"] = json!(CLUSTER);
        if resource.tenant().is_some() {
            manifest["spec"]["clusterNamespace"] = json!(NAMESPACE);
        }
        manifest
    }

    fn topic_spec(&self, topic: Resource) -> Value {
        let mut spec =
            json!({"config": {RETENTION: self.retention(topic), OWNER_MARKER_CONFIG: owner_marker(topic)}});
        // Without it, a topic could not be deleted after an adoption or a restore.
        spec["deletionPolicy"] = json!("Delete");
        if let Some(original) = topic.original() {
            spec["topicName"] = json!(original.name());
        }
        if topic == RedA && self.facts.contains(&Fact::Shared) {
            spec["readers"] = json!([Blue.name()]);
        }
        if topic == BlueA && self.has_invalid_replication_factor {
            spec["replicas"] = json!(11);
        }
        spec
    }

    fn user_spec(&self, resource: Resource) -> Value {
        let mut acls = match resource {
            Ada | Bob => vec![acl("literal", "ledger", "Read"), acl("literal", "orders", "Write")],
            AdaCopy => vec![acl("literal", "ledger", "Write")],
            BlueReader => vec![acl("literal", "red.a", "Read")],
            _ => vec![acl("prefix", "red.", "Read"), acl("prefix", "red.", "Write")],
        };
        if !self.facts.contains(&Fact::Writes(resource)) {
            acls.truncate(1);
        }

        let mut spec = user(if resource == RedJob { "tls" } else { "scram-sha-512" }, &json!(acls));
        if let Some(original) = resource.original() {
            spec["userName"] = json!(original.name());
        }
        spec
    }
}

fn tenant_spec(tenant: Resource) -> Value {
    let prefix = format!("{}.", tenant.original().unwrap_or(tenant).name());
    json!({"namespaces": [tenant.name()], "prefix": prefix})
}

fn upsert_by_name(list: &mut Value, item: Value) {
    let list = list.as_array_mut().unwrap();
    list.retain(|existing| existing["name"] != item["name"]);
    list.push(item);
}
