//! Enforces `ottla.partition.limits`: the maximum total number of partitions per topic name prefix.

use ottla_config::{Config, PARTITION_LIMITS, partition_limits};
use ottla_quorum::MetadataImage;
use ottla_wire::ErrorCode;

use super::with_config_layers;
use crate::ApiError;

/// Tracks the limits during one request, including the partitions created earlier in that request.
pub(crate) struct PartitionLimits<'a> {
    image: &'a MetadataImage,
    limits: Vec<PrefixLimit>,
}

struct PrefixLimit {
    prefix: String,
    max: usize,
    /// The current partition count, computed on first use.
    used: Option<usize>,
}

impl<'a> PartitionLimits<'a> {
    pub(crate) fn new(image: &'a MetadataImage, config: &Config) -> Self {
        let values = with_config_layers(config, image, |layers| layers.synonyms(&[PARTITION_LIMITS]));
        let limits = values.iter().find_map(|synonym| partition_limits(&synonym.value)).unwrap_or_default();
        let limits = limits.into_iter().map(|(prefix, max)| PrefixLimit { prefix, max, used: None });
        Self { image, limits: limits.collect() }
    }

    /// Allows any number of partitions.
    pub(super) fn none(image: &'a MetadataImage) -> Self {
        Self { image, limits: Vec::new() }
    }

    /// Checks that `count` more partitions of `topic` are within all limits that apply to it.
    pub(super) fn check(&mut self, topic: &str, count: usize) -> Result<(), ApiError> {
        for PrefixLimit { prefix, max, used } in
            self.limits.iter_mut().filter(|limit| topic.starts_with(&limit.prefix))
        {
            let existing = || self.image.topics.with_prefix(prefix).map(|entry| entry.partitions.len()).sum();
            let used = *used.get_or_insert_with(existing);
            if used.saturating_add(count) > *max {
                let message = format!(
                    "cannot add {count} partition(s) to topic {topic}: topics that start with {prefix} are \
                     limited to {max} partitions and have {used}. Delete unused topics, or have the limit raised"
                );
                return Err(ApiError::new(ErrorCode::PolicyViolation, message));
            }
        }
        Ok(())
    }

    /// Counts partitions that have passed [`Self::check`] and are being created.
    pub(super) fn add(&mut self, topic: &str, count: usize) {
        let matching = self.limits.iter_mut().filter(|limit| topic.starts_with(&limit.prefix));
        matching.filter_map(|limit| limit.used.as_mut()).for_each(|used| *used += count);
    }
}
