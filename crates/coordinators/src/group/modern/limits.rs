//! Resolves a group's settings. Group configs override broker configs, within the broker's bounds.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use ottla_config::{Bounds, Membership};
use ottla_quorum::MetadataImage;
use ottla_quorum::image::{ConfigResource, resource_type};

use super::ModernGroupType;
use crate::group::Str;

/// The effective settings of a group. The property names are prefixed with the group type.
#[derive(Debug, Clone)]
pub struct GroupSettings<K: ModernGroupType> {
    /// `session.timeout.ms`.
    pub session_timeout_ms: i32,
    /// `heartbeat.interval.ms`.
    pub heartbeat_interval_ms: i32,
    /// `assignment.interval.ms`.
    pub assignment_interval_ms: i32,
    /// `max.size`.
    pub max_size: usize,
    /// Settings specific to the group type.
    pub type_specific: K::Settings,
}

/// The static broker settings for one group type.
#[derive(Debug, Clone)]
pub struct BrokerGroupSettings<K: ModernGroupType> {
    node_id: i32,
    /// The settings of a group without overrides.
    pub defaults: GroupSettings<K>,
    /// The bounds for overrides of the session timeout, heartbeat interval and assignment interval.
    bounds: [Bounds; 3],
}

impl<K: ModernGroupType> BrokerGroupSettings<K> {
    /// The settings of the broker `node_id`.
    pub fn new(node_id: i32, config: &Membership, type_specific: K::Settings) -> Self {
        let defaults = GroupSettings {
            session_timeout_ms: config.session_timeout_ms,
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            assignment_interval_ms: config.assignment_interval_ms,
            max_size: usize::try_from(config.max_size).unwrap_or(1),
            type_specific,
        };
        let bounds = [config.session_timeouts, config.heartbeat_intervals, config.assignment_intervals];
        Self { node_id, defaults, bounds }
    }

    /// Resolves a group's effective settings.
    pub fn for_group(&self, group: &Str, image: &MetadataImage) -> GroupSettings<K> {
        let mut settings = self.defaults.clone();
        let configs = DynamicGroupConfigs::of(K::NAME, group, self.node_id, image);
        let [sessions, heartbeats, assignments] = self.bounds;

        configs.apply_broker_override("assignment.interval.ms", &mut settings.assignment_interval_ms);
        configs.apply_clamped_override(
            "assignment.interval.ms",
            assignments,
            &mut settings.assignment_interval_ms,
        );
        configs.apply_clamped_override("session.timeout.ms", sessions, &mut settings.session_timeout_ms);
        configs.apply_clamped_override(
            "heartbeat.interval.ms",
            heartbeats,
            &mut settings.heartbeat_interval_ms,
        );
        K::configure(&mut settings.type_specific, &configs);
        settings
    }
}

type Values = BTreeMap<Str, Str>;

/// The dynamic configs that apply to a group. Methods take property names without the group type prefix.
#[derive(Debug)]
pub struct DynamicGroupConfigs<'a> {
    kind: &'static str,
    /// The cluster-wide defaults, then this broker's overrides.
    brokers: [Arc<Values>; 2],
    group: Option<&'a Values>,
}

impl<'a> DynamicGroupConfigs<'a> {
    /// Looks up the configs for a group of type `kind` on broker `node_id`.
    pub fn of(kind: &'static str, group: &Str, node_id: i32, image: &'a MetadataImage) -> Self {
        let resource = ConfigResource { resource_type: resource_type::GROUP, name: group.clone() };
        let brokers = [image.configs.default_broker(), image.configs.broker(node_id)];
        Self { kind, brokers, group: image.configs.get(&resource).map(AsRef::as_ref) }
    }

    /// The raw value of a group config.
    pub fn text(&self, key: &str) -> Option<&'a Str> {
        self.group?.get(&*format!("{}.{key}", self.kind))
    }

    /// Overrides `setting` with the dynamic broker config, if set.
    pub fn apply_broker_override<T: FromStr>(&self, key: &str, setting: &mut T) {
        for values in self.brokers.iter().filter(|values| !values.is_empty()) {
            override_if_valid(values.get(&*format!("group.{}.{key}", self.kind)), setting);
        }
    }

    /// Overrides `setting` with the group config, if set.
    pub fn apply_group_override<T: FromStr>(&self, key: &str, setting: &mut T) {
        override_if_valid(self.text(key), setting);
    }

    /// Overrides `setting` with the group config, clamped to this broker's bounds (KIP-1240).
    pub fn apply_clamped_override(&self, key: &str, bounds: Bounds, setting: &mut i32) {
        *setting = self.text(key).and_then(parse_value).map_or(*setting, |value| bounds.clamp_value(value));
    }
}

fn override_if_valid<T: FromStr>(text: Option<&Str>, setting: &mut T) {
    if let Some(value) = text.and_then(parse_value) {
        *setting = value;
    }
}

fn parse_value<T: FromStr>(text: &Str) -> Option<T> {
    text.trim().to_ascii_lowercase().parse().ok()
}
