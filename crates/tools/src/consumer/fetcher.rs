//! Fetches the assigned partitions, with at most one request in flight per leader.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use anyhow::Context as _;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use ottla_wire::ErrorCode;
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::messages::{FetchRequest, FetchResponse};
use tokio::time::{Instant, sleep_until};

use super::batches::{ConsumerRecord, FetchedPartition};
use super::session::ConsumerSession;
use crate::client::{Client, EARLIEST, LATEST, Result, check};
use crate::java;
use crate::partition::TopicPartition;
use crate::properties::{Properties, PropertyError};

/// The position from which to consume a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// At this offset.
    Offset(i64),
    /// At the first record at or after a timestamp, or at [`EARLIEST`] or [`LATEST`].
    Time(i64),
    /// Determined by `auto.offset.reset`.
    Reset,
}

/// The time limit for closing the fetch sessions on shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

/// A leader and its response.
type LeaderResponse = (i32, Result<FetchResponse>);

pub struct Fetcher {
    client: Rc<Client>,
    /// The template for fetch requests, without partitions.
    request: FetchRequest,
    partition_max_bytes: i32,
    checks_crc: bool,
    /// The timestamp to use for [`Position::Reset`]. If `None`, a reset is an error.
    reset: Option<i64>,
    positions: BTreeMap<TopicPartition, Position>,
    /// The fetch session of each leader. Each partition is either in a session or in `unresolved`.
    sessions: BTreeMap<i32, ConsumerSession>,
    /// Partitions whose leader or offset must be looked up.
    unresolved: BTreeSet<TopicPartition>,
    in_flight: FuturesUnordered<LocalBoxFuture<'static, LeaderResponse>>,
    /// Records that have arrived, with the leader that sent them.
    fetched: VecDeque<(i32, FetchedPartition)>,
    /// Backoff: the earliest time for the next leader lookup.
    next_lookup_at: Instant,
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
            reset: parse_reset_policy(properties)?,
            positions: BTreeMap::new(),
            sessions: BTreeMap::new(),
            in_flight: FuturesUnordered::new(),
            unresolved: BTreeSet::new(),
            fetched: VecDeque::new(),
            next_lookup_at: Instant::now(),
        })
    }

    /// Replaces the assignment.
    pub fn assign(&mut self, positions: BTreeMap<TopicPartition, Position>) {
        (self.in_flight, self.fetched) = Default::default();
        self.sessions.values_mut().for_each(|session| drop(session.clear()));
        self.unresolved = positions.keys().cloned().collect();
        self.positions = positions;
    }

    /// Closes the fetch sessions. If that fails, brokers evict them when they need the slots.
    pub async fn close(&self) {
        let close = async |(leader, session): (&i32, &ConsumerSession)| {
            let address = self.client.address_of(*leader).ok()?;
            let request = session.closing_request()?;
            self.client.call(&address, &request, Duration::ZERO).await.ok()
        };
        let all = futures::future::join_all(self.sessions.iter().map(close));
        drop(tokio::time::timeout(CLOSE_TIMEOUT, all).await);
    }

    /// The assigned partitions.
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.positions.keys()
    }

    /// The next offset to consume, for each partition whose position is resolved.
    pub fn offsets(&self) -> BTreeMap<TopicPartition, i64> {
        let resolved_offsets = self.positions.iter().filter_map(|(partition, position)| match position {
            Position::Offset(offset) => Some((partition.clone(), *offset)),
            _ => None,
        });
        resolved_offsets.chain(self.buffered_offsets()).collect()
    }

    /// The next offset to consume, for each partition with buffered records.
    pub fn buffered_offsets(&self) -> BTreeMap<TopicPartition, i64> {
        self.fetched.iter().map(|(_, fetched)| (fetched.partition.clone(), fetched.position)).collect()
    }

    /// Moves these partitions back to earlier offsets, and drops all buffered records.
    pub fn rewind(&mut self, earlier: BTreeMap<TopicPartition, i64>) {
        let mut positions = self.positions.clone();
        let offsets = self.offsets().into_iter().chain(earlier);
        positions.extend(offsets.map(|(partition, offset)| (partition, Position::Offset(offset))));
        self.assign(positions);
    }

    /// Returns the next buffered record.
    pub fn next(&mut self) -> anyhow::Result<Option<ConsumerRecord>> {
        while let Some((leader, first)) = self.fetched.front_mut() {
            let next = first.next(self.checks_crc).with_context(|| {
                format!("failed to read {} at offset {}", first.partition, first.position)
            })?;
            if next.is_some() {
                return Ok(next);
            }

            self.positions.insert(first.partition.clone(), Position::Offset(first.position));
            self.sessions.entry(*leader).or_default().seek(&first.partition, first.position);
            self.fetched.pop_front();
        }
        Ok(None)
    }

    /// Waits for a fetch response, at most until `deadline`.
    pub async fn fetch(&mut self, mut deadline: Instant) -> anyhow::Result<()> {
        if !self.fetched.is_empty() {
            return Ok(());
        }

        if !self.unresolved.is_empty() {
            self.resolve_positions().await?;
            deadline = deadline.min(self.next_lookup_at);
        }

        self.send_fetches();
        tokio::select! {
            Some((leader, result)) = self.in_flight.next() => self.handle_response(leader, result),
            () = sleep_until(deadline) => Ok(()),
        }
    }

    /// Looks up the leaders of unresolved partitions, and converts timestamps to offsets.
    async fn resolve_positions(&mut self) -> anyhow::Result<()> {
        if Instant::now() < self.next_lookup_at {
            return Ok(());
        }
        self.next_lookup_at = Instant::now() + self.client.backoff;

        let mut by_time = BTreeMap::<i64, Vec<TopicPartition>>::new();
        let mut leaders = Vec::new();
        for (partition, lookup) in self.client.partitions(self.unresolved.iter()).await? {
            let lookup = lookup
                .map(Some)
                .or_else(|error| if error.code.is_retriable() { Ok(None) } else { Err(error) })?;
            let Some(leader) = lookup.and_then(|metadata| metadata.leader) else { continue };
            let time = match self.positions.get(&partition) {
                Some(Position::Time(time)) => Some(*time),
                Some(Position::Reset) => Some(self.reset.with_context(|| {
                    format!(
                        "{partition} has no valid offset, and auto.offset.reset is none: set it to \
                         earliest or latest"
                    )
                })?),
                _ => None,
            };
            if let Some(time) = time {
                by_time.entry(time).or_default().push(partition.clone());
            }
            leaders.push((partition, leader));
        }

        for (time, partitions) in by_time {
            for (partition, offset) in
                self.client.offsets_at(&partitions, time, self.request.isolation_level == 1).await?
            {
                let offset = offset.with_context(|| partition.to_string())?;
                self.positions.insert(
                    partition,
                    if offset < 0 { Position::Time(LATEST) } else { Position::Offset(offset) },
                );
            }
        }

        for (partition, leader) in leaders {
            if let Some(Position::Offset(offset)) = self.positions.get(&partition)
                && self.unresolved.remove(&partition)
            {
                self.sessions.entry(leader).or_default().seek(&partition, *offset);
            }
        }
        Ok(())
    }

    /// Sends a fetch request to each leader that has none in flight.
    fn send_fetches(&mut self) {
        for (&leader, session) in &mut self.sessions {
            let Some(request) = session.request(&self.request, self.partition_max_bytes) else { continue };
            let client = Rc::clone(&self.client);
            let wait = Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
            let call = async move { client.call(&client.address_of(leader)?, &request, wait).await };
            self.in_flight.push(call.map(move |result| (leader, result)).boxed_local());
        }
    }

    fn handle_response(&mut self, leader: i32, result: Result<FetchResponse>) -> anyhow::Result<()> {
        let session = self.sessions.entry(leader).or_default();
        let session_errors = [ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch];
        if result
            .as_ref()
            .is_ok_and(|response| session_errors.map(ErrorCode::code).contains(&response.error_code))
        {
            session.restart();
            return Ok(());
        }

        let response =
            match result.and_then(|response| Ok(check(response.error_code, None).map(|()| response)?)) {
                Ok(response) => response,
                Err(error) => {
                    self.unresolved.extend(session.clear());
                    if !error.is_retriable() {
                        return Err(error.into());
                    }
                    self.client.warn(&error);
                    return Ok(());
                }
            };

        session.advance(response.session_id);
        for topic in response.responses {
            for data in topic.partitions {
                let partition = TopicPartition::new(&topic.topic, data.partition_index);
                self.handle_partition(leader, &partition, data).with_context(|| partition.to_string())?;
            }
        }
        Ok(())
    }

    fn handle_partition(
        &mut self,
        leader: i32,
        partition: &TopicPartition,
        data: PartitionData,
    ) -> anyhow::Result<()> {
        let session = self.sessions.entry(leader).or_default();
        let Some(position) = session.offset(partition) else { return Ok(()) };
        if let Err(error) = check(data.error_code, None) {
            if error.code == ErrorCode::OffsetOutOfRange {
                self.positions.insert(partition.clone(), Position::Reset);
            } else if !error.code.is_retriable() {
                return Err(error.into());
            }
            session.remove(partition);
            self.unresolved.insert(partition.clone());
            return Ok(());
        }

        let bytes = data.records.unwrap_or_default().read()?;
        let aborted = data.aborted_transactions.unwrap_or_default();
        self.fetched
            .push_back((leader, FetchedPartition::new(partition.clone(), position, &bytes, aborted)?));
        Ok(())
    }
}

fn parse_reset_policy(properties: &Properties) -> Result<Option<i64>, PropertyError> {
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
