//! A node's report on its security settings, and on the violations it saw in permissive mode, which records
//! insecure clients and ACL denials without rejecting them.

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// The security settings in effect, and the clients and requests that only permissive mode allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessReport {
    /// The [`fingerprint`] of the last security config file that was applied completely, if any.
    #[serde(rename = "inForce")]
    pub applied_config_hash: Option<String>,
    /// The [`fingerprint`] of the revocation list in effect, or empty if there is no list. Absent if the node
    /// would not read one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revocations: Option<String>,
    /// The errors that kept files from being applied.
    pub problems: Vec<String>,
    /// How long the node has been recording violations.
    #[serde(rename = "watchedMs")]
    pub audit_duration_ms: u64,
    /// Recent clients that a secured listener would have rejected.
    #[serde(rename = "openClients")]
    pub insecure_clients: Vec<LastSeen<InsecureClient>>,
    /// Recent requests that the authorizer would have denied.
    pub denials: Vec<LastSeen<Denial>>,
}

/// A violation recorded in permissive mode, with the time of its last occurrence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LastSeen<T> {
    /// The violation.
    #[serde(rename = "what")]
    pub violation: T,
    /// How long ago it was last seen.
    pub ago_ms: u64,
}

/// The security requirement that a connection does not meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MissingSecurity {
    /// The connection is not encrypted.
    Tls,
    /// The client has not authenticated.
    Authentication,
}

/// A client that a secured listener would have rejected.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InsecureClient {
    /// The listener name, in upper case.
    pub listener: String,
    /// The requirement that the client does not meet.
    pub lacks: MissingSecurity,
    /// The client's address.
    pub address: String,
    /// The client's `client.id`.
    pub client_id: String,
}

/// An operation that the authorizer would have denied.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Denial {
    /// The principal, such as `User:ada`.
    pub principal: String,
    /// `Topic`, `Group`, `Cluster` and so on.
    pub resource_type: String,
    /// The resource's name.
    pub resource: String,
    /// `Read`, `DescribeConfigs` and so on.
    pub operation: String,
}

/// SHA-256 of a file, as `sha256sum` prints it.
pub fn fingerprint(file: &[u8]) -> String {
    digest(&SHA256, file).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}
