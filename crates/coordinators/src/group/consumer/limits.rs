//! Settings specific to consumer groups.

use ottla_config::Config;

use super::assignor::Assignor;

/// The assignor, regex and migration settings of a consumer group.
#[derive(Debug, Clone, Copy)]
pub struct ConsumerSettings {
    /// `consumer.assignor.offload.enable`.
    pub offloads_assignor: bool,
    /// `group.consumer.regex.refresh.interval.ms`.
    pub regex_refresh_ms: i32,
    /// `group.max.size`.
    pub classic_max_size: usize,
    /// Whether `group.consumer.migration.policy` allows upgrading a non-empty classic group.
    pub allows_upgrade: bool,
    /// Whether the migration policy allows downgrading a non-empty consumer group.
    pub allows_downgrade: bool,
    /// `group.consumer.assignors`. The first is the default.
    pub assignors: [Option<Assignor>; 2],
}

impl ConsumerSettings {
    /// Reads the settings from the broker config.
    pub fn from_config(config: &Config) -> Self {
        let consumer = &config.group.consumer;
        let mut known = consumer.assignors.iter().filter_map(|name| Assignor::from_config(name));
        let assignors = match known.next() {
            Some(first) => [Some(first), known.find(|other| *other != first)],
            None => [Some(Assignor::Uniform), Some(Assignor::Range)],
        };

        Self {
            offloads_assignor: consumer.offloads_assignor,
            regex_refresh_ms: consumer.regex_refresh_interval_ms,
            classic_max_size: usize::try_from(config.group.max_size).unwrap_or(1),
            allows_upgrade: consumer.allows_upgrade,
            allows_downgrade: consumer.allows_downgrade,
            assignors,
        }
    }

    /// The assignors that members may request.
    pub fn assignors(&self) -> impl DoubleEndedIterator<Item = Assignor> + use<> {
        self.assignors.into_iter().flatten()
    }
}
