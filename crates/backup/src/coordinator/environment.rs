//! The backup coordinator's settings, and its interface to the clock and other nodes.

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use ottla_common::clock::Millis;
use ottla_log::TimestampMs;
use ottla_quorum::MetadataImage;
use ottla_quorum::image::TopicImage;
use ottla_wire::messages::DescribeClusterResponse;

use crate::error::BackupError;
use crate::metadata::TRANSACTIONS_TOPIC;
use crate::protocol::{BackupCall, BackupRequest, MetadataChange, SampleScope};

/// An operation that ends within a time limit.
pub type BackupFuture<'a, T> = BoxFuture<'a, Result<T, BackupError>>;

/// The clock and the other nodes.
pub trait BackupCluster: Send + Sync {
    /// The wall clock.
    fn now(&self) -> TimestampMs;
    /// The monotonic clock, for durations.
    fn monotonic(&self) -> Millis;
    /// A random number.
    fn nonce(&self) -> u64;
    /// The metadata with everything that was committed before this call.
    fn fresh_image(&self) -> BackupFuture<'_, Arc<MetadataImage>>;
    /// Sends a request to a broker, at most once.
    fn call(&self, broker: i32, request: BackupRequest) -> BackupFuture<'_, DescribeClusterResponse>;
    /// Commits a change through the active controller.
    fn commit_change(&self, change: MetadataChange) -> BackupFuture<'_, ()>;
}

/// How a cluster is backed up.
#[derive(Clone)]
pub struct BackupSettings {
    /// The time between two restore points.
    pub interval_ms: i64,
    /// How long a restore point is retained.
    pub retention_ms: i64,
    /// Whether a topic is excluded. Not called for the internal topics of consumer and share groups.
    pub excludes: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    /// The target size of a pack (an object with record batches). The other size limits are derived from it.
    pub pack_bytes: u64,
    /// The number of consecutive small extents (one partition's part of a pack) that triggers a merge.
    pub merge_count: usize,
}

impl BackupSettings {
    /// Settings that back up all topics.
    pub fn new(interval_ms: i64, retention_ms: i64) -> Self {
        Self {
            interval_ms,
            retention_ms,
            excludes: Arc::new(|_| false),
            pack_bytes: 16 << 20,
            merge_count: 128,
        }
    }

    pub(super) fn topics<'a>(&self, image: &'a MetadataImage) -> Vec<&'a TopicImage> {
        let is_excluded = |name: &str| {
            name == TRANSACTIONS_TOPIC || (SampleScope::Data.includes(name) && (self.excludes)(name))
        };
        image.topics.iter().map(|topic| &**topic).filter(|topic| !is_excluded(&topic.name)).collect()
    }
}

/// Sends one request to each broker at the same time, and returns the results in that order.
pub async fn call_each<C: BackupCall>(
    cluster: &dyn BackupCluster,
    requests: Vec<(i32, C)>,
) -> Vec<(i32, Result<C::Response, BackupError>)> {
    let (brokers, calls): (Vec<_>, Vec<_>) =
        requests.into_iter().map(|(id, request)| (id, cluster.call(id, request.into()))).unzip();
    let responses = join_all(calls).await;
    brokers
        .into_iter()
        .zip(responses)
        .map(|(id, response)| (id, response.and_then(|body| C::result_of(&body))))
        .collect()
}

/// The same request for each of these brokers.
pub fn for_all<C: Clone>(brokers: &[i32], request: &C) -> Vec<(i32, C)> {
    brokers.iter().map(|id| (*id, request.clone())).collect()
}
