//! The properties of a producer, with Java's defaults.

use std::time::Duration;

use ottla_log::CompressionLevels;
use ottla_wire::batch::Compression;

use crate::properties::{Properties, PropertyError};

/// Brokers track this many recent batches per idempotent producer.
const MAX_IDEMPOTENT_IN_FLIGHT: usize = 5;

/// The producer configuration. Sizes are in bytes.
#[derive(Debug, Clone, Copy)]
pub struct ProducerSettings {
    pub acks: i16,
    pub is_idempotent: bool,
    pub is_transactional: bool,
    pub compression: Compression,
    pub levels: CompressionLevels,
    pub batch_size: usize,
    pub buffer_memory: usize,
    pub max_request_size: usize,
    /// The maximum number of in-flight requests per broker.
    pub max_in_flight: usize,
    pub retries: u32,
    pub linger: Duration,
    pub delivery_timeout: Duration,
    /// How long to wait for the topic's metadata.
    pub max_block: Duration,
    pub metadata_max_age: Duration,
}

impl ProducerSettings {
    /// Idempotence is enabled by default if the other settings allow it.
    pub fn from_properties(properties: &Properties) -> Result<Self, PropertyError> {
        if let Some(key) =
            ["transactional.id", "partitioner.class"].into_iter().find(|key| properties.text(key).is_some())
        {
            return Err(PropertyError::value(key, "is not supported by this tool"));
        }

        let acks = properties.choice("acks", &[("all", -1), ("-1", -1), ("0", 0), ("1", 1)])?;
        let retries = properties.get("retries", u32::MAX)?;
        let max_in_flight =
            properties.get("max.in.flight.requests.per.connection", MAX_IDEMPOTENT_IN_FLIGHT)?.max(1);
        let can_be_idempotent = acks == -1 && retries > 0 && max_in_flight <= MAX_IDEMPOTENT_IN_FLIGHT;
        let is_idempotent = properties.get("enable.idempotence", can_be_idempotent)?;
        if is_idempotent && !can_be_idempotent {
            return Err(PropertyError::value(
                "enable.idempotence",
                "needs acks=all, retries above 0, and max.in.flight.requests.per.connection of at most 5",
            ));
        }

        let defaults = CompressionLevels::default();
        Ok(Self {
            acks,
            is_idempotent,
            is_transactional: false,
            compression: properties
                .choice("compression.type", &Compression::ALL.map(|codec| (codec.name(), codec)))?,
            levels: CompressionLevels {
                gzip: properties.get("compression.gzip.level", defaults.gzip)?,
                zstd: properties.get("compression.zstd.level", defaults.zstd)?,
            },
            batch_size: properties.get("batch.size", 16 << 10)?,
            buffer_memory: properties.get("buffer.memory", 32 << 20)?,
            max_request_size: properties.get("max.request.size", 1 << 20)?,
            max_in_flight,
            retries,
            linger: properties.millis("linger.ms", 5)?,
            delivery_timeout: properties.millis("delivery.timeout.ms", 120_000)?,
            max_block: properties.millis("max.block.ms", 60_000)?,
            metadata_max_age: properties.millis("metadata.max.age.ms", 300_000)?,
        })
    }
}
