//! The requests that brokers send to the active controller.

use std::sync::Arc;
use std::time::Duration;

use ottla_wire::Str;
use ottla_wire::messages::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse, AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse, AlterPartitionRequest, AlterPartitionResponse,
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse, BrokerHeartbeatRequest,
    BrokerHeartbeatResponse, BrokerRegistrationRequest, BrokerRegistrationResponse,
    ControllerRegistrationRequest, ControllerRegistrationResponse, ElectLeadersRequest, ElectLeadersResponse,
    ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse, UnregisterBrokerRequest,
    UnregisterBrokerResponse,
};

use super::ControllerHandle;
use crate::brokers::{heartbeat, producer_ids, registration};
use crate::partitions::{alter_partition, directories, elections, reassignment};
use crate::permits::PermitDecision;
use crate::quorum::controller_registration;
use crate::state::Controller;
use crate::{ControllerError, ProducerIdBlock};

impl ControllerHandle {
    /// Handles a BrokerRegistration request with the API version `version`.
    pub async fn broker_registration(
        &self,
        request: BrokerRegistrationRequest,
        version: i16,
    ) -> BrokerRegistrationResponse {
        let result = self.submit(move |task| task.register(&request, version)).await;
        match result {
            Ok(broker_epoch) => BrokerRegistrationResponse { broker_epoch, ..Default::default() },
            Err(error) => BrokerRegistrationResponse {
                error_code: error.code().code(),
                broker_epoch: -1,
                ..Default::default()
            },
        }
    }

    /// Handles BrokerHeartbeat. `arrived_ms` is its arrival time, from
    /// [`monotonic_ms`](ottla_common::clock::monotonic_ms).
    pub async fn broker_heartbeat(
        &self,
        mut request: BrokerHeartbeatRequest,
        arrived_ms: i64,
    ) -> BrokerHeartbeatResponse {
        let result = self.submit(move |task| {
            let can_wait = request.want_shut_down && !request.want_fence;
            request.want_shut_down &=
                !(can_wait && task.must_delay_shutdown(request.broker_id, request.broker_epoch));

            let response = task.decide_and_write(|view, brokers, next_offset| {
                heartbeat::heartbeat(view, brokers, &request, next_offset, arrived_ms)
            })?;

            if task.quorum.high_watermark() < task.quorum.next_offset() {
                task.brokers.await_commit(request.broker_id, task.quorum.next_offset());
            }
            Ok(response)
        });
        result.await.unwrap_or_else(|error| heartbeat::error_response(error.code()))
    }

    /// Handles ControllerRegistration.
    pub async fn controller_registration(
        &self,
        request: ControllerRegistrationRequest,
    ) -> ControllerRegistrationResponse {
        let result = self.submit(move |task| {
            let decision = controller_registration::register(task.image(), &request)?;
            Ok(task.write(decision)?)
        });

        match result.await {
            Ok(()) => ControllerRegistrationResponse::default(),
            Err(error) => ControllerRegistrationResponse {
                error_code: error.code().code(),
                error_message: Some(Str::from(error.to_string())),
                ..Default::default()
            },
        }
    }

    /// Handles UnregisterBroker.
    pub async fn unregister_broker(&self, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
        let result = self.submit(move |task| {
            task.decide_and_write(|view, brokers, _| {
                registration::unregister_broker(view, brokers, request.broker_id)
            })
        });

        match result.await {
            Ok(()) => UnregisterBrokerResponse::default(),
            Err(error) => UnregisterBrokerResponse {
                error_code: error.code().code(),
                error_message: Some(Str::from(error.to_string())),
                ..Default::default()
            },
        }
    }

    /// Handles ElectLeaders. A restarted broker is elected only after clients have had time to discover it
    /// (see `leader_preference`). The request waits for that if its timeout allows.
    pub async fn elect_leaders(&self, request: ElectLeadersRequest) -> ElectLeadersResponse {
        let request = Arc::new(request);
        let job_request = Arc::clone(&request);
        let delay =
            self.submit(move |task| task.query(|view| elections::request_delay_ms(view, &job_request))).await;
        match delay.map(|ms| Duration::from_millis(ms.unsigned_abs())) {
            Ok(Duration::ZERO) => {}
            Ok(delay) => tokio::time::sleep(delay).await,
            Err(error) => return elections::error_response(error.code()),
        }

        let result = self.submit(move |task| {
            task.decide_and_write(|view, _, _| Ok(elections::elect_leaders(view, &request)))
        });
        result.await.unwrap_or_else(|error| elections::error_response(error.code()))
    }

    /// Requests permission to restart `node` now, with at most `max_concurrent` nodes down at once. See
    /// [`permits`](crate::permits).
    ///
    /// # Errors
    /// The controller has stopped, or is not the active one.
    pub async fn request_restart_permit(
        &self,
        node: i32,
        max_concurrent: usize,
    ) -> Result<PermitDecision, ControllerError> {
        self.submit(move |task| Ok(task.request_permit(node, max_concurrent))).await
    }

    /// Releases the permit of a node whose restart was canceled.
    ///
    /// # Errors
    /// As for [`ControllerHandle::request_restart_permit`].
    pub async fn release_restart_permit(&self, node: i32) -> Result<(), ControllerError> {
        self.submit(move |task| {
            task.permits.release(node);
            Ok(())
        })
        .await
    }

    /// Fences a broker that was detected as dead, for example because its connections closed. Does nothing if
    /// the broker has been in contact since `since_ms` (from `clock::monotonic_ms`). Returns whether the
    /// broker is fenced.
    ///
    /// # Errors
    /// The broker is not registered with this epoch, or the controller cannot write.
    pub async fn fence_dead_broker(
        &self,
        id: i32,
        epoch: i64,
        since_ms: i64,
    ) -> Result<bool, ControllerError> {
        self.submit(move |task| {
            if task.brokers.had_contact_since(id, epoch, since_ms) {
                return Ok(false);
            }

            task.decide_and_write(|view, brokers, _| {
                let decision = registration::fence_broker(view, id, epoch)?;
                brokers.end_session(id);
                Ok(decision)
            })?;
            Ok(true)
        })
        .await
    }

    /// Whether the node has fetched metadata since this controller became active.
    pub async fn is_followed_by(&self, node: i32) -> bool {
        self.submit(move |task| Ok(task.is_followed_by(node))).await.unwrap_or(false)
    }

    /// The previous quorum leader, if this node's connection to it closed before the election.
    pub(crate) async fn take_disconnected_leader(&self) -> Option<i32> {
        self.submit(|task| Ok(task.leader_connection.take_closed())).await.ok().flatten()
    }

    /// Handles AllocateProducerIds.
    pub async fn allocate_producer_ids(
        &self,
        request: AllocateProducerIdsRequest,
    ) -> AllocateProducerIdsResponse {
        let id = request.broker_id;
        let epoch = request.broker_epoch;
        producer_ids::response(self.submit(move |task| task.allocate_producer_ids(id, epoch)).await)
    }

    /// Handles an AlterPartition request with the API version `version`.
    pub async fn alter_partition(
        &self,
        request: AlterPartitionRequest,
        version: i16,
    ) -> AlterPartitionResponse {
        let result = self.submit(move |task| {
            task.decide_and_write(|view, _, _| alter_partition::alter_partition(view, &request, version))
        });
        result.await.unwrap_or_else(|error| alter_partition::error_response(error.code()))
    }

    /// Handles AlterPartitionReassignments.
    pub async fn alter_partition_reassignments(
        &self,
        request: AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        let job = |controller: &mut Controller, request: &AlterPartitionReassignmentsRequest| {
            let decision =
                controller.decide(|view, _, _| Ok(reassignment::alter_reassignments(view, request)))?;
            Ok(controller.write(decision)?)
        };
        self.submit_request(request, reassignment::error_response, job).await
    }

    /// Handles ListPartitionReassignments, using the latest committed image.
    pub fn list_partition_reassignments(
        &self,
        request: &ListPartitionReassignmentsRequest,
    ) -> ListPartitionReassignmentsResponse {
        reassignment::list_reassignments(&self.image(), request)
    }

    /// Handles AssignReplicasToDirs.
    pub async fn assign_replicas_to_dirs(
        &self,
        request: AssignReplicasToDirsRequest,
    ) -> AssignReplicasToDirsResponse {
        let result = self.submit(move |task| {
            task.decide_and_write(|view, _, _| directories::assign_replicas(view, &request))
        });
        result.await.unwrap_or_else(|error| directories::error_response(error.code()))
    }
}

impl Controller {
    fn allocate_producer_ids(&mut self, id: i32, epoch: i64) -> Result<ProducerIdBlock, ControllerError> {
        let decision = self.decide(|view, _, _| producer_ids::allocate(view, id, epoch))?;
        Ok(self.write(decision)?)
    }

    pub(crate) fn register(
        &mut self,
        request: &BrokerRegistrationRequest,
        version: i16,
    ) -> Result<i64, ControllerError> {
        let now = self.now.monotonic;
        self.decide_and_write(|view, brokers, next_offset| {
            registration::register_broker(view, brokers, request, version, next_offset, now)
        })
    }
}
