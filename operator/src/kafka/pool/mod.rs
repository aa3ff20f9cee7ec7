//! A pool with one connection per address. Connections are opened on demand, and closed after an error or
//! when idle.

use super::{admin::Admin, error::KafkaError, identities::Identities, topic_restores::TopicRestores};
use crate::{
    lease::{KAFKA_WRITE_TIMEOUT, Leadership},
    telemetry::Metrics,
    triggers::ClusterKey,
};
use ottla_api::names;
use ottla_client::{CallError, Connection, ConnectionOptions, ConnectionSecurity};
use ottla_wire::{Request, Str, messages::DescribeClusterRequest};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// The timeout for connecting and for each request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection that is unused for this long is closed. Ready clusters are reconciled more often than this.
const IDLE_TIMEOUT: Duration = Duration::from_mins(10);
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// All connections of the operator. Cheap to clone.
#[derive(Clone)]
pub struct Pool {
    slots: Arc<Mutex<Slots>>,
    /// The TLS identity for each cluster.
    pub identities: Identities,
    leadership: Leadership,
    metrics: Arc<Metrics>,
}

/// The slots by address, each with the time of its last use.
type Slots = HashMap<String, (Instant, Arc<Slot>)>;

/// The connection to one address.
#[derive(Default)]
struct Slot {
    connection: tokio::sync::Mutex<Option<Connection>>,
    restores: Mutex<TopicRestores>,
}

impl Pool {
    /// Creates an empty pool. Mutating requests are only sent while `leadership` is held.
    pub fn new(leadership: Leadership, metrics: Arc<Metrics>) -> Self {
        Self { slots: Arc::default(), identities: Identities::default(), leadership, metrics }
    }

    /// Any broker of the cluster, through the bootstrap Service of the replication listener.
    pub fn any_broker(&self, cluster: &ClusterKey) -> Admin {
        let service = names::bootstrap(&cluster.name, "replication");
        self.admin(cluster, &names::replication_address(&service, &cluster.namespace))
    }

    /// A client for the node or Service at `bootstrap`, a `host:port`.
    pub fn admin(&self, cluster: &ClusterKey, bootstrap: &str) -> Admin {
        let mut slots = self.slots.lock();
        let now = Instant::now();
        // Evict idle slots, such as those of deleted clusters.
        slots.retain(|_, (last_used, _)| now.duration_since(*last_used) < IDLE_TIMEOUT);

        let new_slot = || (now, Arc::default());
        let (used_at, slot) = slots.entry(bootstrap.to_owned()).or_insert_with(new_slot);
        *used_at = now;

        Admin::new(PooledConnection {
            address: bootstrap.to_owned(),
            slot: Arc::clone(slot),
            security: self.identities.security(cluster),
            cluster_id: self.identities.cluster_id(cluster),
            leadership: self.leadership.clone(),
            metrics: Arc::clone(&self.metrics),
        })
    }
}

/// A handle to a pooled connection.
#[derive(Clone)]
pub struct PooledConnection {
    address: String,
    slot: Arc<Slot>,
    security: ConnectionSecurity,
    cluster_id: Option<String>,
    leadership: Leadership,
    metrics: Arc<Metrics>,
}

impl PooledConnection {
    /// Sends a mutating request. It starts only while the Lease is held, and times out after
    /// [`KAFKA_WRITE_TIMEOUT`].
    ///
    /// # Errors
    /// Fails like [`Self::send`], or if the Lease is not held.
    pub async fn send_mutation<R: Request>(&self, request: &R) -> Result<R::Response, KafkaError> {
        self.leadership.check().map_err(|_| KafkaError::NotLeader)?;
        self.metrics.count_kafka_change();
        let timed_out = |_| CallError::Deadline(self.address.clone());
        tokio::time::timeout(KAFKA_WRITE_TIMEOUT, self.send(request)).await.map_err(timed_out)?
    }

    /// Sends a mutating request over a dedicated connection, so that it delays no other request.
    pub(super) async fn send_mutation_unpooled<R: Request>(
        &self,
        request: &R,
        deadline: Duration,
    ) -> Result<R::Response, KafkaError> {
        let timed_out = |_| CallError::Deadline(self.address.clone());
        let mut connection =
            tokio::time::timeout(REQUEST_TIMEOUT, self.open(deadline)).await.map_err(timed_out)??;
        self.leadership.check().map_err(|_| KafkaError::NotLeader)?;
        self.metrics.count_kafka_change();
        Ok(connection.send(request).await?)
    }

    pub(super) fn restores(&self) -> MutexGuard<'_, TopicRestores> {
        self.slot.restores.lock()
    }

    /// Sends `request`. Reconnects and retries once if the broker has closed the pooled connection, or if the
    /// connection lacks the API. A broker advertises only the APIs that its controller supports, and an
    /// upgrade changes those.
    ///
    /// # Errors
    /// Returns the error of the retry, or of the first attempt if the request may have been executed.
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response, KafkaError> {
        let mut slot = self.slot.connection.lock().await;
        let reused = slot.is_some();
        match self.attempt(&mut slot, request).await {
            Err(KafkaError::Call(CallError::Io { .. } | CallError::Unsupported(_))) if reused => {
                self.attempt(&mut slot, request).await
            }
            result => result,
        }
    }

    async fn attempt<R: Request>(
        &self,
        slot: &mut Option<Connection>,
        request: &R,
    ) -> Result<R::Response, KafkaError> {
        // Remove the connection from the slot, so that a cancelled call cannot leave a half-read one in the
        // pool.
        let mut connection = match slot.take() {
            Some(connection) => connection,
            None => self.open(REQUEST_TIMEOUT).await?,
        };

        self.metrics.count_kafka_request();
        let result = connection.send(request).await;

        let is_usable =
            |error: &CallError| error.is_connection_reusable() && !matches!(error, CallError::Unsupported(_));
        if result.as_ref().err().is_none_or(is_usable) {
            *slot = Some(connection);
        }
        Ok(result?)
    }

    /// Opens a connection. Users of a namespace can point its Services anywhere, so on a plaintext connection
    /// the node must report the expected cluster ID.
    async fn open(&self, deadline: Duration) -> Result<Connection, KafkaError> {
        const BROKERS: i8 = 1;
        const CONTROLLERS: i8 = 2;

        let mut connection = Connection::open(&self.address, self.options(deadline)).await?;
        if let Some(expected) = self.cluster_id.as_deref().filter(|_| !connection.is_encrypted()) {
            let is_controller = self.address.ends_with(&format!(":{}", names::CONTROLLER_PORT));
            let endpoint_type = if is_controller { CONTROLLERS } else { BROKERS };
            let response =
                connection.send(&DescribeClusterRequest { endpoint_type, ..Default::default() }).await?;
            KafkaError::check(response.error_code, response.error_message.as_ref())?;
            if &*response.cluster_id != expected {
                return Err(CallError::Protocol(
                    "the node belongs to another cluster (its cluster ID differs); check which pods the \
                     cluster's Services select",
                )
                .into());
            }
        }
        Ok(connection)
    }

    fn options(&self, timeout: Duration) -> ConnectionOptions {
        ConnectionOptions {
            client_id: Str::from_static("ottla-operator"),
            timeout,
            max_response_bytes: MAX_RESPONSE_BYTES,
            security: self.security.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
