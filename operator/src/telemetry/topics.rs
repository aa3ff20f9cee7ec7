//! Metrics of `KafkaTopic`s.

use super::{ClusterLabels, gauge_value};
use crate::triggers::ClusterKey;
use prometheus_client::{
    metrics::{family::Family, gauge::Gauge},
    registry::Registry,
};

/// The number of KafkaTopics and the progress of their reconciliation.
pub struct KafkaTopics {
    all: Family<ClusterLabels, Gauge>,
    pending: Family<ClusterLabels, Gauge>,
    suspended: Gauge,
}

impl KafkaTopics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        let new = Self { all: Family::default(), pending: Family::default(), suspended: Gauge::default() };
        registry.register("topics", "KafkaTopics that belong to the cluster", new.all.clone());
        registry.register(
            "topics_pending",
            "KafkaTopics with a pending change or status update",
            new.pending.clone(),
        );
        registry.register(
            "topics_given_up",
            "1 if topic reconciliation is suspended because the operator is low on memory",
            new.suspended.clone(),
        );
        new
    }

    /// Sets a cluster's total and pending topic counts after a reconciliation.
    pub fn set_counts(&self, key: &ClusterKey, total: usize, pending: usize) {
        let labels = ClusterLabels { namespace: key.namespace.clone(), cluster: key.name.clone() };
        if total == 0 {
            self.all.remove(&labels);
            self.pending.remove(&labels);
        } else {
            self.all.get_or_create(&labels).set(gauge_value(total));
            self.pending.get_or_create(&labels).set(gauge_value(pending));
        }
    }

    /// Records whether topic reconciliation is suspended.
    pub fn set_suspended(&self, is_suspended: bool) {
        self.suspended.set(i64::from(is_suspended));
    }
}
