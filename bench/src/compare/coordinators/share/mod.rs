//! Share group workloads (KIP-932). A workload fails unless each group receives every record exactly once.

mod member;

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use ottla_wire::Str;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::{IncrementalAlterConfigsRequest, InitProducerIdRequest};

use self::member::{Member, Offsets};
use super::{Measurements, RETRY_TIMEOUT, Target, call_with_retry, create_topic, produce};
use crate::compare::GIB;
use crate::usage;

const VALUE_BYTES: usize = 1_024;
/// The number of records that fit into the Java producer's 16 KiB batch.
const BATCH_RECORDS: i32 = 15;
/// The partition count of the queue topic. Two members share each partition.
const PARTITIONS: i32 = 8;
const MEMBERS: usize = 16;
/// Batches per partition for each second of `--seconds`: 300,000 records across all partitions.
const BATCHES_PER_SECOND: u64 = 2_500;
const GROUPS: usize = 100;
/// The number of topics in `many_groups`. Each has `TOPIC_PARTITIONS` partitions.
pub(super) const TOPICS: u16 = 100;
const TOPIC_PARTITIONS: i32 = 10;
/// The heartbeat interval while a group is forming.
const JOIN_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The config resource type of a group.
const GROUP_RESOURCE: i8 = 32;

/// A new group drains a topic that was filled in the first round.
pub(super) fn queue(target: &Target) -> anyhow::Result<Measurements> {
    let topics = [Str::from("queue")];
    let batches = i32::try_from(target.duration.as_secs() * BATCHES_PER_SECOND)?;
    if target.round == 0 {
        fill(target, &topics, PARTITIONS, batches)?;
    }

    let name = format!("workers-{}", target.round);
    let mut groups = [Group::new(target, name, MEMBERS, &topics, PARTITIONS, batches)?];
    wait_until_stable(&mut groups)?;

    let client_cpu = || usage::cpu_seconds(std::process::id());
    let records = groups.iter().map(Group::records).sum::<i64>() as f64;
    let before = client_cpu()?;
    let (seconds, cpu) = drain(target, &mut groups)?;
    let client_cpu_utilization = (client_cpu()? - before) / seconds;

    groups.into_iter().flat_map(|group| group.members).try_for_each(Member::close)?;
    Ok(vec![
        (format!("records a second to {MEMBERS} share consumers"), records / seconds),
        ("... CPU-µs a record".into(), cpu * 1e6 / records),
        ("... CPU-s/GiB".into(), cpu * GIB / (records * VALUE_BYTES as f64)),
        ("... % of their own CPU that the consumers use".into(), client_cpu_utilization * 100.0),
    ])
}

/// Measures memory usage with many groups. Each has one member, which fetches one batch per partition and
/// keeps its session open.
pub(super) fn many_groups(target: &Target) -> anyhow::Result<Measurements> {
    let topics: Vec<Str> = (0..TOPICS).map(|index| format!("jobs-{index}").into()).collect();
    fill(target, &topics, TOPIC_PARTITIONS, 1)?;

    let group = |index| {
        let subscribed: Vec<_> =
            topics.iter().cycle().skip(index).take(target.share_topics).cloned().collect();
        Group::new(target, format!("team-{index}"), 1, &subscribed, TOPIC_PARTITIONS, 1)
    };
    let mut groups = (0..GROUPS).map(group).collect::<Result<Vec<_>, _>>()?;
    wait_until_stable(&mut groups)?;
    drain(target, &mut groups)?;

    let total = i32::from(TOPICS) * TOPIC_PARTITIONS;
    let per_group = groups.first().map_or(0, |first| first.partitions);
    let description = format!("{GROUPS} share groups, each on {per_group} of {total} partitions");
    Ok(vec![(format!("RSS MB with {description}"), target.rss_mb()?)])
}

struct Group {
    name: Str,
    members: Vec<Member>,
    /// The total partition count of the subscribed topics.
    partitions: usize,
    /// The end offset of every partition.
    end_offset: i64,
}

impl Group {
    /// Creates a group that reads from the earliest offset. `partitions` is per topic, and `batches` per
    /// partition.
    fn new(
        target: &Target,
        name: String,
        members: usize,
        topics: &[Str],
        partitions: i32,
        batches: i32,
    ) -> anyhow::Result<Self> {
        let name = Str::from(name);
        let earliest = AlterableConfig {
            name: "share.auto.offset.reset".into(),
            value: Some("earliest".into()),
            ..Default::default()
        };
        let resource = AlterConfigsResource {
            resource_type: GROUP_RESOURCE,
            resource_name: name.clone(),
            configs: vec![earliest],
            ..Default::default()
        };
        let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        call_with_retry(&mut target.connect()?, &request, 1, |response| {
            response.responses.first().map_or(-1, |result| result.error_code)
        })?;

        target.find_coordinator(0)?;
        Ok(Self {
            members: (0..members)
                .map(|index| Member::new(target, &name, index, topics))
                .collect::<Result<_, _>>()?,
            name,
            partitions: topics.len() * usize::try_from(partitions)?,
            end_offset: i64::from(batches) * i64::from(BATCH_RECORDS),
        })
    }

    fn records(&self) -> i64 {
        self.partitions as i64 * self.end_offset
    }

    /// Whether all members have the same epoch and at least one partition, and every partition is assigned.
    fn is_stable(&self) -> bool {
        let epochs: BTreeSet<_> = self.members.iter().map(|member| member.epoch).collect();
        let assigned: BTreeSet<_> = self.members.iter().flat_map(|member| &member.assigned).collect();
        let all_assigned = self.members.iter().all(|member| !member.assigned.is_empty());
        epochs.len() == 1 && assigned.len() == self.partitions && all_assigned
    }

    fn check(&self) -> anyhow::Result<()> {
        let mut all = Offsets::new();
        for (partition, ranges) in self.members.iter().flat_map(|member| &member.received) {
            all.entry(*partition).or_default().extend_from_slice(ranges);
        }

        anyhow::ensure!(
            all.len() == self.partitions,
            "{} of {} partitions were read",
            all.len(),
            self.partitions
        );
        all.into_iter().try_for_each(|((_, index), ranges)| {
            check_exactly_once(ranges, self.end_offset).with_context(|| format!("partition {index}"))
        })
    }
}

/// Creates the topics, and writes `batches` batches to each partition.
fn fill(target: &Target, topics: &[Str], partitions: i32, batches: i32) -> anyhow::Result<()> {
    topics.iter().try_for_each(|topic| create_topic(target.address, topic, partitions))?;

    let mut connection = target.connect()?;
    // The producer is idempotent, so a retry cannot shift records away from the offsets encoded in their
    // values.
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let producer = call_with_retry(&mut connection, &request, 5, |response| response.error_code)?;

    let timestamp = i64::try_from(std::time::UNIX_EPOCH.elapsed()?.as_millis())?;
    let batch = |partition, first| {
        let mut batch = BatchBuilder::new(0).producer(producer.producer_id, producer.producer_epoch, first);
        for offset in first..first + BATCH_RECORDS {
            let mut value = value_prefix(partition, offset.into()).to_vec();
            value.resize(VALUE_BYTES, 0);
            batch.push(Record { timestamp, value: Some(value.into()), ..Record::default() });
        }
        batch.build()
    };

    for topic in topics {
        for first in (0..batches).map(|index| index * BATCH_RECORDS) {
            produce(&mut connection, None, topic, (0..partitions).map(|partition| batch(partition, first)))?;
        }
    }
    Ok(())
}

/// The expected value prefix of the record at this partition and offset.
fn value_prefix(partition: i32, offset: i64) -> [u8; 16] {
    ((i128::from(partition) << 64) | i128::from(offset)).to_be_bytes()
}

/// Waits until all groups are stable. Heartbeats early, so that no round waits for the broker's heartbeat
/// interval.
fn wait_until_stable(groups: &mut [Group]) -> anyhow::Result<()> {
    let deadline = Instant::now() + 2 * RETRY_TIMEOUT;
    while let Some(group) = groups.iter().find(|group| !group.is_stable()) {
        anyhow::ensure!(Instant::now() < deadline, "group {} did not become stable", group.name);
        std::thread::sleep(JOIN_HEARTBEAT_INTERVAL);
        for group in groups.iter_mut() {
            let heartbeat = if group.is_stable() { Member::heartbeat_if_due } else { Member::heartbeat };
            group.members.iter_mut().try_for_each(heartbeat)?;
        }
    }
    Ok(())
}

/// Polls with all members until every record is delivered. Returns the seconds until the last delivery, and
/// the broker's CPU-seconds until the last acknowledgment.
fn drain(target: &Target, groups: &mut [Group]) -> anyhow::Result<(f64, f64)> {
    let remaining = AtomicI64::new(groups.iter().map(Group::records).sum());
    let start = Instant::now();
    let consume = |member: &mut Member| {
        let mut last = Duration::ZERO;
        while remaining.load(Ordering::Relaxed) > 0 {
            anyhow::ensure!(start.elapsed() < 2 * RETRY_TIMEOUT, "{remaining:?} records were not delivered");
            let count = member.poll()?;
            if count > 0 {
                last = start.elapsed();
                remaining.fetch_sub(count, Ordering::Relaxed);
            }
        }
        member.commit().map(|()| last)
    };

    let members = groups.iter_mut().flat_map(|group| &mut group.members).collect();
    // If a member fails, stop the others instead of letting them wait for its records.
    let (last_deliveries, _, cpu) = target.run_concurrently(members, |member| {
        consume(member).inspect_err(|_| remaining.store(0, Ordering::Relaxed))
    })?;

    groups.iter().try_for_each(|group| group.check().with_context(|| format!("group {}", group.name)))?;
    Ok((last_deliveries.into_iter().max().unwrap_or_default().as_secs_f64(), cpu))
}

/// Fails unless the ranges cover exactly `0..end`, without overlaps.
fn check_exactly_once(mut ranges: Vec<Range<i64>>, end: i64) -> anyhow::Result<()> {
    ranges.sort_by_key(|range| range.start);
    let mut next = 0;
    for range in ranges {
        anyhow::ensure!(range.start <= next, "offset {next} was not delivered");
        anyhow::ensure!(range.start == next, "offset {} was delivered twice", range.start);
        next = range.end;
    }

    anyhow::ensure!(next == end, "only {next} of {end} records were delivered");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_or_duplicate_record_fails_the_load() {
        let error_for = |ranges: [Range<i64>; 2]| {
            check_exactly_once(ranges.into(), 9).err().map(|error| error.to_string())
        };
        assert_eq!(error_for([4..9, 0..4]), None);
        assert_eq!(error_for([0..4, 5..9]).as_deref(), Some("offset 4 was not delivered"));
        assert_eq!(error_for([0..5, 4..8]).as_deref(), Some("offset 4 was delivered twice"));
        assert_eq!(error_for([0..4, 4..8]).as_deref(), Some("only 8 of 9 records were delivered"));
    }
}
