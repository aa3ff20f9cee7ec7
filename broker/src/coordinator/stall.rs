//! Answers the requests of a stable group's members while their coordinator's disk is stalled.
//!
//! A member sends heartbeats, OffsetCommit and OffsetFetch on one connection, so a request that waited would
//! hold up the heartbeats behind it.

use std::pin::pin;

use ottla_coordinators::runtime::{Answer, Reply, StateMachine, WriteContext};
use ottla_wire::ErrorCode;

use super::Coordinator;
use crate::partition::{Partition, STALL_TICK};

impl<M: StateMachine> Coordinator<M> {
    /// Like [`Coordinator::decide`], but does not wait for a stalled disk.
    ///
    /// # Errors
    /// As [`Coordinator::unless_stalled`], but nothing is queued once the stall is known.
    pub async fn decide_unless_stalled<T, F>(&self, key: &str, decision: F) -> Result<T, ErrorCode>
    where
        T: Send + 'static,
        F: FnOnce(&mut M, &mut WriteContext<M>) -> Result<T, ErrorCode> + Send + 'static,
    {
        self.reject_if(key, Partition::is_stalled)?;
        self.unless_stalled(key, self.decide(key, decision)).await
    }

    /// Like [`Coordinator::ask`], for a read, which succeeds unless the coordinator itself is blocked.
    ///
    /// # Errors
    /// As [`Coordinator::unless_stalled`], but nothing is queued once the coordinator is known to be blocked.
    pub async fn read_unless_blocked<T, F>(&self, key: &str, read: F) -> Result<T, ErrorCode>
    where
        T: Send + 'static,
        F: FnOnce(&mut M, &mut WriteContext<M>, Reply<T>) + Send + 'static,
    {
        self.reject_if(key, Partition::has_stalled_write)?;
        self.unless_stalled(key, self.ask(key, read)).await
    }

    /// Waits for the answer to a request of the group `key`.
    ///
    /// # Errors
    /// The answer's own, or COORDINATOR_LOAD_IN_PROGRESS if the group's disk is stalled. The request then
    /// stays queued, and takes effect when the coordinator continues: a heartbeat renews its session.
    pub async fn unless_stalled<T>(&self, key: &str, answer: Answer<T>) -> Result<T, ErrorCode> {
        let mut answer = pin!(answer);
        loop {
            if let Ok(answer) = tokio::time::timeout(STALL_TICK, &mut answer).await {
                return answer;
            }
            if self.log_of(key).is_some_and(|log| log.partition.is_stalled()) {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
        }
    }

    /// Keeps retries from piling up in the queue. After a handover, they are sent to the new coordinator.
    fn reject_if(&self, key: &str, is_stalled: fn(&Partition) -> bool) -> Result<(), ErrorCode> {
        match self.log_of(key) {
            Some(log) if is_stalled(&log.partition) && !log.partition.is_handed_over() => {
                Err(ErrorCode::CoordinatorLoadInProgress)
            }
            _ => Ok(()),
        }
    }
}
