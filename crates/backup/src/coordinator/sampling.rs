//! Takes a consistent sample of all partitions' offsets. Each round ends on all brokers before the next
//! starts.
//!
//! 1. Read the log start offsets. This comes first, so that the sample reflects no later deletion.
//! 2. Pause the transaction coordinators, which report the commits in progress.
//! 3. Read the end offsets of `__consumer_offsets`, the share state, and all other partitions. Each of these
//!    refers only to data that is sampled later.
//! 4. Resume the coordinators, which confirm that the pause had not timed out.
//! 5. Confirm with fresh metadata that each response came from the leader.
//! 6. Read the clock. The sample has nothing from after that time, and can lack the writes since step 3.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::TimestampMs;
use ottla_quorum::MetadataImage;

use super::environment::{BackupCluster, BackupSettings, call_each, for_all};
use crate::catalog::PartitionKey;
use crate::error::BackupError;
use crate::metadata::{SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC};
use crate::protocol::{
    BackupCall, PartitionSample, PauseTransactionsRequest, PausedCoordinator, ResumeTransactionsRequest,
    SampleScope,
};

/// The maximum pause of the transaction coordinators, for each attempt.
const PAUSES_MS: [i64; 2] = [250, 1000];
/// A complete point has every write that was committed this long before its time. The manual promises it.
const MAX_OFFSET_AGE_MS: i64 = 2000;

/// The cluster at one moment.
pub(super) struct ClusterSample {
    /// When the last round ended, on the coordinator's clock.
    pub(super) time: TimestampMs,
    pub(super) image: Arc<MetadataImage>,
    /// Each partition's leader ID and offsets.
    pub(super) partitions: BTreeMap<PartitionKey, (i32, PartitionSample)>,
    /// The partition and producer ID of each transaction commit in progress.
    pub(super) committing: BTreeSet<(PartitionKey, i64)>,
    pub(super) problem: Option<String>,
    /// The brokers that responded in every round.
    pub(super) brokers: Vec<i32>,
}

pub(super) async fn sample(
    cluster: &dyn BackupCluster,
    settings: &BackupSettings,
) -> Result<ClusterSample, BackupError> {
    let [first, second] = PAUSES_MS;
    let sample = try_sample(cluster, settings, &*cluster.fresh_image().await?, first).await?;
    if sample.problem.is_none() {
        Ok(sample)
    } else {
        try_sample(cluster, settings, &sample.image, second).await
    }
}

async fn try_sample(
    cluster: &dyn BackupCluster,
    settings: &BackupSettings,
    image: &MetadataImage,
    duration_ms: i64,
) -> Result<ClusterSample, BackupError> {
    let brokers =
        image.cluster.brokers.values().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
    let mut rounds = Rounds { cluster, brokers, failures: BTreeMap::new() };
    let mut scopes = vec![SampleScope::Offsets];
    scopes.extend(image.topics.by_name(SHARE_STATE_TOPIC).map(|_| SampleScope::ShareState));
    scopes.insert(
        if is_enforced(Invariant::CaptureCommittedOffsetsFirst) { scopes.len() } else { 0 },
        SampleScope::Data,
    );

    let starts = rounds.sample(SampleScope::All).await;
    let nonce = cluster.nonce();
    let mut paused: Vec<(i32, PausedCoordinator)> =
        rounds.broadcast(PauseTransactionsRequest { nonce, duration_ms }).await;

    let ends_requested_at = cluster.monotonic();
    let mut ends = BTreeMap::new();
    for scope in scopes {
        ends.append(&mut rounds.sample(scope).await);
    }

    let resumed: Vec<(i32, i32)> = rounds.broadcast(ResumeTransactionsRequest { nonce }).await;
    paused.retain(|(broker, coordinator)| resumed.contains(&(*broker, coordinator.index)));
    ends.retain(|key, end| {
        starts
            .get(key)
            .filter(|sample| sample.epoch == end.epoch)
            .inspect(|sample| end.start = sample.start)
            .is_some()
    });

    let image = cluster.fresh_image().await?;
    let time = cluster.now();
    let offset_age_ms = cluster.monotonic().since(ends_requested_at);
    let (partitions, committing, problem) = Default::default();
    let mut sample = ClusterSample { time, image, partitions, committing, problem, brokers: rounds.brokers };
    sample.accept_partitions(settings, &ends, &rounds.failures);
    sample.accept_coordinators(&paused);
    sample.check_offset_age(offset_age_ms);
    Ok(sample)
}

type SamplesByBroker = BTreeMap<(i32, PartitionKey), PartitionSample>;

struct Rounds<'a> {
    cluster: &'a dyn BackupCluster,
    /// A broker that fails is skipped in later rounds, so that it does not prolong the pause.
    brokers: Vec<i32>,
    failures: BTreeMap<i32, BackupError>,
}

impl Rounds<'_> {
    async fn broadcast<T, C: BackupCall<Response = Vec<T>> + Clone>(&mut self, request: C) -> Vec<(i32, T)> {
        let mut rows = Vec::new();
        for (broker, result) in call_each(self.cluster, for_all(&self.brokers, &request)).await {
            match result {
                Ok(broker_rows) => rows.extend(broker_rows.into_iter().map(|row| (broker, row))),
                Err(error) => drop(self.failures.insert(broker, error)),
            }
        }
        self.brokers.retain(|broker| !self.failures.contains_key(broker));
        rows
    }

    async fn sample(&mut self, scope: SampleScope) -> SamplesByBroker {
        let rows = self.broadcast(scope).await;
        rows.into_iter().map(|(broker, sample)| ((broker, sample.key), sample)).collect()
    }
}

impl ClusterSample {
    fn check_offset_age(&mut self, age_ms: i64) {
        if age_ms <= MAX_OFFSET_AGE_MS {
            return;
        }

        self.problem.get_or_insert_with(|| {
            format!(
                "every partition is behind, because the brokers and controllers took over \
                 {MAX_OFFSET_AGE_MS} ms to confirm the offsets (check their load and disks)"
            )
        });
    }

    fn accept_partitions(
        &mut self,
        settings: &BackupSettings,
        samples: &SamplesByBroker,
        failures: &BTreeMap<i32, BackupError>,
    ) {
        for topic in settings.topics(&self.image) {
            for (index, state) in &topic.partitions {
                let key = PartitionKey::new(topic.id, *index);
                let leader = state.leader;
                let name = &topic.name;
                if let Some(sample) =
                    samples.get(&(leader, key)).filter(|sample| sample.epoch.0 == state.leader_epoch)
                {
                    self.partitions.insert(key, (leader, *sample));
                    continue;
                }

                self.problem.get_or_insert_with(|| match failures.get(&leader) {
                    Some(error) => {
                        format!("{name}-{index} is behind, because broker {leader} failed: {error}")
                    }
                    None if leader < 0 => format!("{name}-{index} has no leader"),
                    None => {
                        format!("{name}-{index} is behind, because its leader is new or its disk has stalled")
                    }
                });
            }
        }
    }

    fn accept_coordinators(&mut self, paused: &[(i32, PausedCoordinator)]) {
        let topics = &self.image.topics;
        for (index, state) in
            topics.by_name(TRANSACTIONS_TOPIC).into_iter().flat_map(|topic| &topic.partitions)
        {
            let leader = (state.leader, *index, state.leader_epoch);
            let Some((_, paused_coordinator)) = paused
                .iter()
                .find(|(broker, coordinator)| (*broker, coordinator.index, coordinator.epoch.0) == leader)
            else {
                self.problem.get_or_insert_with(|| {
                    format!("the coordinator of {TRANSACTIONS_TOPIC}-{index} is not available")
                });
                continue;
            };

            self.committing.extend(paused_coordinator.committing.iter().filter_map(
                |(topic, index, producer_id)| {
                    Some((PartitionKey::new(topics.by_name(topic)?.id, *index), *producer_id))
                },
            ));
        }
    }
}
