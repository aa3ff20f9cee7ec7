//! The settings that only consumer groups have.

use ottla_config::Config;

use super::assignor::Assignor;

/// See the module's documentation.
#[derive(Debug, Clone, Copy)]
pub struct OwnLimits {
    /// `consumer.assignor.offload.enable`.
    pub offloads_assignor: bool,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub expression_refresh_ms: i32,
    /// `group.max.size`.
    pub classic_max_size: usize,
    /// `group.consumer.migration.policy` lets a classic group with members become a consumer group.
    pub upgrades: bool,
    /// It lets a consumer group with members become a classic group.
    pub downgrades: bool,
    /// `group.consumer.assignors`. The first is the default.
    pub assignors: [Option<Assignor>; 2],
}

impl OwnLimits {
    /// Those in the node's configuration.
    pub fn of(config: &Config) -> Self {
        let own = &config.group.consumer;
        let mut known = own.assignors.iter().filter_map(|name| Assignor::configured(name));
        let assignors = match known.next() {
            Some(first) => [Some(first), known.find(|other| *other != first)],
            None => [Some(Assignor::Uniform), Some(Assignor::Range)],
        };
        Self {
            offloads_assignor: own.offloads_assignor,
            expression_refresh_ms: own.regex_refresh_interval_ms,
            classic_max_size: usize::try_from(config.group.max_size).unwrap_or(1),
            upgrades: own.upgrades,
            downgrades: own.downgrades,
            assignors,
        }
    }

    /// The assignors that members may ask for.
    pub fn assignors(&self) -> impl DoubleEndedIterator<Item = Assignor> + use<> {
        self.assignors.into_iter().flatten()
    }
}
