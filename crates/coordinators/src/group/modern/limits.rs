//! The settings of a group: its own configs within the broker's bounds, over the broker's.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use ottla_config::{Bounds, Membership};
use ottla_quorum::MetadataImage;
use ottla_quorum::image::{ConfigResource, resource_type};

use super::Kind;
use crate::group::Str;

/// The settings of one group at one time. Their keys begin with the name of its kind.
#[derive(Debug, Clone)]
pub struct Limits<K: Kind> {
    /// `session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// `max.size`.
    pub max_size: usize,
    /// Those that only this kind has.
    pub own: K::Limits,
}

/// The settings with which a broker was started.
#[derive(Debug, Clone)]
pub struct NodeLimits<K: Kind> {
    node_id: i32,
    /// Those of a group without configs.
    pub usual: Limits<K>,
    /// The bounds of a group's own session timeout, heartbeat interval and assignment interval.
    bounds: [Bounds; 3],
}

impl<K: Kind> NodeLimits<K> {
    /// The settings of the broker `node_id`.
    pub fn new(node_id: i32, config: &Membership, own: K::Limits) -> Self {
        let usual = Limits {
            session_timeout_ms: config.session_timeout_ms,
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            assignment_interval_ms: config.assignment_interval_ms,
            max_size: usize::try_from(config.max_size).unwrap_or(1),
            own,
        };
        let bounds = [config.session_timeouts, config.heartbeat_intervals, config.assignment_intervals];
        Self { node_id, usual, bounds }
    }

    /// The settings of a group.
    pub fn of_group(&self, group: &Str, image: &MetadataImage) -> Limits<K> {
        let mut limits = self.usual.clone();
        let configs = Configs::of(K::NAME, group, self.node_id, image);
        let [sessions, heartbeats, assignments] = self.bounds;
        configs.of_broker("assignment.interval.ms", &mut limits.assignment_interval_ms);
        configs.within("assignment.interval.ms", assignments, &mut limits.assignment_interval_ms);
        configs.within("session.timeout.ms", sessions, &mut limits.session_timeout_ms);
        configs.within("heartbeat.interval.ms", heartbeats, &mut limits.heartbeat_interval_ms);
        K::configure(&mut limits.own, &configs);
        limits
    }
}

type Values = BTreeMap<Str, Str>;

/// The dynamic configs that bear on a group. Keys are named without the kind.
#[derive(Debug)]
pub struct Configs<'a> {
    kind: &'static str,
    /// Those of all brokers, then those of this one.
    brokers: [Arc<Values>; 2],
    group: Option<&'a Values>,
}

impl<'a> Configs<'a> {
    /// Those of a group of this kind on the broker `node_id`.
    pub fn of(kind: &'static str, group: &Str, node_id: i32, image: &'a MetadataImage) -> Self {
        let resource = ConfigResource { resource_type: resource_type::GROUP, name: group.clone() };
        let brokers = [image.configs.default_broker(), image.configs.broker(node_id)];
        Self { kind, brokers, group: image.configs.get(&resource).map(AsRef::as_ref) }
    }

    /// The group's value of a key, as it is written.
    pub fn text(&self, key: &str) -> Option<&'a Str> {
        self.group?.get(&*format!("{}.{key}", self.kind))
    }

    /// Takes over the broker's value, if it has one.
    pub fn of_broker<T: FromStr>(&self, key: &str, setting: &mut T) {
        for values in self.brokers.iter().filter(|values| !values.is_empty()) {
            take(values.get(&*format!("group.{}.{key}", self.kind)), setting);
        }
    }

    /// Takes over the group's value, if it has one.
    pub fn of_group<T: FromStr>(&self, key: &str, setting: &mut T) {
        take(self.text(key), setting);
    }

    /// The same for a number. One outside of this broker's bounds counts as the bound (KIP-1240).
    pub fn within(&self, key: &str, bounds: Bounds, setting: &mut i32) {
        *setting = self.text(key).and_then(parsed).map_or(*setting, |value| bounds.nearest(value));
    }
}

fn take<T: FromStr>(text: Option<&Str>, setting: &mut T) {
    if let Some(value) = text.and_then(parsed) {
        *setting = value;
    }
}

fn parsed<T: FromStr>(text: &Str) -> Option<T> {
    text.trim().to_ascii_lowercase().parse().ok()
}
