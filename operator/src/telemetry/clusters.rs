//! Exports the status of KafkaClusters as metrics for alerts. They are read from the watch cache on each
//! scrape, so every operator instance reports the same values.

use super::ClusterLabels;
use kube::{
    ResourceExt,
    runtime::reflector::{ObjectRef, Store},
};
use ottla_api::{GuardedCluster, KafkaClusterStatus, cluster::EnforcementMode, rollout::RolloutState};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric},
    metrics::{MetricType, gauge::ConstGauge},
};
use std::{
    fmt::{self, Error},
    sync::{Arc, OnceLock},
};

/// The watch caches of the managed clusters. Empty until the controllers start.
#[derive(Clone, Default)]
pub struct KafkaClusters(Arc<OnceLock<Vec<Store<GuardedCluster>>>>);

impl KafkaClusters {
    /// Sets the caches, one per watched namespace.
    pub fn set_stores(&self, stores: Vec<Store<GuardedCluster>>) {
        // Only the first call has an effect.
        drop(self.0.set(stores));
    }

    /// Whether a cluster is cached, even if it does not parse.
    pub fn contains(&self, namespace: &str, name: &str) -> bool {
        let reference = ObjectRef::<GuardedCluster>::new(name).within(namespace);
        self.0.get().into_iter().flatten().any(|store| store.get(&reference).is_some())
    }

    /// All cached clusters, in arbitrary order.
    pub fn all(&self) -> Vec<Arc<GuardedCluster>> {
        self.0.get().into_iter().flatten().flat_map(Store::state).collect()
    }
}

impl fmt::Debug for KafkaClusters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaClusters").finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ConditionLabels {
    #[prometheus(flatten)]
    of: ClusterLabels,
    condition: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct RolloutLabels {
    #[prometheus(flatten)]
    of: ClusterLabels,
    state: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ListenerLabels {
    #[prometheus(flatten)]
    of: ClusterLabels,
    listener: String,
}

impl Collector for KafkaClusters {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let statuses: Vec<_> = self.all().iter().map(|cluster| read(cluster)).collect();
        let conditions = statuses.iter().flat_map(|(labels, status)| conditions(labels, status.as_ref()));
        gauges(&mut encoder, "condition", "1 if this condition of the KafkaCluster is True", conditions)?;

        let restarts =
            statuses.iter().map(|(labels, status)| (labels.clone(), pending_restarts(status.as_ref())));
        gauges(&mut encoder, "rollout_nodes", "Nodes with a pending restart", restarts)?;

        let listeners =
            statuses.iter().flat_map(|(labels, status)| unauthenticated_listeners(labels, status.as_ref()));
        gauges(
            &mut encoder,
            "listener_open",
            "1 if the listener accepts unauthenticated clients",
            listeners,
        )?;

        let drills = statuses.iter().filter_map(|(labels, status)| {
            let at: jiff::Timestamp = status.as_ref()?.backup.as_ref()?.last_drill.as_ref()?.parse().ok()?;
            Some((labels.clone(), at.as_second()))
        });
        gauges(
            &mut encoder,
            "drill_timestamp_seconds",
            "Time at which the last restore drill ended",
            drills,
        )?;

        let rollouts = statuses.iter().flat_map(|(labels, status)| rollout(labels, status.as_ref()));
        gauges(
            &mut encoder,
            "rollout",
            "1 if the rolling restart is in the state that the state label names",
            rollouts,
        )
    }
}

pub(super) fn gauges<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    all: impl Iterator<Item = (L, i64)>,
) -> Result<(), Error> {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in all {
        ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

/// The cluster's labels and status. The status is `None` if this release cannot parse the cluster.
fn read(cluster: &GuardedCluster) -> (ClusterLabels, Option<KafkaClusterStatus>) {
    let labels =
        ClusterLabels { namespace: cluster.namespace().unwrap_or_default(), cluster: cluster.name_any() };
    (labels, cluster.0.as_ref().ok().map(|parsed| parsed.status.clone().unwrap_or_default()))
}

fn conditions(cluster: &ClusterLabels, status: Option<&KafkaClusterStatus>) -> Vec<(ConditionLabels, i64)> {
    let sample = |condition: &str, is_true| {
        (ConditionLabels { of: cluster.clone(), condition: condition.to_owned() }, i64::from(is_true))
    };
    match status {
        None => vec![sample("Degraded", true)],
        Some(status) => status
            .conditions
            .iter()
            .map(|condition| sample(&condition.type_, condition.status == "True"))
            .collect(),
    }
}

fn unauthenticated_listeners(
    cluster: &ClusterLabels,
    status: Option<&KafkaClusterStatus>,
) -> Vec<(ListenerLabels, i64)> {
    let sample = |(name, stage): (&String, &EnforcementMode)| {
        let listener = name.strip_suffix(".authentication")?.to_owned();
        Some((
            ListenerLabels { of: cluster.clone(), listener },
            i64::from(*stage != EnforcementMode::Enforced),
        ))
    };
    status
        .iter()
        .flat_map(|status| &status.security)
        .flat_map(|security| &security.protections)
        .filter_map(sample)
        .collect()
}

fn pending_restarts(status: Option<&KafkaClusterStatus>) -> i64 {
    let plan = status.and_then(|status| status.plan.as_ref());
    plan.map_or(0, |plan| super::gauge_value(plan.nodes.len()))
}

fn rollout(cluster: &ClusterLabels, status: Option<&KafkaClusterStatus>) -> [(RolloutLabels, i64); 3] {
    let current = status.and_then(|status| status.rollout.as_ref()).map(|rollout| rollout.state);
    [RolloutState::Restarting, RolloutState::Waiting, RolloutState::Held].map(|state| {
        let labels = RolloutLabels { of: cluster.clone(), state: format!("{state:?}") };
        (labels, i64::from(current == Some(state)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::cluster;
    use kube::{
        core::DeserializeGuard,
        runtime::{reflector::store, watcher::Event},
    };
    use prometheus_client::{encoding::text::encode, registry::Registry};
    use serde_json::json;

    #[test]
    fn exports_conditions_and_pending_restarts() {
        let (reader, mut writer) = store();
        let mut cluster = cluster(|_| {});
        cluster.status = serde_json::from_value(json!({
            "conditions": [
                {"type": "Ready", "status": "True", "reason": "Ready", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"},
                {"type": "Degraded", "status": "False", "reason": "AsExpected", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"},
            ],
            "plan": {"id": "a1", "nodes": [{"node": 1, "changes": ["image"]}, {"node": 0, "changes": ["image"]}]},
            "security": {"protections": {"a.authentication": "Trial", "b.authentication": "Enforced"}},
            "rollout": {"state": "Waiting", "node": 1},
        }))
        .unwrap();
        writer.apply_watcher_event(&Event::Apply(DeserializeGuard(Ok(cluster))));

        let clusters = KafkaClusters::default();
        let mut registry = Registry::with_prefix("ottla_operator");
        registry.register_collector(Box::new(clusters.clone()));
        let mut before = String::new();
        encode(&mut before, &registry).unwrap();
        assert!(!before.contains('{'), "nothing is known yet: {before}");

        clusters.set_stores(vec![reader]);
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        let common = r#"namespace="shop",cluster="demo",ottla_cluster="demo""#;
        for (name, label, value) in [
            ("condition", r#",condition="Ready""#, 1),
            ("condition", r#",condition="Degraded""#, 0),
            ("rollout_nodes", "", 2),
            ("listener_open", r#",listener="a""#, 1),
            ("listener_open", r#",listener="b""#, 0),
            ("rollout", r#",state="Waiting""#, 1),
            ("rollout", r#",state="Held""#, 0),
        ] {
            let line = format!("ottla_operator_{name}{{{common}{label}}} {value}\n");
            assert!(text.contains(&line), "{line} in {text}");
        }

        let stripped_text = crate::telemetry::without_cluster(&text);
        let condition = r#"{namespace="shop",ottla_cluster="demo",condition="Ready"} 1"#;
        assert!(stripped_text.contains(condition) && !stripped_text.contains(",cluster="), "{stripped_text}");
        assert_eq!(stripped_text.lines().count(), text.lines().count());
    }
}
