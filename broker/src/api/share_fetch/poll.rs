//! The long poll of a ShareFetch, which polls the session's active partitions until it acquires records.

use std::sync::Arc;

use ottla_common::clock::Millis;
use ottla_coordinators::share_state::{AcquireRequest, DeliverySettings, OffsetRange, SharePartitionKey};
use ottla_wire::ErrorCode;
use tokio::time::Instant;

use super::{PartitionResult, PartitionResults, Request, max_wait};
use crate::api::RequestContext;
use crate::api::share_sessions::TopicResolver;
use crate::broker::Broker;
use crate::partition::Waiter;
use crate::quota::QuotaKind;
use crate::share_leader::{ActivePartitions, HostedSharePartition, ShareSession};
use crate::timer::duration_until;

/// The acquire modes (KIP-1206).
pub(super) const BATCH_OPTIMIZED: i8 = 0;
pub(super) const RECORD_LIMIT: i8 = 1;

pub(super) struct SharePoll<'a> {
    broker: &'a Broker,
    context: &'a RequestContext,
    session: &'a Arc<ShareSession>,
    settings: &'a DeliverySettings,
    acquire_request: AcquireRequest,
    min_bytes: usize,
    max_bytes: usize,
    deadline: Instant,
    /// Each request starts with a different partition, so that none starves.
    rotation: usize,
}

impl<'a> SharePoll<'a> {
    pub(super) fn new(
        broker: &'a Broker,
        context: &'a RequestContext,
        session: &'a Arc<ShareSession>,
        settings: &'a DeliverySettings,
        request: &Request,
    ) -> Self {
        let size = |number: i32| usize::try_from(number).unwrap_or(0);
        let quota =
            broker.quotas.max_bytes_in_window(QuotaKind::Fetch, &context.principal.name, context.client());
        let cap = size(request.max_bytes.min(broker.config.fetch.max_bytes));
        let max_bytes = quota.map_or(cap, |quota| quota.clamp(cap.min(1), cap));

        let acquire_request = AcquireRequest {
            member: session.member.clone(),
            records: request.max_records.into(),
            is_strict_limit: request.share_acquire_mode == RECORD_LIMIT,
            range_size: request.batch_size.into(),
        };
        let min_bytes = size(request.min_bytes).min(max_bytes);
        let rotation = size(request.share_session_epoch);

        Self {
            broker,
            context,
            session,
            settings,
            acquire_request,
            min_bytes,
            max_bytes,
            deadline: Instant::now() + max_wait(request),
            rotation,
        }
    }

    /// Returns the partitions that have records or an error, or have not been reported in this session yet.
    pub(super) async fn run(&self) -> PartitionResults {
        let mut waiter = None;
        let stopping = &self.broker.resources.stopping;
        loop {
            let active = self.active_partitions(waiter.as_ref());
            // Register the waiter before reading the partitions, so that no wakeup is missed.
            let next_lock_expiry = waiter.as_ref().and_then(|waiter| {
                hosted_partitions(&active)
                    .filter_map(|partition| partition.watch(waiter, self.settings))
                    .min()
            });

            let is_last_attempt = self.must_respond_immediately(&active)
                || stopping.is_cancelled()
                || Instant::now() >= self.deadline;
            let mut results = PartitionResults::new();
            if is_last_attempt || self.has_min_bytes(&active).await {
                results = self.acquire(&active).await;
            }
            if is_last_attempt || !results.is_empty() {
                return self.complete(results, active);
            }

            if let Some(waiter) = waiter.replace(Arc::new(Waiter::new(1))) {
                let until = next_lock_expiry.map_or(self.deadline, |at| {
                    self.deadline.min(Instant::now() + duration_until(Millis(at)))
                });
                tokio::select! {
                    () = waiter.woken() => {}
                    () = stopping.cancelled() => {}
                    () = self.session.ended.cancelled() => {}
                    () = tokio::time::sleep_until(until) => {}
                }
            }
        }
    }

    fn active_partitions(&self, waiter: Option<&Arc<Waiter>>) -> ActivePartitions {
        let mut topics = TopicResolver::new(self.broker, self.context);
        let mut partitions = self.session.partitions.lock();
        partitions.refresh(self.settings, self.broker.acl_version(), waiter);
        let mut active = partitions.active(|partition, cached| {
            topics.name(partition.0)?;
            let key = || SharePartitionKey {
                group: self.session.group.clone(),
                topic_id: partition.0,
                partition: partition.1,
            };
            cached.map_or_else(
                || Ok(self.broker.share_partitions.get_or_load(key(), topics.leader_partition(partition)?)),
                Ok,
            )
        });

        let first = self.rotation.checked_rem(active.len()).unwrap_or(0);
        active.rotate_left(first);
        active
    }

    /// Whether waiting would be pointless, or would delay a new error.
    fn must_respond_immediately(&self, active: &ActivePartitions) -> bool {
        let partitions = self.session.partitions.lock();
        let is_empty = hosted_partitions(active).next().is_none() && !partitions.has_idle();
        let has_new_error = active
            .iter()
            .any(|(key, result)| result.as_ref().is_err_and(|error| partitions.error_changed(key, *error)));
        has_new_error || is_empty || self.acquire_request.records <= 0 || self.min_bytes == 0
    }

    async fn has_min_bytes(&self, active: &ActivePartitions) -> bool {
        let mut missing = if self.min_bytes > 1 { self.min_bytes } else { 0 };
        for partition in hosted_partitions(active) {
            if missing > 0 {
                missing =
                    missing.saturating_sub(partition.readable_bytes(self.settings, self.max_bytes).await);
            }
        }
        missing == 0
    }

    async fn acquire(&self, active: &ActivePartitions) -> PartitionResults {
        let mut results = PartitionResults::new();
        let mut request = self.acquire_request.clone();
        let mut bytes = 0;
        for (key, partition) in active {
            let Some(partition) =
                partition.as_ref().ok().filter(|_| request.records > 0 && bytes < self.max_bytes)
            else {
                continue;
            };

            match partition.fetch(&request, self.settings, (self.max_bytes - bytes, bytes == 0)).await {
                Ok(fetched) if fetched.acquired.is_empty() => {}
                Ok(fetched) => {
                    request.records -= fetched.acquired.iter().map(OffsetRange::size).sum::<i64>();
                    bytes += fetched.records.len();
                    self.broker.metrics.topics.record_share_fetch(partition.topic(), fetched.records.len());
                    partition.count_bytes_out(fetched.records.len());
                    results.insert(*key, PartitionResult { fetched, ..PartitionResult::default() });
                }
                Err(error) => {
                    drop(results.insert(*key, PartitionResult { error, ..PartitionResult::default() }));
                }
            }
        }

        results
    }

    fn complete(&self, mut results: PartitionResults, active: ActivePartitions) -> PartitionResults {
        let mut partitions = self.session.partitions.lock();
        for (key, partition) in active {
            let error = partition.err().or(results.get(&key).map(|row| row.error)).unwrap_or(ErrorCode::None);
            if error.is_error() || partitions.error_changed(&key, error) {
                partitions.record_response(&key, error);
                results.entry(key).or_default().error = error;
            }
            partitions.try_idle(key, self.settings);
        }

        results
    }
}

fn hosted_partitions(active: &ActivePartitions) -> impl Iterator<Item = &Arc<HostedSharePartition>> {
    active.iter().filter_map(|(_, partition)| partition.as_ref().ok())
}
