//! One connection per address, opened when it is asked for, and dropped after an error or when nobody asks
//! any more.

use super::{admin::Admin, error::KafkaError, identities::Identities, topic_restores::TopicRestores};
use crate::{
    lease::{Leadership, WRITE},
    telemetry::Metrics,
    triggers::ClusterKey,
};
use ottla_api::names;
use ottla_client::{CallError, Connection, Options, Security};
use ottla_wire::{Request, Str, messages::DescribeClusterRequest};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// For connecting and for each request with its answer.
const DEADLINE: Duration = Duration::from_secs(10);
/// A connection that nobody has asked for in this time is closed. Ready clusters are looked at more often.
const KEPT: Duration = Duration::from_mins(10);
/// The longest answer that is read, in bytes.
const LONGEST_ANSWER: usize = 16 << 20;

/// All connections of the operator. Cheap to clone.
#[derive(Clone)]
pub struct Pool {
    slots: Arc<Mutex<Slots>>,
    /// With which certificate each cluster is asked.
    pub identities: Identities,
    leadership: Leadership,
    metrics: Arc<Metrics>,
}

/// By address, with when each was asked for last.
type Slots = HashMap<String, (Instant, Arc<Slot>)>;

/// The connection of one cluster.
#[derive(Default)]
struct Slot {
    connection: tokio::sync::Mutex<Option<Connection>>,
    restores: Mutex<TopicRestores>,
}

impl Pool {
    /// Without connections; changes are made while `leadership` lasts.
    pub fn new(leadership: Leadership, metrics: Arc<Metrics>) -> Self {
        Self { slots: Arc::default(), identities: Identities::default(), leadership, metrics }
    }

    /// Any broker of the cluster, through the bootstrap Service of the replication listener.
    pub fn any_broker(&self, cluster: &ClusterKey) -> Admin {
        let service = names::bootstrap(&cluster.name, "replication");
        self.admin(cluster, &names::replication_address(&service, &cluster.namespace))
    }

    /// The node or nodes of the cluster that answer at `bootstrap`, a `host:port`.
    pub fn admin(&self, cluster: &ClusterKey, bootstrap: &str) -> Admin {
        let mut slots = self.slots.lock();
        let now = Instant::now();
        // A cluster that is deleted says nothing any more.
        slots.retain(|_, (asked, _)| now.duration_since(*asked) < KEPT);
        let unused = || (now, Arc::default());
        let (asked, slot) = slots.entry(bootstrap.to_owned()).or_insert_with(unused);
        *asked = now;
        Admin::new(Link {
            address: bootstrap.to_owned(),
            slot: Arc::clone(slot),
            security: self.identities.security(cluster),
            cluster_id: self.identities.cluster_id(cluster),
            leadership: self.leadership.clone(),
            metrics: Arc::clone(&self.metrics),
        })
    }
}

/// A way to one cluster.
#[derive(Clone)]
pub struct Link {
    address: String,
    slot: Arc<Slot>,
    security: Security,
    cluster_id: Option<String>,
    leadership: Leadership,
    metrics: Arc<Metrics>,
}

impl Link {
    /// Sends a `request` that changes something: begun while the Lease is held, and given up after [`WRITE`].
    ///
    /// # Errors
    /// As [`Self::send`], and without the Lease.
    pub async fn change<R: Request>(&self, request: &R) -> Result<R::Response, KafkaError> {
        self.leadership.check().map_err(|_| KafkaError::NotLeader)?;
        self.metrics.changes_kafka();
        let late = |_| CallError::Deadline(self.address.clone());
        tokio::time::timeout(WRITE, self.send(request)).await.map_err(late)?
    }

    /// Sends a change over a connection of its own, so that it delays no other request.
    pub(super) async fn change_slowly<R: Request>(
        &self,
        request: &R,
        deadline: Duration,
    ) -> Result<R::Response, KafkaError> {
        let late = |_| CallError::Deadline(self.address.clone());
        let mut connection = tokio::time::timeout(DEADLINE, self.open(deadline)).await.map_err(late)??;
        self.leadership.check().map_err(|_| KafkaError::NotLeader)?;
        self.metrics.changes_kafka();
        Ok(connection.send(request).await?)
    }

    pub(super) fn restores(&self) -> MutexGuard<'_, TopicRestores> {
        self.slot.restores.lock()
    }

    /// Sends `request`. A connection that the broker has closed in the meantime is opened anew, once. So is
    /// one that lacks the API: a broker offers only what its controller serves, and an upgrade changes that.
    ///
    /// # Errors
    /// What the second attempt came to, or the first where the request may have been carried out.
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
        // Taken out while it is in use: a call that is broken off halfway leaves no half-read connection
        // behind.
        let mut connection = match slot.take() {
            Some(connection) => connection,
            None => self.open(DEADLINE).await?,
        };
        self.metrics.asked_kafka();
        let result = connection.send(request).await;
        let is_usable =
            |error: &CallError| error.is_harmless() && !matches!(error, CallError::Unsupported(_));
        if result.as_ref().err().is_none_or(is_usable) {
            *slot = Some(connection);
        }
        Ok(result?)
    }

    /// A tenant can point its Service anywhere, so a node without a certificate must have the cluster's ID.
    async fn open(&self, deadline: Duration) -> Result<Connection, KafkaError> {
        const BROKERS: i8 = 1;
        const CONTROLLERS: i8 = 2;
        let mut connection = Connection::open(&self.address, self.options(deadline)).await?;
        if let Some(expected) = self.cluster_id.as_deref().filter(|_| !connection.is_encrypted()) {
            let is_controller = self.address.ends_with(&format!(":{}", names::CONTROLLER_PORT));
            let endpoint_type = if is_controller { CONTROLLERS } else { BROKERS };
            let found =
                connection.send(&DescribeClusterRequest { endpoint_type, ..Default::default() }).await?;
            KafkaError::check(found.error_code, found.error_message.as_ref())?;
            if &*found.cluster_id != expected {
                return Err(CallError::Protocol(
                    "the node belongs to another cluster (its cluster ID differs); check which pods the \
                     cluster's Services select",
                )
                .into());
            }
        }
        Ok(connection)
    }

    fn options(&self, deadline: Duration) -> Options {
        Options {
            client_id: Str::from_static("ottla-operator"),
            deadline,
            longest_answer: LONGEST_ANSWER,
            security: self.security.clone(),
        }
    }
}

#[cfg(test)]
mod tests;
