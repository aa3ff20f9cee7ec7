//! Reads some partitions, each from its position on. Each leader has at most one fetch under way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use ottla_wire::ErrorCode;
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::messages::{FetchRequest, FetchResponse};
use tokio::time::{Instant, sleep_until};

use super::batches::{Consumed, Fetched};
use crate::client::{Client, EARLIEST, LATEST, Result, check};
use crate::java;
use crate::partition::{TopicPartition, by_topic};
use crate::properties::{Properties, PropertyError};

/// Where reading goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// At this offset.
    Offset(i64),
    /// At the first record since a time, or [`EARLIEST`] or [`LATEST`].
    Time(i64),
    /// Where `auto.offset.reset` says.
    Reset,
}

type Answer = (Vec<TopicPartition>, Result<FetchResponse>);

pub struct Fetcher {
    client: Rc<Client>,
    /// Each fetch, but for its partitions.
    request: FetchRequest,
    partition_max_bytes: i32,
    checks_crc: bool,
    /// The time that [`Position::Reset`] stands for; `None` makes it an error.
    reset: Option<i64>,
    positions: BTreeMap<TopicPartition, Position>,
    leaders: BTreeMap<TopicPartition, i32>,
    under_way: FuturesUnordered<LocalBoxFuture<'static, Answer>>,
    asked: BTreeSet<TopicPartition>,
    fetched: VecDeque<Fetched>,
    /// The leaders are not asked for again before this.
    patient_until: Instant,
    /// Counts fetches, so that each partition comes first in some.
    turn: usize,
}

impl Fetcher {
    pub fn new(client: Rc<Client>, properties: &Properties) -> anyhow::Result<Self> {
        let request = FetchRequest {
            max_wait_ms: properties.get("fetch.max.wait.ms", 500)?,
            min_bytes: properties.get("fetch.min.bytes", 1)?,
            max_bytes: properties.get("fetch.max.bytes", 50 << 20)?,
            isolation_level: properties
                .choice("isolation.level", &[("read_uncommitted", 0), ("read_committed", 1)])?,
            ..Default::default()
        };
        Ok(Self {
            client,
            request,
            partition_max_bytes: properties.get("max.partition.fetch.bytes", 1 << 20)?,
            checks_crc: properties.get("check.crcs", true)?,
            reset: reset(properties)?,
            positions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            under_way: FuturesUnordered::new(),
            asked: BTreeSet::new(),
            fetched: VecDeque::new(),
            patient_until: Instant::now(),
            turn: 0,
        })
    }

    /// Reads these partitions from now on, and no others.
    pub fn assign(&mut self, positions: BTreeMap<TopicPartition, Position>) {
        (self.under_way, self.asked, self.fetched, self.leaders) = Default::default();
        self.positions = positions;
    }

    /// The partitions that are read.
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.positions.keys()
    }

    /// The offset after the last record that was handed out, where that is known.
    pub fn offsets(&self) -> BTreeMap<TopicPartition, i64> {
        let known = self.positions.iter().filter_map(|(it, position)| match position {
            Position::Offset(offset) => Some((it.clone(), *offset)),
            _ => None,
        });
        known.chain(self.fetched.iter().map(|it| (it.partition.clone(), it.position))).collect()
    }

    /// The next record that has arrived.
    pub fn next(&mut self) -> anyhow::Result<Option<Consumed>> {
        while let Some(first) = self.fetched.front_mut() {
            let next = first.next(self.checks_crc).with_context(|| {
                format!("failed to read {} at offset {}", first.partition, first.position)
            })?;
            if next.is_some() {
                return Ok(next);
            }
            self.positions.insert(first.partition.clone(), Position::Offset(first.position));
            self.fetched.pop_front();
        }
        Ok(None)
    }

    /// Waits for an answer of a broker, at most until `due`.
    pub async fn fetch(&mut self, mut due: Instant) -> anyhow::Result<()> {
        if !self.fetched.is_empty() {
            return Ok(());
        }
        let is_lost = |(it, position): (_, &Position)| {
            !self.leaders.contains_key(it) || !matches!(position, Position::Offset(_))
        };
        if self.positions.iter().any(is_lost) {
            self.find().await?;
            due = due.min(self.patient_until);
        }
        self.ask();
        tokio::select! {
            Some((asked, answer)) = self.under_way.next() => self.take(&asked, answer),
            () = sleep_until(due) => Ok(()),
        }
    }

    /// Learns the leaders, and turns times into offsets.
    async fn find(&mut self) -> anyhow::Result<()> {
        if Instant::now() < self.patient_until {
            return Ok(());
        }
        self.patient_until = Instant::now() + self.client.backoff;
        let mut by_time = BTreeMap::<i64, Vec<TopicPartition>>::new();
        for (it, found) in self.client.partitions(self.positions.keys()).await? {
            let found = found
                .map(Some)
                .or_else(|refusal| if refusal.code.is_retriable() { Ok(None) } else { Err(refusal) })?;
            let Some(leader) = found.and_then(|it| it.leader) else { continue };
            let time = match self.positions.get(&it) {
                Some(Position::Time(time)) => Some(*time),
                Some(Position::Reset) => Some(self.reset.with_context(|| {
                    format!(
                        "{it} has no valid offset, and auto.offset.reset is none: set it to \
                         earliest or latest"
                    )
                })?),
                _ => None,
            };
            time.into_iter().for_each(|time| by_time.entry(time).or_default().push(it.clone()));
            self.leaders.insert(it, leader);
        }
        for (time, partitions) in by_time {
            for (it, offset) in
                self.client.offsets_at(&partitions, time, self.request.isolation_level == 1).await?
            {
                let offset = offset.with_context(|| it.to_string())?;
                self.positions
                    .insert(it, if offset < 0 { Position::Time(LATEST) } else { Position::Offset(offset) });
            }
        }
        Ok(())
    }

    /// Sends a fetch to each leader that has none.
    fn ask(&mut self) {
        let busy: BTreeSet<_> = self.asked.iter().filter_map(|it| self.leaders.get(it)).collect();
        let mut by_leader = BTreeMap::<i32, Vec<(TopicPartition, i64)>>::new();
        for (it, offset) in self.offsets().into_iter().filter(|(it, _)| !self.asked.contains(it)) {
            if let Some(leader) = self.leaders.get(&it).filter(|leader| !busy.contains(leader)) {
                by_leader.entry(*leader).or_default().push((it, offset));
            }
        }
        for (leader, wanted) in by_leader {
            let (request, client) = (self.request_for(&wanted), Rc::clone(&self.client));
            let asked: Vec<_> = wanted.into_iter().map(|(it, _)| it).collect();
            self.asked.extend(asked.iter().cloned());
            let wait = Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
            let call = async move { client.call(&client.address_of(leader)?, &request, wait).await };
            self.under_way.push(call.map(|answer| (asked, answer)).boxed_local());
        }
    }

    /// A broker fills its answer in the order of the request, so that order changes.
    fn request_for(&mut self, wanted: &[(TopicPartition, i64)]) -> FetchRequest {
        self.turn += 1;
        let partition_max_bytes = self.partition_max_bytes;
        let entries = wanted.iter().cycle().skip(self.turn % wanted.len().max(1)).take(wanted.len()).map(
            |(it, offset)| {
                (
                    it,
                    FetchPartition {
                        partition: it.partition,
                        fetch_offset: *offset,
                        partition_max_bytes,
                        ..Default::default()
                    },
                )
            },
        );
        let mut topics =
            by_topic(entries, |topic, partitions| FetchTopic { topic, partitions, ..Default::default() });
        let first = self.turn % topics.len().max(1);
        topics.rotate_left(first);
        FetchRequest { topics, ..self.request.clone() }
    }

    fn take(&mut self, asked: &[TopicPartition], answer: Result<FetchResponse>) -> anyhow::Result<()> {
        self.asked.retain(|it| asked.binary_search(it).is_err());
        let topics = match answer.and_then(|it| Ok(check(it.error_code, None).map(|()| it.responses)?)) {
            Err(error) if error.may_pass() => {
                self.client.warn(&error);
                self.leaders.retain(|it, _| asked.binary_search(it).is_err());
                return Ok(());
            }
            topics => topics?,
        };
        for topic in topics {
            for data in topic.partitions {
                let it = TopicPartition::new(&topic.topic, data.partition_index);
                self.take_partition(&it, data).with_context(|| it.to_string())?;
            }
        }
        Ok(())
    }

    fn take_partition(&mut self, it: &TopicPartition, data: PartitionData) -> anyhow::Result<()> {
        let Some(Position::Offset(position)) = self.positions.get(it).copied() else { return Ok(()) };
        match check(data.error_code, None) {
            Err(refusal) if refusal.code == ErrorCode::OffsetOutOfRange => {
                self.positions.insert(it.clone(), Position::Reset);
            }
            Err(refusal) if refusal.code.is_retriable() => drop(self.leaders.remove(it)),
            Err(refusal) => return Err(refusal.into()),
            Ok(()) => {
                let bytes = data.records.unwrap_or_default().read()?;
                self.fetched.push_back(Fetched::new(
                    it.clone(),
                    position,
                    &bytes,
                    data.aborted_transactions.unwrap_or_default(),
                )?);
            }
        }
        Ok(())
    }
}

fn reset(properties: &Properties) -> Result<Option<i64>, PropertyError> {
    let key = "auto.offset.reset";
    match properties.text(key).and_then(|text| text.strip_prefix("by_duration:")) {
        Some(duration) => java::ago(duration)
            .map(|time| Some(time.max(0)))
            .map_err(|error| PropertyError::value(key, error)),
        None => {
            properties.choice(key, &[("latest", Some(LATEST)), ("earliest", Some(EARLIEST)), ("none", None)])
        }
    }
}
