//! The metadata quorum as the active controller describes it, and changes to its voters (KIP-853).

use super::{
    admin::{Admin, TIMEOUT_MS},
    error::KafkaError,
};
use ottla_api::ids::ClusterId;
use ottla_client::CallError;
use ottla_wire::{
    ErrorCode, Uuid,
    messages::{
        AddRaftVoterRequest, DescribeQuorumRequest, RemoveRaftVoterRequest, UnregisterBrokerRequest,
        add_raft_voter_request::Listener,
        describe_quorum_request::{PartitionData, TopicData},
        describe_quorum_response::ReplicaState,
    },
};

/// The topic of the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// A replica is considered caught up if it reached the log end within this time. An idle quorum commits twice
/// a second.
const CAUGHT_UP_MS: i64 = 10_000;

/// The voters and observers of the metadata log, and their replication progress.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Quorum {
    /// The active controller; none during an election.
    pub leader: Option<i32>,
    /// The current voters.
    pub voters: Vec<QuorumReplica>,
    /// Non-voting replicas: brokers, and controllers that are not voters yet.
    pub observers: Vec<QuorumReplica>,
}

/// A replica of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumReplica {
    /// The node ID.
    pub id: i32,
    /// The directory ID. Zero in a static quorum.
    pub directory: Uuid,
    /// When it last reached the leader's log end, in ms on the leader's clock; −1 if never.
    pub caught_up_ms: i64,
    /// When it last fetched, in ms on the leader's clock; −1 if never.
    pub fetched_ms: i64,
}

impl Quorum {
    /// Whether a replica is the leader or has recently caught up with it.
    pub fn has_caught_up(&self, replica: &QuorumReplica) -> bool {
        Some(replica.id) == self.leader || self.recently_reached_log_end(replica)
    }

    /// Whether a replica has recently reached the leader's log end.
    pub fn recently_reached_log_end(&self, replica: &QuorumReplica) -> bool {
        // The latest timestamp is the leader's current time, because the leader reports itself as caught up.
        let all = self.voters.iter().chain(&self.observers);
        let now_ms = all.map(|member| member.caught_up_ms.max(member.fetched_ms)).max().unwrap_or(-1);
        replica.caught_up_ms >= 0 && now_ms.saturating_sub(replica.caught_up_ms) <= CAUGHT_UP_MS
    }

    /// Whether the voter `id` has caught up.
    pub fn is_voter_caught_up(&self, id: i32) -> bool {
        self.voters.iter().find(|voter| voter.id == id).is_some_and(|voter| self.has_caught_up(voter))
    }

    /// Returns the number of caught-up voters other than `id`, and the size of a majority.
    pub fn other_caught_up_voters_and_majority(&self, id: i32) -> (usize, usize) {
        let others = self.voters.iter().filter(|voter| voter.id != id);
        (others.filter(|voter| self.has_caught_up(voter)).count(), self.voters.len() / 2 + 1)
    }
}

/// A controller's listener endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Name of the listener.
    pub listener: String,
    /// Host name.
    pub host: String,
    /// Port.
    pub port: u16,
}

impl Admin {
    /// Describes the quorum.
    ///
    /// # Errors
    /// The request failed.
    pub async fn quorum(&self) -> Result<Quorum, KafkaError> {
        let partition = PartitionData { partition_index: 0, ..PartitionData::default() };
        let topic = TopicData {
            topic_name: METADATA_TOPIC.into(),
            partitions: vec![partition],
            ..TopicData::default()
        };
        let request = DescribeQuorumRequest { topics: vec![topic], ..DescribeQuorumRequest::default() };

        let response = self.send(&request).await?;
        KafkaError::check(response.error_code, response.error_message.as_ref())?;
        let partition = response.topics.into_iter().flat_map(|t| t.partitions).next();
        let partition = partition
            .ok_or(CallError::Protocol("the DescribeQuorum response lacks the metadata partition"))?;
        KafkaError::check(partition.error_code, partition.error_message.as_ref())?;

        Ok(Quorum {
            leader: Some(partition.leader_id).filter(|id| *id >= 0),
            voters: partition.current_voters.iter().map(replica).collect(),
            observers: partition.observers.iter().map(replica).collect(),
        })
    }

    /// Promotes a caught-up observer to voter. Succeeds if it is already a voter.
    ///
    /// # Errors
    /// The request failed, or the controller rejected it.
    pub async fn add_voter(
        &self,
        cluster_id: ClusterId,
        id: i32,
        directory: Uuid,
        endpoint: &Endpoint,
    ) -> Result<(), KafkaError> {
        let listener = Listener {
            name: endpoint.listener.as_str().into(),
            host: endpoint.host.as_str().into(),
            port: endpoint.port,
            ..Listener::default()
        };
        let request = AddRaftVoterRequest {
            cluster_id: Some(cluster_id.to_string().into()),
            timeout_ms: TIMEOUT_MS,
            voter_id: id,
            voter_directory_id: directory,
            listeners: vec![listener],
            ..AddRaftVoterRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        match KafkaError::check(response.error_code, response.error_message.as_ref()) {
            Err(error) if error.code() == Some(ErrorCode::DuplicateVoter) => Ok(()),
            result => result,
        }
    }

    /// Removes a voter. Succeeds if the node is not a voter.
    ///
    /// # Errors
    /// The request failed, or the controller rejected it.
    pub async fn remove_voter(
        &self,
        cluster_id: ClusterId,
        id: i32,
        directory: Uuid,
    ) -> Result<(), KafkaError> {
        let request = RemoveRaftVoterRequest {
            cluster_id: Some(cluster_id.to_string().into()),
            voter_id: id,
            voter_directory_id: directory,
            ..RemoveRaftVoterRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        match KafkaError::check(response.error_code, response.error_message.as_ref()) {
            Err(error) if error.code() == Some(ErrorCode::VoterNotFound) => Ok(()),
            result => result,
        }
    }

    /// Unregisters a decommissioned broker. Succeeds if it is not registered.
    ///
    /// # Errors
    /// The request failed, or the controller rejected it.
    pub async fn unregister(&self, id: i32) -> Result<(), KafkaError> {
        let request = UnregisterBrokerRequest { broker_id: id, ..UnregisterBrokerRequest::default() };
        let response = self.send_mutation(&request).await?;
        match KafkaError::check(response.error_code, response.error_message.as_ref()) {
            Err(error) if error.code() == Some(ErrorCode::BrokerIdNotRegistered) => Ok(()),
            result => result,
        }
    }
}

fn replica(state: &ReplicaState) -> QuorumReplica {
    QuorumReplica {
        id: state.replica_id,
        directory: state.replica_directory_id,
        caught_up_ms: state.last_caught_up_timestamp,
        fetched_ms: state.last_fetch_timestamp,
    }
}
