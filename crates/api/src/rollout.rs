//! `spec.rollout`, `status.plan` and `status.rollout`: the policy, plan and progress of rolling restarts.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Rolling restart policy. Changing it restarts no node.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// Pauses the rolling restart. A node that is already restarting finishes. Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub paused: bool,

    /// `automatic` starts a rolling restart when the spec changes. `manual` waits until the annotation
    /// `ottla.dev/approve` is set to `status.plan.id`. Default: `automatic`.
    #[serde(default)]
    pub approval: Approval,

    /// Maintenance windows. A node starts its restart only inside a window, unless the plan is approved with
    /// `ottla.dev/approve`. Default: any time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 16))]
    #[x_kube(merge_strategy = ListMerge::Atomic)]
    pub windows: Vec<Window>,

    /// Policy for restarts that always cause downtime: a partition has one replica or only
    /// `min.insync.replicas` replicas, or the quorum has one or two voters. `proceed` restarts the node
    /// anyway. `wait` skips it, except in a single-node cluster. Default: `proceed`.
    #[serde(default)]
    pub unprotected: DowntimePolicy,

    /// Maximum number of brokers that restart at the same time. Brokers restart together only if they share
    /// no partition, and only after one broker has restarted successfully. Controllers always restart one at
    /// a time. Default: `1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub max_unavailable: Option<i32>,

    /// How long all nodes must run a new release before the operator upgrades `metadata.version`,
    /// `transaction.version`, `group.version`, `share.version`, `streams.version` and
    /// `eligible.leader.replicas.version`. You can roll back until then. Use a duration such as `12h` or
    /// `7d`, or `never` to upgrade them yourself. Default: `1d`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([1-9][0-9]{0,3}[smhd]|never)$"), length(max = 5))]
    pub finalize_after: Option<String>,
}

impl Rollout {
    /// The maximum number of nodes that restart at the same time.
    pub fn max_concurrent_restarts(&self) -> usize {
        self.max_unavailable.and_then(|max| usize::try_from(max).ok()).unwrap_or(1)
    }

    /// The rollback window before new feature levels are finalized. `None` means never.
    pub fn finalize_after(&self) -> Option<Duration> {
        super::duration(self.finalize_after.as_deref().unwrap_or("1d"))
    }

    /// Whether every field has its default value.
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether a rolling restart needs approval.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Approval {
    /// A spec change starts it.
    #[default]
    Automatic,
    /// It starts when the annotation `ottla.dev/approve` is set to the plan ID.
    Manual,
}

/// Policy for restarts that always make a partition or the quorum unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DowntimePolicy {
    /// The node restarts once the rest of the cluster is healthy. Clients wait during the restart.
    #[default]
    Proceed,
    /// The node is not restarted until the policy is `proceed` or there are more replicas.
    Wait,
}

/// A weekly maintenance window.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Window {
    /// Days on which the window starts. Default: every day.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 7))]
    pub days: Vec<Day>,

    /// Start time in UTC, such as `22:00`.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"), length(max = 5))]
    pub from: String,

    /// End time in UTC. If it is not later than `from`, the window ends on the next day.
    #[schemars(regex(pattern = r"^([01][0-9]|2[0-3]):[0-5][0-9]$"), length(max = 5))]
    pub to: String,
}

/// A day of the week.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "the names are self-explanatory")]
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
    /// All days, starting with Monday.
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

/// Pending restarts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanStatus {
    /// ID of the plan, derived from the desired state of all nodes. To approve the plan, set the annotation
    /// `ottla.dev/approve` to this value.
    pub id: String,
    /// Nodes to restart, in order. `spec.rollout.maxUnavailable` may let some restart together.
    pub nodes: Vec<PlannedRestart>,
    /// Whether the plan is approved. The approval lasts until the plan completes, even if the annotation is
    /// removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub approved: bool,
    /// Value of the `ottla.dev/restart` annotation that requested this restart. The request lasts until the
    /// plan completes, even if the annotation is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restart: Option<String>,
}

/// A pending restart of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlannedRestart {
    /// Node ID.
    pub node: i32,
    /// Changes that the restart applies.
    pub changes: Vec<String>,
    /// The partition or quorum that is unavailable during the restart. Unset if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_risk: Option<String>,
}

/// Feature levels that all nodes support but that are not finalized yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FinalizationStatus {
    /// Target `metadata.version`, such as `4.3-IV0`.
    pub metadata_version: String,
    /// Target `transaction.version`. Unset if it does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transaction_version: Option<i32>,
    /// Target `group.version`. Unset if it does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_version: Option<i32>,
    /// Target `share.version`. Unset if it does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_version: Option<i32>,
    /// Target `streams.version`. Unset if it does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub streams_version: Option<i32>,
    /// Target `eligible.leader.replicas.version`. Unset if it does not change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eligible_leader_replicas_version: Option<i32>,
    /// Time since which all nodes have supported these levels.
    pub since: Time,
    /// Time at which the operator finalizes the levels. Unset if `spec.rollout.finalizeAfter` is `never`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
}

/// Progress of a rolling restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RolloutStatus {
    /// `Restarting`: a node is restarting. `Waiting`: the next restart starts as soon as it is safe. `Held`:
    /// the rollout is blocked, for example by a pause, a missing approval or a maintenance window.
    pub state: RolloutState,
    /// ID of the node that is restarting or restarts next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<i32>,
    /// Reason why the rollout is waiting or blocked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// State of a rolling restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RolloutState {
    /// A node is restarting.
    Restarting,
    /// The next restart starts as soon as it is safe.
    Waiting,
    /// Blocked until a user allows it or a maintenance window opens.
    Held,
}
