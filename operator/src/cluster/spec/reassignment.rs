//! What the resource says about moving replicas: the spec, and what the operator has noted in the status.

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

/// What the resource says.
#[derive(Clone, Debug, Default)]
pub struct Reassignment {
    /// Whether brokers that are added are filled.
    pub rebalance: Rebalance,
    /// Bytes per second and broker.
    pub throttle: u64,
    /// What the operator has noted.
    pub record: ReassignmentStatus,
    /// Ids of the nodes as of the last pass; none before the first.
    pub known: BTreeSet<i32>,
    /// `None` if balancing is off.
    pub balance: Option<BalanceSettings>,
    /// The last `status.balance`, with the spent budget.
    pub balance_status: Option<BalanceStatus>,
}

/// `spec.reassignment.balance`, validated.
#[derive(Clone, Debug)]
pub struct BalanceSettings {
    /// Whether the proposal is applied.
    pub mode: BalanceMode,
    /// How far a broker's load may differ from its share.
    pub tolerance_percent: i32,
    /// The budget in bytes.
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

    /// Internal topics stay in place too, because a new leader must load a coordinator's state.
    pub fn excludes(&self, topic: &str) -> bool {
        topic.starts_with("__") || self.excluded.iter().any(|it| it.is_match(topic))
    }
}

impl Reassignment {
    /// Spec and status of `cluster`.
    ///
    /// # Errors
    /// The balancing settings are invalid.
    pub fn of(cluster: &KafkaCluster) -> Result<Self, Invalid> {
        let wish = &cluster.spec.reassignment;
        let throttle = quantity::bytes(&Quantity(wish.throttle.clone()));
        let mut given = Self {
            rebalance: wish.rebalance,
            throttle: throttle.unwrap_or(u64::MAX >> 1),
            balance: wish.balance.as_ref().map(BalanceSettings::of).transpose()?,
            ..Self::default()
        };
        given.recall(cluster.status.as_ref().unwrap_or(&KafkaClusterStatus::default()));
        Ok(given)
    }

    /// Takes what a newer status says.
    pub fn recall(&mut self, status: &KafkaClusterStatus) {
        self.record = status.reassignment.clone();
        self.balance_status = status.balance.clone();
        self.known = status.node_ids.iter().copied().collect();
    }

    /// Notes the brokers that have come since the last pass or are yet to register, and those that stay
    /// although they were to leave. In a new cluster none is new: it has nothing yet.
    pub fn note_added(&mut self, brokers: &BTreeSet<i32>, image: &MetadataImage) {
        let is_new = |id: &i32| {
            (!self.known.is_empty() && !self.known.contains(id))
                || (!image.topics.is_empty() && image.broker(*id).is_none())
        };
        let added = brokers.iter().filter(|id| is_new(id) || self.record.cordoned.contains(id));
        let filling: BTreeSet<i32> = self.record.filling.iter().chain(added).copied().collect();
        self.record.filling = filling.into_iter().collect();
    }
}
