//! Decides what has to change in the configuration of running brokers. It compares what the spec asks for
//! with what each broker has, and removes only what the spec has set before.

use crate::{
    cluster::spec::{ValidatedCluster, configuration},
    kafka::{ConfigChange, configs},
};
use ottla_api::{cluster::LiveStatus, ids::NodeId};
use ottla_quorum::{MetadataImage, image::ConfigResource};
use std::collections::{BTreeMap, BTreeSet};

/// The logger above all others. It always has a level: where nobody asks for one, this.
const ROOT: (&str, &str) = ("root", "INFO");

/// Values by key.
pub type Values = BTreeMap<String, String>;

/// What running nodes are to have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    /// All of them.
    pub all: Values,
    /// Each by itself, over that.
    pub own: BTreeMap<NodeId, Values>,
    /// Levels of loggers, the same on all nodes.
    pub loggers: Values,
}

/// What one running node has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Present {
    /// Set for all brokers, as far as this one knows.
    pub all: Values,
    /// Set for this one.
    pub own: Values,
    /// The levels of its loggers.
    pub loggers: Values,
}

/// Changes by what they are made to.
pub type Changes = BTreeMap<ConfigResource, Vec<ConfigChange>>;

impl Wanted {
    /// What the spec asks for.
    pub fn of(cluster: &ValidatedCluster) -> Self {
        Self {
            all: configuration::live(cluster),
            own: cluster.brokers().map(|node| (node.id, configuration::live_of(node))).collect(),
            loggers: cluster.loggers.clone(),
        }
    }

    /// What is remembered of it.
    pub fn record(&self) -> LiveStatus {
        let keys: BTreeSet<_> = self.own.values().chain([&self.all]).flat_map(Values::keys).collect();
        LiveStatus {
            config: keys.into_iter().cloned().collect(),
            loggers: self.loggers.keys().cloned().collect(),
        }
    }
}

impl Present {
    /// What the metadata says about a broker; levels are no part of it.
    pub fn in_image(image: &MetadataImage, id: NodeId) -> Self {
        let values = |of: &BTreeMap<ottla_wire::Str, ottla_wire::Str>| {
            of.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
        };
        let all = image.configs.default_broker();
        let own = image.configs.broker(id.0);
        Self { all: values(&all), own: values(&own), loggers: Values::new() }
    }
}

/// Both records, each name once.
pub fn both(left: &LiveStatus, right: &LiveStatus) -> LiveStatus {
    let union = |left: &[String], right: &[String]| {
        left.iter().chain(right).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    };
    LiveStatus { config: union(&left.config, &right.config), loggers: union(&left.loggers, &right.loggers) }
}

/// What differs in the nodes that are `present`. A key in `record` is the spec's wherever it is set: what the
/// spec does not say about it goes.
pub fn plan(wanted: &Wanted, record: &LiveStatus, present: &BTreeMap<NodeId, Present>) -> Changes {
    let is_ours = |key: &str| record.config.iter().any(|ours| ours == key);
    let mut changes: BTreeMap<ConfigResource, BTreeMap<String, Option<String>>> = BTreeMap::new();
    let mut differ = |resource, wanted, present, is_ours: &dyn Fn(&str) -> bool| {
        changes.entry(resource).or_default().extend(configs::changes(wanted, present, is_ours));
    };
    for (id, has) in present {
        differ(configs::loggers(id.0), &wanted.loggers, &has.loggers, &|_| false);
        // A controller alone has levels and nothing else.
        if let Some(own) = wanted.own.get(id) {
            differ(ConfigResource::default_broker(), &wanted.all, &has.all, &is_ours);
            differ(ConfigResource::broker(id.0), own, &has.own, &is_ours);
        }
    }
    changes.retain(|_, of_it| !of_it.is_empty());
    changes.into_iter().map(|(resource, of_it)| (resource, of_it.into_iter().collect())).collect()
}

/// Levels that are not asked for any more. A logger without one of its own shows that of the one above, so
/// that nobody sees whether this has happened: it is done as long as they are in `record`.
pub fn given_back(wanted: &Wanted, record: &LiveStatus, present: &BTreeMap<NodeId, Present>) -> Changes {
    let gone = record.loggers.iter().filter(|name| !wanted.loggers.contains_key(*name));
    let gone = gone.map(|name| (name.clone(), (name == ROOT.0).then(|| ROOT.1.to_owned())));
    let gone: Vec<_> = gone.collect();
    let all = present.keys().filter(|_| !gone.is_empty());
    all.map(|id| (configs::loggers(id.0), gone.clone())).collect()
}

/// Changes in words.
pub fn told(resource: &ConfigResource, changes: &[ConfigChange]) -> String {
    let one = |(key, value): &ConfigChange| match value {
        Some(value) => format!("{key}={value}"),
        None => format!("{key} reset to its default"),
    };
    format!("{}: {}", configs::words(resource), changes.iter().map(one).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests;
