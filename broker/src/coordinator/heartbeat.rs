//! Answers heartbeats while their coordinator is blocked in a write to a stalled disk.

use std::pin::pin;

use ottla_coordinators::runtime::{Answer, StateMachine};
use ottla_wire::ErrorCode;

use super::Coordinator;
use crate::partition::STALL_TICK;

impl<M: StateMachine> Coordinator<M> {
    /// Waits for the answer to a heartbeat of the group `key`.
    ///
    /// # Errors
    /// The answer's own, or COORDINATOR_LOAD_IN_PROGRESS if the group's disk is stalled. The heartbeat then
    /// stays queued, and renews its session when the coordinator continues.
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
}
