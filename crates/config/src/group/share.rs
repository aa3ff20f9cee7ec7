//! The settings for share groups (KIP-932) and the share coordinator's state topic.

use super::{Bounds, Membership};
use crate::reader::Reader;

/// `group.share.*`. Times are milliseconds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareGroups {
    /// Sessions, heartbeats and size.
    pub membership: Membership,
    /// `group.share.delivery.count.limit`, and the allowed range for a group's override.
    pub delivery_limit: (i32, Bounds),
    /// `group.share.record.lock.duration.ms`, and the allowed range for a group's override.
    pub lock_ms: (i32, Bounds),
    /// `group.share.partition.max.record.locks`, and the allowed range for a group's override.
    pub max_locks: (i32, Bounds),
    /// `group.share.max.share.sessions`.
    pub max_sessions: i32,
    /// `errors.deadletterqueue.topic.name.prefix`.
    pub dead_letter_prefix: String,
    /// `errors.deadletterqueue.auto.create.topics.enable`.
    pub creates_dead_letter_topics: bool,
    /// `share.coordinator.*`.
    pub coordinator: ShareCoordinator,
}

/// The settings for the share coordinator and `__share_group_state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareCoordinator {
    /// `share.coordinator.state.topic.num.partitions`.
    pub num_partitions: i32,
    /// `share.coordinator.state.topic.replication.factor`, if it is set.
    pub replication_factor: Option<i16>,
    /// `share.coordinator.state.topic.min.isr`, if it is set.
    pub min_isr: Option<i32>,
    /// `share.coordinator.state.topic.segment.bytes`.
    pub segment_bytes: i32,
    /// `share.coordinator.state.topic.compression.codec`.
    pub compression: ottla_wire::batch::Compression,
    /// `share.coordinator.load.buffer.size`.
    pub load_buffer_bytes: i32,
    /// `share.coordinator.write.timeout.ms`.
    pub write_timeout_ms: i32,
    /// `share.coordinator.snapshot.update.records.per.snapshot`.
    pub updates_per_snapshot: i32,
    /// `share.coordinator.state.topic.prune.interval.ms`.
    pub prune_interval_ms: i32,
}

impl ShareGroups {
    pub(crate) fn read(read: &Reader<'_>) -> Self {
        let bounded = |name| (read.number(&format!("group.share.{name}")), Bounds::read(read, "share", name));
        Self {
            membership: Membership::read(read, "share"),
            delivery_limit: bounded("delivery.count.limit"),
            lock_ms: bounded("record.lock.duration.ms"),
            max_locks: bounded("partition.max.record.locks"),
            max_sessions: read.number("group.share.max.share.sessions"),
            dead_letter_prefix: read.text("errors.deadletterqueue.topic.name.prefix"),
            creates_dead_letter_topics: read.flag("errors.deadletterqueue.auto.create.topics.enable"),
            coordinator: ShareCoordinator::read(read),
        }
    }
}

impl ShareCoordinator {
    fn read(read: &Reader<'_>) -> Self {
        let replicas = "share.coordinator.state.topic.replication.factor";
        let min_isr = "share.coordinator.state.topic.min.isr";
        Self {
            num_partitions: read.number("share.coordinator.state.topic.num.partitions"),
            replication_factor: read.is_set(replicas).then(|| read.number(replicas)),
            min_isr: read.is_set(min_isr).then(|| read.number(min_isr)),
            segment_bytes: read.number("share.coordinator.state.topic.segment.bytes"),
            load_buffer_bytes: read.number("share.coordinator.load.buffer.size"),
            compression: read.codec("share.coordinator.state.topic.compression.codec"),
            write_timeout_ms: read.number("share.coordinator.write.timeout.ms"),
            updates_per_snapshot: read.number("share.coordinator.snapshot.update.records.per.snapshot"),
            prune_interval_ms: read.number("share.coordinator.state.topic.prune.interval.ms"),
        }
    }
}

/// `share.auto.offset.reset`: where a share group starts to consume a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OffsetReset {
    /// At the latest offset.
    #[default]
    Latest,
    /// At the earliest offset.
    Earliest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    /// Parses the config value.
    pub fn parse(text: &str) -> Option<Self> {
        match text.trim() {
            "latest" => Some(Self::Latest),
            "earliest" => Some(Self::Earliest),
            other => duration_ms(other.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses the `PnDTnHnMn.nS` format of Java's `Duration`.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|rest| !rest.is_empty() && !rest.ends_with('T'))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    sum(days, &[('D', 86_400_000)])?.checked_add(sum(time, &[('H', 3_600_000), ('M', 60_000), ('S', 1_000)])?)
}

/// Adds up numbers that are each followed by a unit, in the order of `units`.
fn sum(mut text: &str, units: &[(char, i64)]) -> Option<i64> {
    let digits =
        |text: &str| text.bytes().all(|byte| byte.is_ascii_digit()).then(|| text.parse::<i64>().ok())?;

    let mut total = 0_i64;
    for (unit, ms) in units {
        let Some((number, rest)) = text.split_once(*unit) else { continue };
        let (whole, fraction) =
            number.split_once(['.', ',']).filter(|_| *unit == 'S').unwrap_or((number, ""));
        let thousandths = digits(&format!("{fraction:0<9}")).filter(|_| fraction.len() <= 9)? / 1_000_000;
        total = total.checked_add(digits(whole)?.checked_mul(*ms)?)?.checked_add(thousandths)?;
        text = rest;
    }

    text.is_empty().then_some(total)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_java_durations() {
        let read = |text: &str| OffsetReset::parse(&format!("by_duration:{text}"));
        for (text, ms) in
            [("P1D", 86_400_000), ("pt1h2m", 3_720_000), ("PT1.5S", 1_500), ("P1DT1S", 86_401_000)]
        {
            assert_eq!(read(text), Some(OffsetReset::ByDuration(ms)), "{text}");
        }

        for text in ["", "P", "PT", "P1H", "PT1S1M", "-PT1S", "PT-1S", "PT1.5H", "P1W", "P999999999999999D"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
