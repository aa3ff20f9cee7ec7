//! `spec.rollout`, `status.plan` and `status.rollout`: when nodes restart to take a changed spec, which of
//! them are yet to, and how far that is.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How nodes take changes that need a restart. A change of this restarts nothing.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// Holds every node that has not begun: the rest of the cluster stays as it is.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,

    /// Whether a plan waits for somebody's consent.
    #[serde(default)]
    pub approval: Approval,

    /// When nodes may restart; at any time when absent. A node that has begun is waited for, the next one
    /// only begins within a window.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub windows: Vec<Window>,

    /// What becomes of nodes without which a partition or the quorum cannot go on, however long one waits:
    /// one replica, or as many as have to be in sync; one or two voters. A cluster of one node never waits.
    #[serde(default)]
    pub unprotected: Unprotected,

    /// How many brokers may restart at once, 1 when absent. More than one only where they share no partition,
    /// as brokers in one rack do if topics have no more replicas than there are racks; and only once one has
    /// come back with the change. Controllers restart one after the other.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub max_unavailable: Option<i32>,

    /// How long all nodes run a newer release before `metadata.version`, `transaction.version`,
    /// `group.version`, `share.version` and `streams.version` are raised to the newest that they know, e.g.
    /// `12h` or `7d`; a day when absent. Until then the release before can be gone back to. `never` leaves it
    /// to you.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([1-9][0-9]{0,3}[smhd]|never)$"), length(max = 5))]
    pub finalize_after: Option<String>,
}

impl Rollout {
    /// How many nodes may be away at once.
    pub fn at_a_time(&self) -> usize {
        self.max_unavailable.and_then(|it| usize::try_from(it).ok()).unwrap_or(1)
    }

    /// How long a newer format can still be left again; none is for good.
    pub fn finalize_after(&self) -> Option<Duration> {
        const DAY: u64 = 24 * 3600;
        let Some(text) = &self.finalize_after else { return Some(Duration::from_secs(DAY)) };
        let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
        let seconds = match unit {
            "s" => 1,
            "m" => 60,
            "h" => 3600,
            "d" => DAY,
            _ => return None,
        };
        Some(Duration::from_secs(number.parse::<u64>().ok()?.saturating_mul(seconds)))
    }

    /// As when it is absent.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Who lets a plan begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Approval {
    /// Whoever changes the spec.
    #[default]
    Automatic,
    /// Whoever sets the annotation `ottla.dev/approve` to the plan's id.
    Manual,
}

/// What becomes of nodes that cannot be done without.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Unprotected {
    /// They restart, once all else is whole; clients wait meanwhile.
    #[default]
    Proceed,
    /// They keep what they have, until this is `proceed` or there are more replicas.
    Wait,
}

/// A span of time that comes every week.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    /// Days on which it begins; every day when absent.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 7))]
    pub days: Vec<Day>,

    /// When it begins, in UTC, e.g. `22:00`.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"), length(max = 5))]
    pub from: String,

    /// When it ends, in UTC; on the next day where that is not later than `from`.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"), length(max = 5))]
    pub to: String,
}

/// A day of the week.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "the words are the documentation")]
pub enum Day {
    Monday,
    Tuesday,
    Wednesday,
    Thursday,
    Friday,
    Saturday,
    Sunday,
}

impl Day {
    /// From Monday on.
    pub const ALL: [Self; 7] = [
        Self::Monday,
        Self::Tuesday,
        Self::Wednesday,
        Self::Thursday,
        Self::Friday,
        Self::Saturday,
        Self::Sunday,
    ];
}

/// Nodes that are yet to restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanStatus {
    /// Stands for what all nodes are to be, and stays the same until they are: the annotation
    /// `ottla.dev/approve` with this value lets them.
    pub id: String,
    /// In the order in which they restart; some of them together, where the spec allows it.
    pub nodes: Vec<PlannedRestart>,
    /// Somebody has consented to it. That counts until it is done, though a tool may take the annotation
    /// back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub approved: bool,
    /// The value of the annotation `ottla.dev/restart` for which nodes are yet to restart. That counts until
    /// they have, likewise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<String>,
}

/// What is planned for a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedRestart {
    /// Its id.
    pub node: i32,
    /// What will be different, by field.
    pub changes: Vec<String>,
    /// What cannot go on while it restarts; absent where all can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_risk: Option<String>,
}

/// Newer formats of the metadata, of transactions and of groups, which all nodes know and none writes yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FinalizationStatus {
    /// What `metadata.version` is to be, e.g. `4.3-IV0`.
    pub metadata_version: String,
    /// What `transaction.version` is to be; absent where it stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_version: Option<i32>,
    /// What `group.version` is to be; absent where it stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_version: Option<i32>,
    /// What `share.version` is to be; absent where it stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_version: Option<i32>,
    /// What `streams.version` is to be; absent where it stays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub streams_version: Option<i32>,
    /// Since when all nodes know it.
    pub since: Time,
    /// When it is finalised, which ends the way back to a release that does not know it; absent where that is
    /// left to you.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
}

/// How far a plan is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    /// Whether something happens.
    pub state: RolloutState,
    /// The node that restarts or is the next to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<i32>,
    /// What is waited for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Whether something happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RolloutState {
    /// A node restarts.
    Restarting,
    /// The next one's turn comes by itself.
    Waiting,
    /// Nothing happens until somebody allows it, or a window opens.
    Held,
}
