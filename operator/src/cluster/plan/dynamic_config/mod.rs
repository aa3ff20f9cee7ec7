//! Plans dynamic configuration changes by comparing the spec with each broker's current configuration. Resets
//! only properties that were set from the spec earlier.

use crate::{
    cluster::{
        build::properties,
        spec::{ValidatedCluster, configuration},
    },
    kafka::{ConfigChange, configs},
};
use ottla_api::{cluster::LiveStatus, ids::NodeId};
use ottla_quorum::{MetadataImage, image::ConfigResource, min_isr};
use std::collections::{BTreeMap, BTreeSet};

/// The root logger and its default level. It always has a level, so it is reset to this one.
const ROOT: (&str, &str) = ("root", "INFO");

/// Values by key.
pub type Values = BTreeMap<String, String>;

/// The desired dynamic configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredConfig {
    /// The cluster-wide defaults.
    pub cluster_wide: Values,
    /// The per-broker overrides.
    pub per_broker: BTreeMap<NodeId, Values>,
    /// Log levels, which are the same on all nodes.
    pub loggers: Values,
}

/// The current dynamic configuration of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CurrentConfig {
    /// The cluster-wide defaults, as this node sees them.
    pub cluster_wide: Values,
    /// This broker's overrides.
    pub per_broker: Values,
    /// The node's log levels.
    pub loggers: Values,
}

/// Changes by config resource.
pub type Changes = BTreeMap<ConfigResource, Vec<ConfigChange>>;

impl DesiredConfig {
    /// Reads the desired configuration from the spec.
    pub fn of(cluster: &ValidatedCluster) -> Self {
        Self {
            cluster_wide: configuration::dynamic_properties(cluster),
            per_broker: cluster
                .brokers()
                .map(|node| (node.id, configuration::node_dynamic_properties(node)))
                .collect(),
            loggers: cluster.loggers.clone(),
        }
    }

    /// Like [`Self::of`], in a form that the cluster accepts. With eligible leader replicas, there is only a
    /// cluster-wide `min.insync.replicas`, and it cannot be deleted. It then gets the highest value that the
    /// spec or the operator's default gives any broker.
    pub fn for_metadata(
        cluster: &ValidatedCluster,
        managed_keys: &LiveStatus,
        image: Option<&MetadataImage>,
    ) -> Self {
        let mut desired = Self::of(cluster);
        // Without the metadata, assume whatever cannot leave a broker below its value.
        let has_overrides = desired.per_broker.values().any(|values| values.contains_key(min_isr::KEY));
        let has_elr = image.map_or(has_overrides, |image| image.features.is_elr_enabled());
        if !has_elr || !managed_keys.config.iter().any(|key| key == min_isr::KEY) {
            return desired;
        }

        let parse = |value: String| value.trim().parse::<usize>().ok();
        let common = desired.cluster_wide.remove(min_isr::KEY).and_then(parse);
        let common = common.unwrap_or_else(|| properties::min_insync_replicas(cluster));
        let of_broker = |values: &mut Values| values.remove(min_isr::KEY).and_then(parse).unwrap_or(common);
        let highest = desired.per_broker.values_mut().map(of_broker).max().unwrap_or(common);
        desired.cluster_wide.insert(min_isr::KEY.to_owned(), highest.to_string());
        desired
    }

    /// The property and logger names that the spec manages, for `status.live`.
    pub fn managed_keys(&self) -> LiveStatus {
        let keys: BTreeSet<_> =
            self.per_broker.values().chain([&self.cluster_wide]).flat_map(Values::keys).collect();
        LiveStatus {
            config: keys.into_iter().cloned().collect(),
            loggers: self.loggers.keys().cloned().collect(),
        }
    }
}

impl CurrentConfig {
    /// Reads a broker's configuration from the metadata, which does not include log levels.
    pub fn in_image(image: &MetadataImage, id: NodeId) -> Self {
        let values = |of: &BTreeMap<ottla_wire::Str, ottla_wire::Str>| {
            of.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
        };
        let defaults = image.configs.default_broker();
        let overrides = image.configs.broker(id.0);
        Self { cluster_wide: values(&defaults), per_broker: values(&overrides), loggers: Values::new() }
    }
}

/// The union of two sets of managed keys.
pub fn merge_managed_keys(left: &LiveStatus, right: &LiveStatus) -> LiveStatus {
    let union = |left: &[String], right: &[String]| {
        left.iter().chain(right).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    };
    LiveStatus { config: union(&left.config, &right.config), loggers: union(&left.loggers, &right.loggers) }
}

/// Computes the changes for the nodes in `current_configs`. The spec owns every property in `managed_keys`,
/// both cluster-wide and per broker, so values that are not in the spec are deleted.
pub fn plan(
    desired: &DesiredConfig,
    managed_keys: &LiveStatus,
    current_configs: &BTreeMap<NodeId, CurrentConfig>,
) -> Changes {
    let is_managed = |key: &str| managed_keys.config.iter().any(|managed| managed == key);
    let mut changes: BTreeMap<ConfigResource, BTreeMap<String, Option<String>>> = BTreeMap::new();
    let mut add_diff = |resource, desired, current_configs, is_managed: &dyn Fn(&str) -> bool| {
        changes.entry(resource).or_default().extend(configs::changes(desired, current_configs, is_managed));
    };

    for (id, current) in current_configs {
        add_diff(configs::loggers(id.0), &desired.loggers, &current.loggers, &|_| false);
        // A dedicated controller has only log levels.
        if let Some(overrides) = desired.per_broker.get(id) {
            add_diff(
                ConfigResource::default_broker(),
                &desired.cluster_wide,
                &current.cluster_wide,
                &is_managed,
            );
            add_diff(ConfigResource::broker(id.0), overrides, &current.per_broker, &is_managed);
        }
    }

    changes.retain(|_, entries| !entries.is_empty());
    changes.into_iter().map(|(resource, entries)| (resource, entries.into_iter().collect())).collect()
}

/// Resets the log levels that were removed from the spec. A logger without its own level reports its
/// parent's, so a reset cannot be verified. It is repeated for as long as the logger is in `managed_keys`.
pub fn logger_resets(
    desired: &DesiredConfig,
    managed_keys: &LiveStatus,
    current_configs: &BTreeMap<NodeId, CurrentConfig>,
) -> Changes {
    let removed = managed_keys.loggers.iter().filter(|name| !desired.loggers.contains_key(*name));
    let removed = removed.map(|name| (name.clone(), (name == ROOT.0).then(|| ROOT.1.to_owned())));
    let removed: Vec<_> = removed.collect();
    let all = current_configs.keys().filter(|_| !removed.is_empty());
    all.map(|id| (configs::loggers(id.0), removed.clone())).collect()
}

/// Describes changes for logs and events.
pub fn describe_changes(resource: &ConfigResource, changes: &[ConfigChange]) -> String {
    let describe = |(key, value): &ConfigChange| match value {
        Some(value) => format!("{key}={value}"),
        None => format!("{key} reset to its default"),
    };
    format!(
        "{}: {}",
        configs::describe_resource(resource),
        changes.iter().map(describe).collect::<Vec<_>>().join(", ")
    )
}

#[cfg(test)]
mod tests;
