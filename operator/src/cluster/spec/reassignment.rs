//! Partition reassignment settings from the spec, and the state that the operator records in the status.

use super::{Invalid, quantity};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use ottla_api::{
    KafkaCluster, KafkaClusterStatus,
    balance::{BalanceMode, BalanceSpec, BalanceStatus},
    reassignment::{ReassignmentStatus, Rebalance},
};
use ottla_config::JavaRegex;
use ottla_quorum::MetadataImage;
use std::collections::BTreeSet;

/// The reassignment settings and recorded state of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Reassignment {
    /// Whether replicas are moved to added brokers.
    pub rebalance: Rebalance,
    /// The replication throttle, in bytes per second per broker.
    pub throttle: u64,
    /// The state recorded in the status.
    pub status: ReassignmentStatus,
    /// The node IDs as of the previous reconciliation. Empty before the first.
    pub previous_node_ids: BTreeSet<i32>,
    /// `None` if balancing is off.
    pub balance: Option<BalanceSettings>,
    /// The last `status.balance`, which tracks the bytes moved today.
    pub balance_status: Option<BalanceStatus>,
}

/// `spec.reassignment.balance`, validated.
#[derive(Clone, Debug)]
pub struct BalanceSettings {
    /// Whether moves are executed or only proposed.
    pub mode: BalanceMode,
    /// How far a broker's load may differ from its share.
    pub tolerance_percent: i32,
    /// The maximum bytes to move per day.
    pub max_moved_per_day: u64,
    /// The time over which the load is averaged.
    pub window_minutes: i32,
    excluded: Vec<JavaRegex>,
}

impl BalanceSettings {
    /// Validates the spec.
    ///
    /// # Errors
    /// The budget or a regular expression is invalid.
    pub fn of(spec: &BalanceSpec) -> Result<Self, Invalid> {
        let invalid =
            |field, reason| Invalid::Spec { field: format!("spec.reassignment.balance.{field}"), reason };
        let compile = |pattern: &String| {
            JavaRegex::new(pattern).map_err(|error| invalid("excludeTopics", format!("{pattern:?}: {error}")))
        };
        let budget = quantity::bytes(&Quantity(spec.max_moved_per_day.clone()));

        Ok(Self {
            mode: spec.mode,
            tolerance_percent: spec.tolerance_percent,
            max_moved_per_day: budget
                .ok_or_else(|| invalid("maxMovedPerDay", "must be a size such as 500Gi".to_owned()))?,
            window_minutes: spec.window_minutes,
            excluded: spec.exclude_topics.iter().map(compile).collect::<Result<_, _>>()?,
        })
    }

    /// The tolerance as a fraction.
    pub fn tolerance(&self) -> f64 {
        f64::from(self.tolerance_percent) / 100.0
    }

    /// Whether a topic is excluded from balancing. Internal topics always are, because a leader change forces
    /// a coordinator to reload its state.
    pub fn excludes(&self, topic: &str) -> bool {
        topic.starts_with("__") || self.excluded.iter().any(|pattern| pattern.is_match(topic))
    }
}

impl Reassignment {
    /// Reads the spec and status of `cluster`.
    ///
    /// # Errors
    /// The balancing settings are invalid.
    pub fn of(cluster: &KafkaCluster) -> Result<Self, Invalid> {
        let spec = &cluster.spec.reassignment;
        let throttle = quantity::bytes(&Quantity(spec.throttle.clone()));
        let mut reassignment = Self {
            rebalance: spec.rebalance,
            throttle: throttle.unwrap_or(u64::MAX >> 1),
            balance: spec.balance.as_ref().map(BalanceSettings::of).transpose()?,
            ..Self::default()
        };

        reassignment.load_status(cluster.status.as_ref().unwrap_or(&KafkaClusterStatus::default()));
        Ok(reassignment)
    }

    /// Reloads the recorded state from a newer status.
    pub fn load_status(&mut self, status: &KafkaClusterStatus) {
        self.status = status.reassignment.clone();
        self.balance_status = status.balance.clone();
        self.previous_node_ids = status.node_ids.iter().copied().collect();
    }

    /// Marks the brokers that need replicas: those added since the previous reconciliation or not registered
    /// yet, and those whose removal was canceled. A new cluster has no replicas to move, so none of its
    /// brokers is marked.
    pub fn mark_added_brokers(&mut self, brokers: &BTreeSet<i32>, image: &MetadataImage) {
        let is_new = |id: &i32| {
            (!self.previous_node_ids.is_empty() && !self.previous_node_ids.contains(id))
                || (!image.topics.is_empty() && image.broker(*id).is_none())
        };

        let added = brokers.iter().filter(|id| is_new(id) || self.status.cordoned.contains(id));
        let filling: BTreeSet<i32> = self.status.filling.iter().chain(added).copied().collect();
        self.status.filling = filling.into_iter().collect();
    }
}
