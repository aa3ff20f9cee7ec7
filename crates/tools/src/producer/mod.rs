//! A producer for one topic. It preserves record order, and writes no duplicates if it is idempotent.
//!
//! The producer has no background task, and makes progress only while the caller awaits it. After a failure,
//! it sends nothing new until all in-flight requests complete. It then refreshes the metadata and retries the
//! failed batches.

mod connection;
mod partitioner;
mod queues;
mod settings;
mod transaction;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::select_all;
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use ottla_wire::{ErrorCode, Str};
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{Client, ClientError, Result, ServerError, check};
use crate::properties::Properties;
use connection::BrokerConnection;
pub use queues::Record;
use queues::{Batch, RecordAccumulator};
use settings::ProducerSettings;
use transaction::Transaction;

/// How often to poll for responses while the caller sends continuously.
const RESPONSE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A record's partition and offset (-1 with `acks=0`), or the error.
pub type SendOutcome = Result<(usize, i64), Str>;

/// A producer. The caller attaches a tag `T` to each record, which is returned with its outcome.
pub struct Producer<T> {
    client: Client,
    topic: Str,
    accumulator: RecordAccumulator<T>,
    connections: BTreeMap<i32, BrokerConnection<T>>,
    /// Batches to retry, in send order.
    failed: Vec<Batch<T>>,
    delivered: Vec<(T, SendOutcome)>,
    /// A new producer ID is needed, for example because a dropped batch left a gap in the sequence numbers.
    needs_producer_id: bool,
    transaction: Option<Transaction>,
    is_flushing: bool,
    polled_at: Instant,
    /// The time of the last metadata refresh. `None` forces a refresh.
    refreshed_at: Option<Instant>,
}

impl<T> Producer<T> {
    /// Creates a producer and fetches the topic's metadata.
    pub async fn connect(properties: &Properties, topic: &str) -> anyhow::Result<Self> {
        let settings = ProducerSettings::from_properties(properties)?;
        let mut client = Client::new(properties)?;
        let now = Instant::now();
        client.api_timeout = settings.max_block;

        let needs_producer_id = settings.is_idempotent;
        let accumulator =
            RecordAccumulator::new(settings, usize::try_from(crate::java::now()).unwrap_or_default());
        let connections = BTreeMap::new();
        let failed = Vec::new();
        let delivered = Vec::new();
        let mut producer = Self {
            client,
            topic: topic.into(),
            accumulator,
            connections,
            failed,
            delivered,
            needs_producer_id,
            transaction: None,
            is_flushing: false,
            polled_at: now,
            refreshed_at: None,
        };

        producer.refresh().await?;
        Ok(producer)
    }

    /// Queues a record. Waits while `buffer.memory` is full.
    pub async fn send(&mut self, record: Record<'_>, tag: T, now: Instant) -> anyhow::Result<()> {
        let size = record.size();
        let ProducerSettings { max_request_size, buffer_memory, .. } = self.accumulator.settings;
        if size > max_request_size.min(buffer_memory) {
            let reason = format!("a record of {size} bytes is larger than max.request.size or buffer.memory");
            self.delivered.push((tag, Err(reason.into())));
            return Ok(());
        }

        while self.accumulator.buffered_bytes() + size > buffer_memory {
            self.flush_step().await?;
        }

        if let Some(transaction) = &mut self.transaction {
            transaction.started_at.get_or_insert(now);
        }
        let has_closed_batch = self.accumulator.push(record, tag, now);

        if now >= self.polled_at + RESPONSE_POLL_INTERVAL {
            self.polled_at = now;
            // Lets the runtime see which sockets are ready.
            tokio::task::yield_now().await;
            while self.wait().now_or_never() == Some(true) {}
        } else if !has_closed_batch {
            return Ok(());
        }

        self.dispatch().await
    }

    /// Waits until every record is acknowledged or has failed.
    pub async fn flush(&mut self) -> anyhow::Result<()> {
        while self.drain().await? {}
        Ok(())
    }

    /// One step of [`Producer::flush`]. Returns false if no records were pending.
    pub async fn drain(&mut self) -> anyhow::Result<bool> {
        if self.accumulator.buffered_bytes() == 0 {
            return Ok(false);
        }
        self.flush_step().await.map(|()| true)
    }

    /// Drives the producer until `other` completes, or returns `None` as soon as outcomes are available.
    pub async fn drive_until<U>(&mut self, other: impl Future<Output = U>) -> anyhow::Result<Option<U>> {
        let mut other = std::pin::pin!(other);
        while self.delivered.is_empty() {
            self.dispatch().await?;
            tokio::select! {
                biased;
                output = &mut other => return Ok(Some(output)),
                () = std::future::ready(()), if !self.delivered.is_empty() => {}
                _ = self.wait() => {}
            }
        }
        Ok(None)
    }

    /// Drives the producer until the next record is due at `rate` records per second. Returns false if
    /// outcomes became available first. A `rate` that is not positive means no limit.
    pub async fn throttle(&mut self, rate: f64, started_at: Instant, sent: u64) -> anyhow::Result<bool> {
        let due = Duration::try_from_secs_f64(sent as f64 / rate)
            .ok()
            .and_then(|after| started_at.checked_add(after));
        match due.filter(|due| *due > Instant::now()) {
            Some(due) => Ok(self.drive_until(sleep_until(due)).await?.is_some()),
            None => Ok(true),
        }
    }

    /// The outcomes since the last call.
    pub fn deliveries(&mut self) -> impl Iterator<Item = (T, SendOutcome)> {
        self.delivered.drain(..)
    }

    /// Sends without lingering, and waits for progress.
    async fn flush_step(&mut self) -> anyhow::Result<()> {
        self.is_flushing = true;
        let buffered = self.accumulator.buffered_bytes();
        self.dispatch().await?;
        if self.accumulator.buffered_bytes() == buffered {
            self.wait().await;
        }
        self.is_flushing = false;
        Ok(())
    }

    /// The brokers that can accept a request, each with the time at which a batch for it is ready.
    fn ready_times(&self) -> impl Iterator<Item = (i32, Instant)> {
        let ProducerSettings { linger, max_in_flight, .. } = self.accumulator.settings;
        let can_send = move |id: &i32| {
            !self.is_recovering()
                && self.connections.get(id).is_none_or(|connection| connection.can_send(max_in_flight))
        };
        let due = self.accumulator.ready_times(if self.is_flushing { Duration::ZERO } else { linger });
        due.filter_map(move |(leader, at)| Some((leader.filter(can_send)?, at)))
    }

    fn is_recovering(&self) -> bool {
        !self.failed.is_empty() || self.needs_producer_id
    }

    /// The time of the next metadata refresh.
    fn next_refresh_at(&self) -> Instant {
        let lacks_leader = self.accumulator.ready_times(Duration::ZERO).any(|(leader, _)| leader.is_none());
        let age = if lacks_leader { self.client.backoff } else { self.accumulator.settings.metadata_max_age };
        self.refreshed_at.map_or(self.polled_at, |at| at + age)
    }

    /// Sends the batches that are ready, after requeuing failed batches and refreshing metadata if necessary.
    async fn dispatch(&mut self) -> anyhow::Result<()> {
        let is_drained = self.is_recovering() && self.connections.values().all(BrokerConnection::is_idle);
        if is_drained {
            sleep(self.client.backoff).await;
            self.accumulator.requeue(std::mem::take(&mut self.failed));
        }

        if is_drained || (!self.is_recovering() && self.next_refresh_at() <= Instant::now()) {
            for batch in self.accumulator.remove_expired(Instant::now()) {
                self.fail_batch(batch, "delivery.timeout.ms expired".to_owned());
            }
            self.refresh().await?;
        }

        let now = Instant::now();
        loop {
            let Some((broker, _)) = self.ready_times().find(|(_, at)| *at <= now) else { return Ok(()) };
            let mut batches = self.accumulator.drain_for_leader(broker)?;
            match self.submit(broker, &mut batches).await {
                Ok(()) => batches.into_iter().for_each(|batch| self.complete_batch(batch, &Ok(-1))),
                Err(error) => self.close(broker, batches, &error),
            }
        }
    }

    async fn submit(&mut self, broker: i32, batches: &mut Vec<Batch<T>>) -> Result<()> {
        let connection = match self.connections.entry(broker) {
            Entry::Occupied(connection) => connection.into_mut(),
            Entry::Vacant(slot) => slot
                .insert(BrokerConnection::new(self.client.connect(&self.client.address_of(broker)?).await?)),
        };

        let entry = |batch: &Batch<T>| PartitionProduceData {
            index: i32::try_from(batch.partition).unwrap_or(-1),
            records: Some(batch.bytes().clone().into()),
            ..Default::default()
        };
        let topic_data = vec![TopicProduceData {
            name: self.topic.clone(),
            partition_data: batches.iter().map(entry).collect(),
            ..Default::default()
        }];

        let acks = self.accumulator.settings.acks;
        let timeout_ms = self.client.timeout_ms();
        let transactional_id = self.transaction.as_ref().map(|transaction| transaction.id.clone());
        connection
            .submit(
                &ProduceRequest { transactional_id, acks, timeout_ms, topic_data, ..Default::default() },
                batches,
            )
            .await
    }

    /// Handles the next response and returns true, or returns false when a batch or a refresh is due. Cancel
    /// safe.
    async fn wait(&mut self) -> bool {
        let is_idle = self.connections.values().all(BrokerConnection::is_idle);
        let due = if self.is_recovering() {
            is_idle.then(Instant::now)
        } else {
            self.ready_times().map(|(_, at)| at).chain([self.next_refresh_at()]).min()
        };

        let busy = self.connections.iter_mut().filter(|(_, connection)| !connection.is_idle());
        let responses: Vec<_> =
            busy.map(|(id, connection)| Box::pin(async { (*id, connection.receive().await) })).collect();
        let (broker, response) = tokio::select! {
            biased;
            response = async { select_all(responses).await.0 }, if !is_idle => response,
            () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => return false,
        };

        match response {
            Ok((response, batches)) => self.handle_response(&response, batches),
            Err(error) => self.close(broker, Vec::new(), &error),
        }
        true
    }

    fn handle_response(&mut self, response: &ProduceResponse, batches: Vec<Batch<T>>) {
        let results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let results: BTreeMap<_, _> =
            results.filter_map(|result| Some((usize::try_from(result.index).ok()?, result))).collect();

        for batch in batches {
            let missing = Err(ServerError::of(ErrorCode::UnknownServerError));
            let outcome = results.get(&batch.partition).map_or(missing, |result| {
                check(result.error_code, result.error_message.as_ref()).map(|()| result.base_offset)
            });
            match outcome {
                Ok(offset) => self.complete_batch(batch, &Ok(offset)),
                Err(error) => self.handle_batch_error(batch, error),
            }
        }
    }

    fn handle_batch_error(&mut self, batch: Batch<T>, error: ServerError) {
        match error.code {
            ErrorCode::DuplicateSequenceNumber => self.complete_batch(batch, &Ok(-1)),
            ErrorCode::OutOfOrderSequenceNumber | ErrorCode::UnknownProducerId => {
                // This is expected after an earlier batch of the partition failed. Otherwise, the broker has
                // lost the producer state.
                self.needs_producer_id |= self.failed.iter().all(|other| other.partition != batch.partition);
                self.failed.push(batch);
            }
            _ => self.retry_or_fail(batch, &error.into()),
        }
    }

    /// Closes a broker's connection. Retries its in-flight batches before the `unsent` batches.
    fn close(&mut self, broker: i32, unsent: Vec<Batch<T>>, error: &ClientError) {
        self.client.warn(error);
        let in_flight = self.connections.remove(&broker).into_iter().flat_map(BrokerConnection::close);
        in_flight.chain(unsent).for_each(|batch| self.retry_or_fail(batch, error));
    }

    fn retry_or_fail(&mut self, batch: Batch<T>, error: &ClientError) {
        let ProducerSettings { retries, delivery_timeout, .. } = self.accumulator.settings;
        if error.is_retriable() && batch.attempts <= retries && batch.created_at.elapsed() < delivery_timeout
        {
            self.failed.push(batch);
        } else {
            self.fail_batch(batch, error.to_string());
            // The cached leader may be stale, so refresh it before sending more batches.
            self.refreshed_at = None;
        }
    }

    fn fail_batch(&mut self, batch: Batch<T>, reason: String) {
        self.needs_producer_id |= self.accumulator.settings.is_idempotent && batch.attempts > 0;
        if let Some(transaction) = &mut self.transaction {
            transaction.failure.get_or_insert_with(|| reason.clone());
        }
        self.complete_batch(batch, &Err(reason.into()));
    }

    fn complete_batch(&mut self, batch: Batch<T>, base_offset: &Result<i64, Str>) {
        self.accumulator.release(&batch);
        let outcome = |nth| {
            base_offset.clone().map(|base_offset| {
                (batch.partition, if base_offset < 0 { -1 } else { base_offset.saturating_add(nth) })
            })
        };
        self.delivered.extend((0..).zip(batch.tags).map(|(nth, tag)| (tag, outcome(nth))));
    }

    /// Refreshes the partition leaders, and obtains a new producer ID if needed.
    async fn refresh(&mut self) -> Result<()> {
        let client = &self.client;
        let fetch_topic = async || {
            let metadata =
                client.metadata(Some(std::slice::from_ref(&self.topic)), true).await?.into_values().next();
            let metadata = metadata.transpose()?.filter(|topic| !topic.partitions.is_empty());
            Ok(metadata.ok_or(ServerError::of(ErrorCode::LeaderNotAvailable))?)
        };
        let topic = client.retry(fetch_topic).await?;
        self.accumulator
            .set_leaders(&Vec::from_iter(topic.partitions.values().map(|partition| partition.leader)));
        self.refreshed_at = Some(Instant::now());

        if self.needs_producer_id && self.connections.values().all(BrokerConnection::is_idle) {
            if let Some(transaction) = &self.transaction {
                // With a new epoch, the rest of the transaction would be committed as if it were complete.
                return Err(transaction.error().into());
            }

            let init_producer_id = async || {
                let response = client
                    .send(&InitProducerIdRequest {
                        transactional_id: None,
                        transaction_timeout_ms: i32::MAX,
                        ..Default::default()
                    })
                    .await?;
                Ok(check(response.error_code, None)
                    .map(|()| (response.producer_id, response.producer_epoch))?)
            };
            self.accumulator.set_producer_id_and_epoch(client.retry(init_producer_id).await?);
            self.needs_producer_id = false;
        }
        Ok(())
    }
}
