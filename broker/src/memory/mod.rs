//! Divides the node's memory limit among its buffers and caches, so that they fit when all are full.
//!
//! An eighth stays free for what follows the stored data: metadata, replicas, groups and producers. A size
//! that the user configures replaces its share, and does not shrink the others.
//! `docs/reference/capacity.md` has the same formula for users.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::LazyLock;

pub use ottla_common::memory_limit::{cgroup_limit_bytes, usable_memory_bytes};

use crate::config::Config;

const MIB: usize = 1 << 20;
/// The limit if neither the cgroup nor the machine reports one.
const ASSUMED_LIMIT_BYTES: usize = 2048 * MIB;
/// Brokers send each other requests of several MiB.
const MIN_REQUEST_BYTES: usize = 16 * MIB;
const MAX_REQUEST_BYTES: usize = 1024 * MIB;
const MIN_CONNECTIONS: usize = 256;
/// The clients' memory that allows one connection. An idle TLS connection takes 18 KiB, so connections and
/// their reserves fill less than 3/10 of that memory.
const CLIENT_BYTES_PER_CONNECTION: usize = 80 * 1024;
/// A partition in a fetch session, with the state of the fetch that reads it.
const SESSION_PARTITION_BYTES: usize = 1024;
/// The store property that limits the memory for uploads in flight.
const UPLOAD_BUFFER_PROPERTY: &str = "storage.upload.buffer.bytes";

/// The shares that depend only on the limit, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryPlan {
    /// The cgroup's memory limit, or the machine's memory if that is less.
    pub limit_bytes: usize,
    /// All compression and decompression.
    pub codec_bytes: usize,
    /// The offset maps of all cleaner threads.
    pub cleaner_map_bytes: usize,
    /// One response for each replica fetcher. A fetcher holds up to three while its disk is slow.
    pub replica_fetch_bytes: usize,
    /// The block cache of tiered storage. Downloads in progress take as much again.
    pub tiering_cache_bytes: usize,
    /// The uploads of tiered storage.
    pub tiering_upload_bytes: usize,
    /// The uploads of the backup.
    pub backup_upload_bytes: usize,
}

/// The shares of the listeners, which get what tiered storage and the backup leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenerMemory {
    /// `queued.max.request.bytes`. Small requests, TLS buffers and responses take as much again.
    pub request_bytes: usize,
    /// The same for the controller's listeners.
    pub controller_request_bytes: usize,
    /// The bytes in the kernel's send and receive buffers.
    pub socket_bytes: usize,
    /// The state of consumers' fetches in progress, in bytes.
    pub fetch_bytes: usize,
    /// The number of partitions in all fetch sessions.
    pub session_partitions: usize,
    /// The number of connections to the broker's listeners.
    pub connections: usize,
    /// The number of further connections that only brokers may open.
    pub reserved_connections: usize,
    /// The number of connections to the controller's listeners.
    pub controller_connections: usize,
}

/// The plan for this process's memory limit.
pub fn plan() -> &'static MemoryPlan {
    static PLAN: LazyLock<MemoryPlan> = LazyLock::new(|| {
        let limit = usable_memory_bytes().and_then(|bytes| usize::try_from(bytes).ok());
        MemoryPlan::new(limit.unwrap_or(ASSUMED_LIMIT_BYTES))
    });
    &PLAN
}

impl MemoryPlan {
    /// Divides `limit_bytes`. The memory that a share does not get beyond its maximum is left to the page
    /// cache.
    pub fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            codec_bytes: limit_bytes / 8,
            cleaner_map_bytes: (limit_bytes / 16).min(128 * MIB),
            replica_fetch_bytes: limit_bytes / 64,
            tiering_cache_bytes: (limit_bytes / 16).clamp(8 * MIB, 64 * MIB),
            tiering_upload_bytes: (limit_bytes / 16).clamp(16 * MIB, 192 * MIB),
            backup_upload_bytes: (limit_bytes / 8).clamp(16 * MIB, 384 * MIB),
        }
    }

    /// The shares of the listeners of a node with this configuration.
    pub fn listeners(&self, config: &Config) -> ListenerMemory {
        let clients = (self.limit_bytes / 8 * 5).saturating_sub(self.store_bytes(config));
        let connections = (clients / CLIENT_BYTES_PER_CONNECTION).max(MIN_CONNECTIONS);

        let configured = config.network.queued_max_bytes.and_then(|bytes| usize::try_from(bytes).ok());
        let request_bytes = configured.unwrap_or((clients / 5).clamp(MIN_REQUEST_BYTES, MAX_REQUEST_BYTES));
        let (controller_request_bytes, controller_connections) = if config.roles.broker {
            (self.limit_bytes / 128, connections / 8)
        } else {
            (request_bytes, connections)
        };

        ListenerMemory {
            request_bytes,
            controller_request_bytes: controller_request_bytes.min(request_bytes).min(32 * MIB),
            socket_bytes: clients / 5,
            fetch_bytes: clients / 20,
            session_partitions: clients / 20 / SESSION_PARTITION_BYTES,
            connections,
            reserved_connections: connections / 8,
            controller_connections,
        }
    }

    /// The memory of the features that use an object store.
    fn store_bytes(&self, config: &Config) -> usize {
        let mut bytes = 0;
        if config.remote_storage.is_enabled {
            bytes += 2 * self.tiering_cache_bytes + self.tiering_upload_bytes;
        }
        if config.backup.is_enabled || config.restore.brokers > 0 {
            let index_bytes = self.limit_bytes / 8;
            bytes += self.backup_upload_bytes + index_bytes;
        }
        bytes
    }
}

/// Sets the upload buffer in an object store's properties, unless they have one.
pub fn with_upload_buffer(
    mut properties: BTreeMap<String, String>,
    bytes: usize,
) -> BTreeMap<String, String> {
    let configured = properties.entry(UPLOAD_BUFFER_PROPERTY.to_owned()).or_default();
    if configured.trim().is_empty() {
        *configured = bytes.to_string();
    }
    properties
}
