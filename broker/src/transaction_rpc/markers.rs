//! Sends a transaction's marker to the leader of each of its partitions.
//!
//! A partition counts as deleted only if the metadata says so. A broker's response is not enough, because
//! that broker's metadata may be stale.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_common::peer::Connect;
use ottla_common::transaction::Marker;
use ottla_quorum::MetadataImage;
use ottla_wire::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use ottla_wire::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use ottla_wire::{ErrorCode, Str};
use tokio::time::Instant;
use tracing::warn;

use super::by_topic;
use super::marker_fence::{MarkerGenerations, MarkerToken};
use crate::cluster_client::inter_broker_sender::{
    BatchedRequest, Handler, Images, InterBrokerSender, leader, response_error, wait_for_image,
};
use crate::replication::Connections;

/// The range of the exponential backoff for resending a marker.
const INITIAL_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(250);
/// How often to warn about a marker that is still not written.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// A partition has seen a newer coordinator epoch or producer epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the transaction marker was fenced by a newer coordinator epoch or producer epoch")]
pub struct Fenced;

/// Sends markers for the coordinators of this broker. Clones share their queues.
pub struct MarkerSender<C: Connect = Connections> {
    requests: Arc<InterBrokerSender<MarkerItem, C>>,
    images: Images,
    sender: u64,
    generations: Arc<MarkerGenerations>,
}

impl<C: Connect> Clone for MarkerSender<C> {
    fn clone(&self) -> Self {
        let requests = Arc::clone(&self.requests);
        let generations = Arc::clone(&self.generations);
        Self { requests, images: self.images.clone(), sender: self.sender, generations }
    }
}

impl<C: Connect> fmt::Debug for MarkerSender<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Markers").finish_non_exhaustive()
    }
}

/// A marker for the partitions that one broker leads.
#[derive(Debug)]
struct MarkerItem {
    marker: Marker,
    partitions: Vec<(Str, i32)>,
    /// The fencing token of each partition. Empty if the marker bumps the producer epoch, which already
    /// fences a delayed duplicate.
    tokens: HashMap<(Str, i32), MarkerToken>,
}

/// Partitions by the broker that leads them.
type ByLeader = BTreeMap<i32, Vec<(Str, i32)>>;

/// A partition that still needs its marker, with the last error.
type PendingPartition = ((Str, i32), ErrorCode);

impl<C: Connect> MarkerSender<C> {
    /// Looks up leaders in `images`. `sender` is a random ID of this process.
    pub fn new(connections: C, images: Images, sender: u64) -> Self {
        Self { requests: InterBrokerSender::new(connections), images, sender, generations: Arc::default() }
    }

    /// Routes requests for this broker, `node`, directly to `handler`.
    pub fn set_local_handler(&self, node: i32, handler: Handler<WriteTxnMarkersRequest>) {
        self.requests.set_local_handler(node, handler);
    }

    /// Retries until every partition has replicated the marker or has been deleted. Dropping the future stops
    /// the retries.
    ///
    /// # Errors
    /// A partition permanently rejected the marker. Other partitions may have written it.
    pub async fn write(&self, marker: Marker, mut partitions: Vec<(Str, i32)>) -> Result<(), Fenced> {
        let mut backoff = INITIAL_BACKOFF;
        let mut last_warning = Instant::now();
        loop {
            let image = Arc::clone(&self.images.borrow());
            let (by_leader, mut pending) = route(&image, partitions);
            let deliveries =
                by_leader.into_iter().map(|(node, targets)| self.deliver(&image, node, marker, targets));
            pending.extend(try_join_all(deliveries).await?.into_iter().flatten());
            let Some(((topic, partition), error)) =
                pending.first().filter(|_| is_enforced(Invariant::RetryMarkers))
            else {
                return Ok(());
            };

            if last_warning.elapsed() >= WARN_INTERVAL {
                warn!(producer = marker.producer_id, %topic, partition, %error,
                    "failed to write a transaction marker; still retrying. The transaction cannot complete \
                     until then: check the partition's leader and ISR");
                last_warning = Instant::now();
            }

            partitions = pending.into_iter().map(|(partition, _)| partition).collect();
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Sends the marker to one broker, once. That broker leads the partitions in `image`.
    async fn deliver(
        &self,
        image: &MetadataImage,
        node: i32,
        marker: Marker,
        partitions: Vec<(Str, i32)>,
    ) -> Result<Vec<PendingPartition>, Fenced> {
        let mut attempt = self.generations.begin(node);
        let sender = self.sender;
        let generation = attempt.generation;
        let token = |(topic, index): &(Str, i32)| {
            let leader_epoch = image.partition(topic, *index)?.leader_epoch;
            let topic_id = image.topics.by_name(topic)?.id;
            Some(((topic.clone(), *index), MarkerToken { sender, generation, topic_id, leader_epoch }))
        };
        let tokens = partitions.iter().filter(|_| !is_safe_if_delayed(marker)).filter_map(token).collect();

        let can_abandon = |image: &MetadataImage| can_abandon(image, node, marker, &partitions);
        let codes = tokio::select! {
            biased;
            codes = self.requests.send(node, MarkerItem { marker, partitions: partitions.clone(), tokens }) => codes,
            () = wait_for_image(&self.images, can_abandon) => None,
        };

        attempt.has_response = codes.is_some();
        let codes = codes.unwrap_or_else(|| vec![ErrorCode::NetworkException; partitions.len()]);
        partitions_to_retry(partitions, codes)
    }
}

/// Whether the marker's producer epoch already makes a leader reject a late copy.
fn is_safe_if_delayed(marker: Marker) -> bool {
    marker.bumps_epoch() || !is_enforced(Invariant::FenceLateMarkers)
}

/// Whether to stop waiting for the response of the broker `node`, although the request may still arrive.
///
/// From transaction version 2 on, each transaction has its own epoch, so a leader rejects a late marker.
/// Before that, only a [`MarkerToken`] keeps it from ending the next transaction, and Apache Kafka ignores
/// the token. The coordinator therefore waits until the broker is fenced or shutting down, and other brokers
/// lead all the partitions.
fn can_abandon(image: &MetadataImage, node: i32, marker: Marker, partitions: &[(Str, i32)]) -> bool {
    if is_safe_if_delayed(marker) {
        return partitions.iter().any(|(topic, index)| leader(image, topic, *index) != Some(node));
    }

    let has_moved = |(topic, index): &(Str, i32)| {
        image.partition(topic, *index).is_none_or(|state| state.leader >= 0 && state.leader != node)
    };
    partitions.iter().all(has_moved)
        && image.cluster.brokers.get(&node).is_none_or(|broker| !broker.is_active())
}

/// The partitions by their leader, and those without one. Deleted partitions are in neither.
fn route(image: &MetadataImage, partitions: Vec<(Str, i32)>) -> (ByLeader, Vec<PendingPartition>) {
    let mut by_leader = ByLeader::new();
    let mut leaderless = Vec::new();
    for (topic, index) in partitions {
        match image.partition(&topic, index).map(|partition| partition.leader) {
            None if is_enforced(Invariant::SkipDeletedPartitions) => {}
            None | Some(..0) => leaderless.push(((topic, index), ErrorCode::LeaderNotAvailable)),
            Some(node) => by_leader.entry(node).or_default().push((topic, index)),
        }
    }
    (by_leader, leaderless)
}

/// The partitions to retry. Unexpected errors count as retriable, because giving up would leave the
/// transaction open forever.
fn partitions_to_retry(
    partitions: Vec<(Str, i32)>,
    codes: Vec<ErrorCode>,
) -> Result<Vec<PendingPartition>, Fenced> {
    let mut pending = Vec::new();
    for (partition, code) in partitions.into_iter().zip(codes) {
        match code {
            // A log that does not support markers cannot contain transactional records either.
            ErrorCode::None | ErrorCode::UnsupportedForMessageFormat | ErrorCode::UnsupportedVersion => {}
            ErrorCode::InvalidProducerEpoch | ErrorCode::TransactionCoordinatorFenced => return Err(Fenced),
            other => pending.push((partition, other)),
        }
    }
    Ok(pending)
}

impl MarkerItem {
    fn topic(&self, name: Str, partition_indexes: Vec<i32>) -> WritableTxnMarkerTopic {
        let token = |index: &i32| self.tokens.get(&(name.clone(), *index)).copied();
        let tokens: Option<Vec<_>> = partition_indexes.iter().map(token).collect();
        let unknown_tagged_fields = tokens.map(MarkerToken::encode).into_iter().collect();
        WritableTxnMarkerTopic { name, partition_indexes, unknown_tagged_fields }
    }
}

impl BatchedRequest for MarkerItem {
    type Request = WriteTxnMarkersRequest;
    type Key = i64;
    type Output = Vec<ErrorCode>;
    /// A response waits for its slowest partition to replicate, which should not delay other markers.
    const IN_FLIGHT: usize = 4;

    fn key(&self) -> i64 {
        self.marker.producer_id
    }

    fn request(deliveries: &[Self]) -> WriteTxnMarkersRequest {
        let entry = |delivery @ Self { marker, partitions, .. }: &Self| WritableTxnMarker {
            producer_id: marker.producer_id,
            producer_epoch: marker.producer_epoch,
            transaction_result: marker.commit,
            topics: by_topic(partitions)
                .into_iter()
                .map(|(name, indexes)| delivery.topic(name, indexes))
                .collect(),
            coordinator_epoch: marker.coordinator_epoch,
            transaction_version: marker.transaction_version,
            ..Default::default()
        };
        WriteTxnMarkersRequest { markers: deliveries.iter().map(entry).collect(), ..Default::default() }
    }

    fn is_idempotent(&self) -> bool {
        is_safe_if_delayed(self.marker)
    }

    fn results(deliveries: &[Self], response: &WriteTxnMarkersResponse) -> Vec<Vec<ErrorCode>> {
        let mut codes = HashMap::new();
        for marker in &response.markers {
            for topic in &marker.topics {
                for row in &topic.partitions {
                    codes.insert((marker.producer_id, &topic.name, row.partition_index), row.error_code);
                }
            }
        }

        let result_for = |Self { marker, partitions, .. }: &Self| {
            let code =
                |(topic, index): &(Str, i32)| response_error(codes.get(&(marker.producer_id, topic, *index)));
            partitions.iter().map(code).collect()
        };
        deliveries.iter().map(result_for).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_every_failure_except_fencing() {
        let retry_count =
            |code| partitions_to_retry(vec![("t".into(), 0)], vec![code]).map(|pending| pending.len());
        for done in [ErrorCode::None, ErrorCode::UnsupportedForMessageFormat, ErrorCode::UnsupportedVersion] {
            assert_eq!(retry_count(done), Ok(0), "{done}");
        }

        for retriable in [
            ErrorCode::UnknownTopicOrPartition,
            ErrorCode::NotEnoughReplicasAfterAppend,
            ErrorCode::KafkaStorageError,
            ErrorCode::ClusterAuthorizationFailed,
        ] {
            assert_eq!(retry_count(retriable), Ok(1), "{retriable}");
        }

        for outdated in [ErrorCode::InvalidProducerEpoch, ErrorCode::TransactionCoordinatorFenced] {
            assert_eq!(retry_count(outdated), Err(Fenced), "{outdated}");
        }
    }
}
