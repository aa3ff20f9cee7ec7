//! Consumer group workloads (KIP-848). Like the Java and librdkafka consumers, members heartbeat at the
//! broker's interval, and immediately after an assignment change. They revoke and accept partitions
//! instantly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ottla_wire::messages::ConsumerGroupHeartbeatRequest;
use ottla_wire::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_wire::{Str, Uuid};

use super::{Measurements, RETRY_TIMEOUT, TOPIC, Target, call_with_retry, create_topic};
use crate::connection::Connection;

const WIDE_TOPIC: &str = "wide";
const PARTITIONS: usize = 900;
const MEMBERS: usize = 100;
/// The delay between member starts.
const START_INTERVAL: Duration = Duration::from_millis(20);
/// The delay between member restarts.
const RESTART_INTERVAL: Duration = Duration::from_millis(100);
const GROUPS: usize = 1_000;
const GROUP_MEMBERS: usize = 10;
/// The duration of each phase of `many_groups`: first the groups stabilize, then they idle.
const PHASE_DURATION: Duration = Duration::from_secs(30);

/// A group grows from one member to a hundred. Then each of them is replaced, at a fixed pace.
pub(super) fn rebalances(target: &Target) -> anyhow::Result<Measurements> {
    target.find_coordinator(0)?;
    if target.round == 0 {
        create_topic(target.address, WIDE_TOPIC, i32::try_from(PARTITIONS)?)?;
    }

    let group = Str::from(format!("wide-{}", target.round));
    let mut members = Members::new(target, WIDE_TOPIC)?;
    members.join(&group, 0);
    members.run_until_balanced()?;

    let growing = members.measure(&format!("1 to {MEMBERS} members"), |members| {
        (1..MEMBERS).try_for_each(|index| {
            members.join(&group, index);
            members.run_for(START_INTERVAL)
        })
    })?;
    let restarting = members.measure("their restart at a fixed pace", |members| {
        members.replace_all(&group, |members| members.run_for(RESTART_INTERVAL))
    })?;

    (MEMBERS..2 * MEMBERS).try_for_each(|index| members.leave(index))?;
    Ok([growing, restarting].concat())
}

/// A hundred members are replaced one by one, each as soon as the group is stable again.
pub(super) fn rolling_restart(target: &Target) -> anyhow::Result<Measurements> {
    target.find_coordinator(0)?;
    create_topic(target.address, WIDE_TOPIC, i32::try_from(PARTITIONS)?)?;

    let group = Str::from_static("rolled");
    let mut members = Members::new(target, WIDE_TOPIC)?;
    (0..MEMBERS).for_each(|index| members.join(&group, index));
    members.run_until_balanced()?;

    members.measure(&format!("rolling restart of {MEMBERS} members"), |members| {
        members.replace_all(&group, Members::run_until_balanced)
    })
}

/// Forms a thousand groups concurrently, and then leaves them idle.
pub(super) fn many_groups(target: &Target) -> anyhow::Result<Measurements> {
    const CLIENTS: usize = 8;
    target.find_coordinator(0)?;

    let mut clients = (0..CLIENTS).map(|_| Members::new(target, TOPIC)).collect::<Result<Vec<_>, _>>()?;
    for (group, client) in (0..GROUPS).zip((0..CLIENTS).cycle()) {
        let name = Str::from(format!("small-{group}"));
        let members = clients.get_mut(client);
        if let Some(client_members) = members {
            (0..GROUP_MEMBERS).for_each(|index| client_members.join(&name, group * GROUP_MEMBERS + index));
        }
    }

    let label = format!("{GROUPS} groups of {GROUP_MEMBERS}");
    let mut measurements = Measurements::new();
    for phase in ["form", "rest"] {
        let (_, _, cpu) = target
            .run_concurrently(clients.iter_mut().collect(), |members| members.run_for(PHASE_DURATION))?;
        measurements.push((format!("CPU-s while {label} {phase} for {PHASE_DURATION:?}"), cpu));
    }

    measurements.push((format!("RSS MB with {label}"), target.rss_mb()?));
    Ok(measurements)
}

#[derive(Default)]
struct Member {
    group: Str,
    epoch: i32,
    topic_id: Uuid,
    partitions: BTreeSet<i32>,
    /// Whether the member has reported its current partitions to the coordinator.
    assignment_reported: bool,
}

/// Group members that share a connection. Tracks how long partitions have no owner.
struct Members {
    connection: Connection,
    topic: &'static str,
    members: BTreeMap<usize, Member>,
    heartbeats_due: BTreeSet<(Instant, usize)>,
    unassigned_since: BTreeMap<i32, Instant>,
    unassigned_durations: Vec<Duration>,
}

impl Members {
    fn new(target: &Target, topic: &'static str) -> anyhow::Result<Self> {
        let (members, heartbeats_due, unassigned_since, unassigned_durations) = Default::default();
        Ok(Self {
            connection: target.connect()?,
            topic,
            members,
            heartbeats_due,
            unassigned_since,
            unassigned_durations,
        })
    }

    /// Applies `change`. Measures the time until the assignment is balanced, and how long partitions have no
    /// owner.
    fn measure(
        &mut self,
        label: &str,
        change: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<Measurements> {
        // Long enough for the group to stabilize on either broker.
        self.run_for(Duration::from_secs(12))?;
        self.unassigned_durations.clear();

        let start = Instant::now();
        change(self)?;
        self.run_until_balanced()?;

        let longest = self.unassigned_durations.iter().max().copied().unwrap_or_default();
        Ok(vec![
            (format!("{label}: s until all are stable"), start.elapsed().as_secs_f64()),
            (
                format!("{label}: partition-seconds unread"),
                self.unassigned_durations.iter().sum::<Duration>().as_secs_f64(),
            ),
            (format!("{label}: longest gap of a partition, s"), longest.as_secs_f64()),
        ])
    }

    fn join(&mut self, group: &Str, index: usize) {
        self.members.insert(index, Member { group: group.clone(), ..Member::default() });
        self.heartbeats_due.insert((Instant::now(), index));
    }

    fn leave(&mut self, index: usize) -> anyhow::Result<()> {
        let Some(member) = self.members.remove(&index) else { return Ok(()) };
        self.unassigned_since.extend(member.partitions.iter().map(|partition| (*partition, Instant::now())));
        let request =
            heartbeat_request(&Member { epoch: -1, assignment_reported: true, ..member }, index, self.topic);
        call_with_retry(&mut self.connection, &request, 1, |response| response.error_code).map(drop)
    }

    /// Replaces the members one by one, calling `pause` after each.
    fn replace_all(&mut self, group: &Str, pause: fn(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        (0..MEMBERS).try_for_each(|index| {
            self.leave(index)?;
            self.join(group, MEMBERS + index);
            pause(self)
        })
    }

    fn run_until_balanced(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + 2 * RETRY_TIMEOUT;
        let per_member = PARTITIONS / self.members.len().max(1);
        while self.members.values().any(|member| member.partitions.len() != per_member) {
            anyhow::ensure!(Instant::now() < deadline, "the group did not become stable");
            self.run_for(Duration::from_millis(5))?;
        }
        Ok(())
    }

    fn run_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        while let Some((due, index)) = self.heartbeats_due.first().copied().filter(|(due, _)| *due < end) {
            self.heartbeats_due.pop_first();
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            self.heartbeat(index)?;
        }

        std::thread::sleep(end.saturating_duration_since(Instant::now()));
        Ok(())
    }

    fn heartbeat(&mut self, index: usize) -> anyhow::Result<()> {
        let Some(member) = self.members.get_mut(&index) else { return Ok(()) };
        let heartbeat = call_with_retry(
            &mut self.connection,
            &heartbeat_request(member, index, self.topic),
            1,
            |response| response.error_code,
        )?;
        let now = Instant::now();
        (member.epoch, member.assignment_reported) = (heartbeat.member_epoch, true);

        if let Some(assignment) = heartbeat.assignment {
            let topic = assignment.topic_partitions.into_iter().next().unwrap_or_default();
            let partitions: BTreeSet<i32> = topic.partitions.into_iter().collect();
            self.unassigned_since
                .extend(member.partitions.difference(&partitions).map(|partition| (*partition, now)));
            let unowned_since = partitions
                .difference(&member.partitions)
                .filter_map(|partition| self.unassigned_since.remove(partition));
            self.unassigned_durations.extend(unowned_since.map(|since| now - since));
            member.assignment_reported = partitions == member.partitions;
            (member.topic_id, member.partitions) = (topic.topic_id, partitions);
        }

        let delay_ms =
            if member.assignment_reported { heartbeat.heartbeat_interval_ms.unsigned_abs() } else { 0 };
        self.heartbeats_due.insert((now + Duration::from_millis(delay_ms.into()), index));
        Ok(())
    }
}

fn heartbeat_request(member: &Member, index: usize, topic: &'static str) -> ConsumerGroupHeartbeatRequest {
    let is_joining = member.epoch == 0;
    let partitions = Vec::from_iter(member.partitions.iter().copied());
    let owned = TopicPartitions { topic_id: member.topic_id, partitions, ..Default::default() };

    ConsumerGroupHeartbeatRequest {
        group_id: member.group.clone(),
        member_id: format!("member-{index:015}").into(),
        member_epoch: member.epoch,
        rebalance_timeout_ms: if is_joining { 300_000 } else { -1 },
        subscribed_topic_names: is_joining.then(|| vec![topic.into()]),
        topic_partitions: (!member.assignment_reported)
            .then(|| Vec::from_iter(Some(owned).filter(|entry| !entry.partitions.is_empty()))),
        ..Default::default()
    }
}
