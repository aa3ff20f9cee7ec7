//! Consumer group workloads (KIP-848). Like the Java and librdkafka consumers, members heartbeat at the
//! broker's interval, and immediately after an assignment change. They revoke and accept partitions
//! instantly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ottla_wire::messages::ConsumerGroupHeartbeatRequest;
use ottla_wire::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_wire::{Str, Uuid};

use super::{Figures, RETRY_TIMEOUT, TOPIC, Target, create, insist};
use crate::connection::Connection;

const WIDE: &str = "wide";
const PARTITIONS: usize = 900;
const MEMBERS: usize = 100;
/// The delay between member starts.
const START_PACE: Duration = Duration::from_millis(20);
/// The delay between member restarts.
const RESTART_PACE: Duration = Duration::from_millis(100);
const GROUPS: usize = 1_000;
const GROUP_MEMBERS: usize = 10;
/// The duration of each phase of `many_groups`: first the groups stabilize, then they idle.
const PHASE: Duration = Duration::from_secs(30);

/// A group grows from one member to a hundred. Then each of them is replaced, at a fixed pace.
pub(super) fn rebalances(target: &Target) -> anyhow::Result<Figures> {
    target.find_coordinator(0)?;
    if target.round == 0 {
        create(target.address, WIDE, i32::try_from(PARTITIONS)?)?;
    }

    let group = Str::from(format!("wide-{}", target.round));
    let mut members = Members::new(target, WIDE)?;
    members.join(&group, 0);
    members.until_shared()?;

    let growing = members.measured(&format!("1 to {MEMBERS} members"), |members| {
        (1..MEMBERS).try_for_each(|at| {
            members.join(&group, at);
            members.run_for(START_PACE)
        })
    })?;
    let restarting = members.measured("their restart at a fixed pace", |members| {
        members.replace_all(&group, |members| members.run_for(RESTART_PACE))
    })?;

    (MEMBERS..2 * MEMBERS).try_for_each(|at| members.leave(at))?;
    Ok([growing, restarting].concat())
}

/// A hundred members are replaced one by one, each as soon as the group is stable again.
pub(super) fn rolling_restart(target: &Target) -> anyhow::Result<Figures> {
    target.find_coordinator(0)?;
    create(target.address, WIDE, i32::try_from(PARTITIONS)?)?;

    let group = Str::from_static("rolled");
    let mut members = Members::new(target, WIDE)?;
    (0..MEMBERS).for_each(|at| members.join(&group, at));
    members.until_shared()?;

    members.measured(&format!("rolling restart of {MEMBERS} members"), |members| {
        members.replace_all(&group, Members::until_shared)
    })
}

/// Forms a thousand groups concurrently, and then leaves them idle.
pub(super) fn many_groups(target: &Target) -> anyhow::Result<Figures> {
    const CLIENTS: usize = 8;
    target.find_coordinator(0)?;

    let mut clients = (0..CLIENTS).map(|_| Members::new(target, TOPIC)).collect::<Result<Vec<_>, _>>()?;
    for (group, client) in (0..GROUPS).zip((0..CLIENTS).cycle()) {
        let name = Str::from(format!("small-{group}"));
        let members = clients.get_mut(client);
        members
            .into_iter()
            .for_each(|it| (0..GROUP_MEMBERS).for_each(|at| it.join(&name, group * GROUP_MEMBERS + at)));
    }

    let what = format!("{GROUPS} groups of {GROUP_MEMBERS}");
    let mut figures = Figures::new();
    for phase in ["form", "rest"] {
        let (_, _, cpu) = target.together(clients.iter_mut().collect(), |members| members.run_for(PHASE))?;
        figures.push((format!("CPU-s while {what} {phase} for {PHASE:?}"), cpu));
    }

    figures.push((format!("RSS MB with {what}"), target.resident_mb()?));
    Ok(figures)
}

#[derive(Default)]
struct Member {
    group: Str,
    epoch: i32,
    topic_id: Uuid,
    partitions: BTreeSet<i32>,
    /// Whether the member has reported its current partitions to the coordinator.
    has_told: bool,
}

/// Group members that share a connection. Tracks how long partitions have no owner.
struct Members {
    connection: Connection,
    topic: &'static str,
    members: BTreeMap<usize, Member>,
    due: BTreeSet<(Instant, usize)>,
    unread_since: BTreeMap<i32, Instant>,
    gaps: Vec<Duration>,
}

impl Members {
    fn new(target: &Target, topic: &'static str) -> anyhow::Result<Self> {
        let (members, due, unread_since, gaps) = Default::default();
        Ok(Self { connection: target.connect()?, topic, members, due, unread_since, gaps })
    }

    /// Applies `change`. Measures the time until the assignment is balanced, and how long partitions have no
    /// owner.
    fn measured(
        &mut self,
        what: &str,
        change: impl FnOnce(&mut Self) -> anyhow::Result<()>,
    ) -> anyhow::Result<Figures> {
        // Long enough for either broker to consider the group settled.
        self.run_for(Duration::from_secs(12))?;
        self.gaps.clear();

        let began = Instant::now();
        change(self)?;
        self.until_shared()?;

        let longest = self.gaps.iter().max().copied().unwrap_or_default();
        Ok(vec![
            (format!("{what}: s until all are stable"), began.elapsed().as_secs_f64()),
            (format!("{what}: partition-seconds unread"), self.gaps.iter().sum::<Duration>().as_secs_f64()),
            (format!("{what}: longest gap of a partition, s"), longest.as_secs_f64()),
        ])
    }

    fn join(&mut self, group: &Str, at: usize) {
        self.members.insert(at, Member { group: group.clone(), ..Member::default() });
        self.due.insert((Instant::now(), at));
    }

    fn leave(&mut self, at: usize) -> anyhow::Result<()> {
        let Some(member) = self.members.remove(&at) else { return Ok(()) };
        self.unread_since.extend(member.partitions.iter().map(|partition| (*partition, Instant::now())));
        let request = request(&Member { epoch: -1, has_told: true, ..member }, at, self.topic);
        insist(&mut self.connection, &request, 1, |it| it.error_code).map(drop)
    }

    /// Replaces the members one by one, calling `pause` after each.
    fn replace_all(&mut self, group: &Str, pause: fn(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        (0..MEMBERS).try_for_each(|at| {
            self.leave(at)?;
            self.join(group, MEMBERS + at);
            pause(self)
        })
    }

    fn until_shared(&mut self) -> anyhow::Result<()> {
        let end = Instant::now() + 2 * RETRY_TIMEOUT;
        let share = PARTITIONS / self.members.len().max(1);
        while self.members.values().any(|member| member.partitions.len() != share) {
            anyhow::ensure!(Instant::now() < end, "the group did not become stable");
            self.run_for(Duration::from_millis(5))?;
        }
        Ok(())
    }

    fn run_for(&mut self, time: Duration) -> anyhow::Result<()> {
        let end = Instant::now() + time;
        while let Some((due, at)) = self.due.first().copied().filter(|(due, _)| *due < end) {
            self.due.pop_first();
            std::thread::sleep(due.saturating_duration_since(Instant::now()));
            self.heartbeat(at)?;
        }

        std::thread::sleep(end.saturating_duration_since(Instant::now()));
        Ok(())
    }

    fn heartbeat(&mut self, at: usize) -> anyhow::Result<()> {
        let Some(member) = self.members.get_mut(&at) else { return Ok(()) };
        let answer = insist(&mut self.connection, &request(member, at, self.topic), 1, |it| it.error_code)?;
        let now = Instant::now();
        (member.epoch, member.has_told) = (answer.member_epoch, true);

        if let Some(assignment) = answer.assignment {
            let topic = assignment.topic_partitions.into_iter().next().unwrap_or_default();
            let partitions: BTreeSet<i32> = topic.partitions.into_iter().collect();
            self.unread_since.extend(member.partitions.difference(&partitions).map(|it| (*it, now)));
            let taken =
                partitions.difference(&member.partitions).filter_map(|it| self.unread_since.remove(it));
            self.gaps.extend(taken.map(|since| now - since));
            member.has_told = partitions == member.partitions;
            (member.topic_id, member.partitions) = (topic.topic_id, partitions);
        }

        let rest = if member.has_told { answer.heartbeat_interval_ms.unsigned_abs() } else { 0 };
        self.due.insert((now + Duration::from_millis(rest.into()), at));
        Ok(())
    }
}

fn request(member: &Member, at: usize, topic: &'static str) -> ConsumerGroupHeartbeatRequest {
    let joins = member.epoch == 0;
    let partitions = Vec::from_iter(member.partitions.iter().copied());
    let owned = TopicPartitions { topic_id: member.topic_id, partitions, ..Default::default() };

    ConsumerGroupHeartbeatRequest {
        group_id: member.group.clone(),
        member_id: format!("member-{at:015}").into(),
        member_epoch: member.epoch,
        rebalance_timeout_ms: if joins { 300_000 } else { -1 },
        subscribed_topic_names: joins.then(|| vec![topic.into()]),
        topic_partitions: (!member.has_told)
            .then(|| Vec::from_iter(Some(owned).filter(|it| !it.partitions.is_empty()))),
        ..Default::default()
    }
}
