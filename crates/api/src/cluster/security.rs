//! `spec.authorization`, `spec.security` and `status.security`.
//!
//! In the API's names, a protection is a security setting, `trial` and `open` mean permissive mode, `closed`
//! means enforced, and `former` refers to a previous CA.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// ACL authorization settings.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.superUsers) || self.superUsers.all(u, !u.startsWith('User:') && !u.contains(';'))")
        .message("spec.authorization.superUsers: use plain names such as ada or CN=ada, without the User: prefix and without ';'"),
)]
pub struct Authorization {
    /// Authorizer type. `simple` uses Kafka ACLs and denies any operation that no ACL allows.
    #[serde(rename = "type")]
    pub type_: AuthorizationType,

    /// Users with full access, without the `User:` prefix: `ada` for SASL, `CN=ada` for mutual TLS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(min = 1, max = 256)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub super_users: Vec<String>,
}

/// Authorizer type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuthorizationType {
    /// Kafka ACLs. An operation that no ACL allows is denied.
    Simple,
}

/// Enforcement of security settings, and the cluster's CAs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Security {
    /// Enforcement of newly added security settings. The CRD shows the description of the enum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Target>,

    /// Observation period of permissive mode, in seconds. Set it longer than the longest idle time of any
    /// client. Default: `3600`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 5, max = 7_776_000))]
    pub quiet_seconds: Option<i64>,

    /// The cluster CA, which signs the certificates of the Kafka nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_ca: Option<CaSpec>,

    /// The clients CA, which signs the certificates of KafkaUsers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clients_ca: Option<CaSpec>,
}

/// How `tls`, `authentication` and `authorization` take effect when added to a running cluster. `trial` keeps
/// them in permissive mode: clients that would be rejected are admitted and listed in `status.security`.
/// `closed` starts in permissive mode and enforces each setting after `quietSeconds` without such a client.
/// `open` returns all settings to permissive mode, including enforced ones. If unset, settings are enforced
/// immediately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Target {
    /// All settings are in permissive mode.
    Open,
    /// New settings stay in permissive mode.
    Trial,
    /// New settings are in permissive mode until they would reject no client.
    Closed,
}

/// Settings of a certificate authority (CA).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaSpec {
    /// Name of a Secret with your own CA in `tls.crt` and `tls.key`. Use a CA that signs certificates only
    /// for this cluster. Default: the operator generates a CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub secret_name: Option<String>,

    /// Change this number to rotate the operator-generated CA, including its private key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub generation: Option<i64>,

    /// For a rotation that you request, the seconds for which the new CA is trusted before it starts signing.
    /// Default: `0`, or 180 days for a cluster CA that the previous CA cannot cross-sign.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub lead_seconds: Option<i64>,

    /// Set to `false` to stop trusting previous CAs. If left in the spec, it also applies to later rotations
    /// that you request, but not to automatic renewals. Default: `true`, which trusts previous CAs until they
    /// expire. Either way, nodes stop trusting the previous cluster CA after a rotation that you request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust_former: Option<bool>,
}

/// State of a security setting: `Absent` (not configured), `Trial` (permissive mode) or `Enforced`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EnforcementMode {
    /// Not configured.
    Absent,
    /// Permissive mode: violations are recorded, and no client is rejected.
    Trial,
    /// Violations are rejected.
    Enforced,
}

/// State of TLS, authentication, authorization and the CAs.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecurityStatus {
    /// State of each security setting. The keys are `LISTENER.tls`, `LISTENER.authentication`,
    /// `authorization` and `nodes` (TLS between Kafka nodes).
    #[serde(default)]
    pub protections: BTreeMap<String, EnforcementMode>,

    /// Broker properties that change the effect of a security setting, each with its field and effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overrides: Vec<String>,

    /// IDs of ready nodes that have not loaded the latest security settings and certificates yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending_nodes: Vec<i32>,

    /// Time since which all nodes have run the settings that are in permissive mode.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trial_since: Option<Time>,

    /// For each setting in permissive mode, the reason why it is not enforced yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waiting: Vec<String>,

    /// Clients that connected without TLS or without authentication in the last `quietSeconds`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open_clients: Vec<String>,

    /// Per user, the ACLs needed for requests that would have been denied in the last `quietSeconds`. The
    /// format is that of `spec.authorization.acls` in a KafkaUser.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub proposed_acls: BTreeMap<String, Vec<ProposedAcl>>,

    /// State of the cluster CA and the clients CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub authorities: Vec<CaStatus>,
}

/// An ACL that would allow operations seen in permissive mode.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProposedAcl {
    /// Resource that was accessed.
    pub resource: ProposedResource,
    /// Operations that would have been denied.
    pub operations: Vec<String>,
}

/// A resource that was accessed in permissive mode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct ProposedResource {
    /// Resource type, such as `topic`, `group` or `cluster`.
    #[serde(rename = "type")]
    pub type_: String,
    /// Resource name. Unset for type `cluster`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

/// State of a CA.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CaStatus {
    /// `clusterCa` or `clientsCa`.
    pub name: String,
    /// Expiry time of the CA that currently signs certificates.
    pub not_after: Time,
    /// Time at which the next CA starts signing, once all nodes trust it. Unset if no rotation is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_signs_at: Option<Time>,
    /// Whether previous CAs are still trusted. For the cluster CA, this describes the clients' truststore.
    pub trusts_former: bool,
}
