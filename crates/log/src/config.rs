//! The settings of one log, resolved from topic and broker configuration by the caller.

use crate::types::LeaderEpoch;
use ottla_wire::batch::{Compression, TimestampType};

/// `compression.type`: the codec of stored batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CompressionType {
    /// Batches keep the producer's codec.
    #[default]
    Producer,
    /// Batches that use another codec are recompressed with this one.
    Fixed(Compression),
}

/// Levels for [`CompressionType::Fixed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompressionLevels {
    /// `compression.gzip.level`: 1 to 9, or -1 for zlib's default.
    pub gzip: i32,
    /// `compression.zstd.level`: -131072 to 22.
    pub zstd: i32,
}

impl Default for CompressionLevels {
    fn default() -> Self {
        Self { gzip: -1, zstd: 3 }
    }
}

/// The settings of a topic with `remote.storage.enable=true` (KIP-405). Inherited values are resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieringConfig {
    /// `local.retention.ms`, -1 = unlimited.
    pub local_retention_ms: i64,
    /// `local.retention.bytes`, -1 = unlimited.
    pub local_retention_bytes: i64,
    /// `remote.log.copy.disable`: nothing more is uploaded, and the total retention applies locally.
    pub is_copy_disabled: bool,
    /// `remote.copy.lag.ms`: a segment of this age is uploaded. -1 = age triggers no upload.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`: a segment is uploaded once this many bytes follow it. -1 = size triggers no
    /// upload.
    pub copy_lag_bytes: i64,
}

/// The topic configs that apply to a log, with Kafka's defaults. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// `segment.bytes`: size at which a segment is full; at least 14.
    pub segment_bytes: u32,
    /// `segment.ms`: age at which a segment is rolled.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: the maximum per-segment jitter that is subtracted from `segment.ms`.
    pub segment_jitter_ms: i64,
    /// `segment.index.bytes`: size of an index file at which the segment is rolled.
    pub segment_index_bytes: u32,
    /// `index.interval.bytes`: log bytes between two index entries.
    pub index_interval_bytes: u32,
    /// `preallocate`: reserve `segment_bytes` on disk when a segment is created.
    pub preallocate: bool,
    /// `max.message.bytes`: largest batch as stored.
    pub max_message_bytes: u32,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`.
    pub compression_type: CompressionType,
    /// `compression.{gzip,lz4,zstd}.level`.
    pub compression_levels: CompressionLevels,
    /// `cleanup.policy` contains `delete`.
    pub delete: bool,
    /// `cleanup.policy` contains `compact`: records must have keys.
    pub compact: bool,
    /// `delete.retention.ms`: how long tombstones are retained after they are first compacted.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`: younger records are not cleaned.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: older records are cleaned regardless of the dirty ratio.
    pub max_compaction_lag_ms: i64,
    /// `min.cleanable.dirty.ratio`, 0 to 1: a log is cleaned when more than this share of its bytes is dirty.
    pub min_cleanable_dirty_ratio: f64,
    /// `retention.ms`, -1 = unlimited.
    pub retention_ms: i64,
    /// `retention.bytes`, -1 = unlimited.
    pub retention_bytes: i64,
    /// Set if the topic uses tiered storage.
    pub tiering: Option<TieringConfig>,
    /// `remote.log.delete.on.disable`: without `tiering`, the remote segments are deleted.
    pub delete_remote_on_disable: bool,
    /// Whether the topic's replicas may still be downloading records from a backup during a restore.
    pub is_downloading_backup: bool,
    /// Set while retention is suspended after a restore from backup. Records from earlier epochs are the
    /// restored records, which retention must not delete yet.
    pub retention_hold_epoch: Option<LeaderEpoch>,
    /// `file.delete.delay.ms`: time between a segment's rename to `.deleted` and its removal.
    pub file_delete_delay_ms: i64,
    /// `flush.messages`: records after which a flush is due.
    pub flush_messages: i64,
    /// `flush.ms`: time after which a flush is due.
    pub flush_ms: i64,
    /// `ottla.log.flush.bytes`: bytes after which a flush is due.
    pub flush_bytes: u64,
    /// `producer.id.expiration.ms`: a producer's state expires after this much inactivity.
    pub producer_id_expiration_ms: i64,
    /// `max.decompressed.message.bytes`: largest record of a compressed batch.
    pub max_decompressed_message_bytes: u64,
    /// Limit on the decompressed size of a batch body, which bounds memory use.
    pub max_decompressed_bytes: usize,
}

impl Default for LogConfig {
    fn default() -> Self {
        Self {
            segment_bytes: 1 << 30,
            segment_ms: 7 * 24 * 3_600_000,
            segment_jitter_ms: 0,
            segment_index_bytes: 10 << 20,
            index_interval_bytes: 4096,
            preallocate: false,
            max_message_bytes: 1_048_588,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression_type: CompressionType::Producer,
            compression_levels: CompressionLevels::default(),
            delete: true,
            compact: false,
            delete_retention_ms: 86_400_000,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            min_cleanable_dirty_ratio: 0.5,
            retention_ms: 7 * 24 * 3_600_000,
            retention_bytes: -1,
            tiering: None,
            delete_remote_on_disable: false,
            is_downloading_backup: false,
            retention_hold_epoch: None,
            file_delete_delay_ms: 60_000,
            flush_messages: i64::MAX,
            flush_ms: i64::MAX,
            flush_bytes: 1 << 20,
            producer_id_expiration_ms: 86_400_000,
            max_decompressed_message_bytes: 2_147_483_639,
            max_decompressed_bytes: 256 << 20,
        }
    }
}

impl LogConfig {
    /// Age at which a segment is rolled: a compacted log rolls early enough for `max.compaction.lag.ms`.
    #[must_use]
    pub fn max_segment_ms(&self) -> i64 {
        if self.compact && self.max_compaction_lag_ms > 0 {
            self.segment_ms.min(self.max_compaction_lag_ms)
        } else {
            self.segment_ms
        }
    }
}
