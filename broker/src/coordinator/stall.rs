//! Stops waiting for a coordinator's response when its disk stalls, if waiting longer would harm the client.

use std::pin::pin;

use ottla_coordinators::runtime::{ReplyFuture, StateMachine};
use ottla_wire::ErrorCode;

use super::Coordinator;
use crate::partition::{Partition, STALL_TICK};

impl<M: StateMachine> Coordinator<M> {
    /// Waits for the response to a request for the group `key`, however slow the disk is.
    ///
    /// # Errors
    /// The error in the response, or NOT_COORDINATOR once leadership is handed over to another broker.
    pub async fn wait_for_response<T>(&self, key: &str, response: ReplyFuture<T>) -> Result<T, ErrorCode> {
        self.wait_unless(key, response, |_| false).await
    }

    /// Like [`Self::wait_for_response`], but for heartbeats, where a late response makes the client abandon
    /// its session.
    ///
    /// # Errors
    /// Also COORDINATOR_LOAD_IN_PROGRESS if the coordinator is blocked in a write. The heartbeat then stays
    /// queued, and renews the session when the coordinator continues.
    pub async fn wait_for_heartbeat_response<T>(
        &self,
        key: &str,
        response: ReplyFuture<T>,
    ) -> Result<T, ErrorCode> {
        self.wait_unless(key, response, Partition::is_write_blocked).await
    }

    async fn wait_unless<T>(
        &self,
        key: &str,
        response: ReplyFuture<T>,
        is_blocked: fn(&Partition) -> bool,
    ) -> Result<T, ErrorCode> {
        let mut response = pin!(response);
        loop {
            if let Ok(response) = tokio::time::timeout(STALL_TICK, &mut response).await {
                return response;
            }

            let log = self.log_of(key).filter(|log| !log.partition.is_handed_over());
            if is_blocked(&log.ok_or(ErrorCode::NotCoordinator)?.partition) {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
        }
    }
}
