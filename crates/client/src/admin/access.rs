//! What a node reports about access to it.

use aws_lc_rs::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// The settings of security that are in force, and whom a trial has let in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AccessReport {
    /// The [`fingerprint`] of the last security file that took effect as a whole; none without such a file.
    pub in_force: Option<String>,
    /// The [`fingerprint`] of the revocation list in effect, or empty if there is no list. Absent if the node
    /// would not read one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revocations: Option<String>,
    /// Why files have no effect.
    pub problems: Vec<String>,
    /// For how long the node has watched its clients.
    pub watched_ms: u64,
    /// The latest clients that a closed listener would have refused.
    pub open_clients: Vec<Seen<OpenClient>>,
    /// The latest requests that the authorizer would have refused.
    pub denials: Vec<Seen<Denial>>,
}

/// Something that a trial has seen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Seen<T> {
    /// What it was.
    pub what: T,
    /// How long ago it was last seen.
    pub ago_ms: u64,
}

/// What a connection lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Lack {
    /// It is not encrypted.
    Tls,
    /// The client has not said who it is.
    Authentication,
}

/// A client that a closed listener would have refused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OpenClient {
    /// The listener, in capitals.
    pub listener: String,
    /// Why.
    pub lacks: Lack,
    /// Where the client is.
    pub address: String,
    /// What it calls itself.
    pub client_id: String,
}

/// What the authorizer would have refused.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Denial {
    /// To whom: `User:ada`.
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
