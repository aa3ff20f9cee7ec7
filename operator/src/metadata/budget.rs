//! The memory limit for one cluster's metadata. The operator stops following a cluster that exceeds it, so
//! that one cluster cannot get the shared operator OOM-killed.

use ottla_quorum::{MetadataImage, Observer};

/// Measured in `topic::tests`.
const TOPIC_BYTES: usize = 1_100;
const PARTITION_BYTES: usize = 500;

/// Whether the observer's metadata takes more than two thirds of the container's memory `limit`. While a
/// snapshot is being fetched, only the snapshot counts, because it will replace the image.
pub(super) fn is_exceeded(observer: &Observer, limit: Option<u64>) -> bool {
    let image = observer.partial_image().unwrap_or(observer.image());
    limit.is_some_and(|limit| u64::try_from(estimate(image)).unwrap_or(u64::MAX) > limit / 3 * 2)
}

fn estimate(image: &MetadataImage) -> usize {
    image.topics.iter().map(|topic| TOPIC_BYTES + topic.partitions.len() * PARTITION_BYTES).sum()
}
