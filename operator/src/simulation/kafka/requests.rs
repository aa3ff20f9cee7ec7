//! The Kafka requests that the operator sends, except those about [`super::users`].

use super::{EPOCH, Kafka, network::Peer};
use crate::simulation::world::World;
use bytes::Bytes;
use ottla_backup::protocol::BackupRequest;
use ottla_client::{environment::Stream, testing::framed};
use ottla_config::{BrokerScope, keys, validate_broker_config, validate_topic_config};
use ottla_quorum::{
    METADATA_TOPIC_ID, Voter,
    image::{ConfigResource, resource_type},
    voters::VoterEndpoint,
};
use ottla_testkit::Rng;
use ottla_wire::{
    ApiKey, Decoder, ErrorCode, Message, Records, Request, decode_request_header,
    messages::*,
    records::metadata::{RemoveTopicRecord, UnregisterBrokerRecord},
};
use std::{io, sync::Arc, time::Duration};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Builds a message from some of its fields.
macro_rules! message {
    ($type:path { $($field:ident $(: $value:expr)?),* }) => {{
        use $type as Type;
        Type { $($field $(: $value)?,)* ..Default::default() }
    }};
}
pub(super) use message;

pub fn code(result: Result<(), ErrorCode>) -> i16 {
    result.err().map_or(0, |error| error.code())
}

struct Frame {
    version: i16,
    correlation_id: i32,
    body: Decoder,
}

impl Frame {
    fn decode<R: Message>(&self) -> R {
        R::decode(&mut self.body.clone(), self.version).unwrap()
    }

    fn respond<R: Request>(&self, handle: impl FnOnce(R) -> R::Response) -> Bytes {
        framed(&handle(self.decode()), R::KEY, self.version, self.correlation_id)
    }
}

pub async fn serve(peer: &Peer, mut stream: Box<dyn Stream>, is_tls: bool) -> io::Result<()> {
    loop {
        let mut bytes = vec![0; usize::try_from(stream.read_u32().await?).unwrap()];
        stream.read_exact(&mut bytes).await?;
        let (header, body) = decode_request_header(bytes.into()).unwrap();
        let key = ApiKey::try_from(header.request_api_key).unwrap();
        let frame =
            Frame { version: header.request_api_version, correlation_id: header.correlation_id, body };

        peer.with(|kafka| kafka.plaintext_requests += usize::from(!is_tls));
        if !is_tls && peer.with(|kafka| kafka.nodes[&peer.id].enforces("nodes")) {
            return Ok(());
        }

        if key == ApiKey::Fetch {
            await_records(peer, &frame.decode()).await;
        }
        peer.network_delay().await;
        let response = peer.world.lock().handle(peer, key, &frame);
        let Some(response) = response else {
            // No controller is active, so the request times out.
            tokio::time::sleep(Duration::from_secs(3)).await;
            return Ok(());
        };

        peer.world.hang_if_operator_crashed().await;
        stream.write_all(&response).await?;
        // TLS holds back what does not fit into the stream's buffer.
        stream.flush().await?;
    }
}

async fn await_records(peer: &Peer, request: &FetchRequest) {
    let partition = &request.topics[0].partitions[0];
    let must_wait =
        |kafka: &Kafka| kafka.leader == Some(peer.id) && partition.fetch_offset == kafka.log_end_offset();
    if let Some(appended) = peer.with(|kafka| must_wait(kafka).then(|| Arc::clone(&kafka.appended))) {
        let wait = Duration::from_millis(request.max_wait_ms.unsigned_abs().into());
        tokio::time::timeout(wait, appended.notified()).await.ok();
    }
}

impl World {
    fn handle(&mut self, peer: &Peer, key: ApiKey, frame: &Frame) -> Option<Bytes> {
        if key == ApiKey::DescribeCluster && BackupRequest::is_in(&frame.decode()) {
            return Some(frame.respond(|request: DescribeClusterRequest| self.handle_backup(peer, &request)));
        }

        let kafka = self.clusters.get_mut(&peer.cluster).unwrap();
        let rng = &mut self.rng;
        // The next tick notices that the leader has exited.
        let has_leader = kafka.leader.is_some_and(|id| kafka.nodes.contains_key(&id));
        let response = match key {
            ApiKey::ApiVersions => frame.respond(versions),
            ApiKey::ListOffsets => frame.respond(empty_partition),
            ApiKey::Produce => frame.respond(acknowledge),
            ApiKey::Fetch => frame.respond(|request| kafka.fetch(peer.id, &request)),
            ApiKey::Metadata => frame.respond(|_: MetadataRequest| {
                message!(MetadataResponse { cluster_id: Some(kafka.image.cluster_id.clone()) })
            }),
            ApiKey::DescribeCluster => frame.respond(|_: DescribeClusterRequest| {
                let id = kafka.cluster_id_override.map_or_else(|| kafka.image.cluster_id.clone(), Into::into);
                message!(DescribeClusterResponse { cluster_id: id })
            }),
            ApiKey::DescribeConfigs => frame.respond(|request| kafka.describe_configs(request)),
            ApiKey::DescribeLogDirs => frame.respond(log_directories),
            ApiKey::DescribeAcls => frame.respond(|request| kafka.describe_acls(&request)),
            ApiKey::DescribeUserScramCredentials => {
                frame.respond(|request| kafka.describe_credentials(request))
            }
            ApiKey::DescribeDelegationToken => frame.respond(|request| kafka.describe_tokens(&request)),
            _ if !has_leader => return None,
            ApiKey::DescribeQuorum => frame.respond(|_: DescribeQuorumRequest| kafka.describe_quorum()),
            _ => {
                let before = kafka.image.clone();
                let voters = kafka.voters.clone();
                let write_response = kafka.handle_write(key, frame, rng);
                let voters_changed = voters != kafka.voters;
                self.check_kafka_change(&peer.cluster, &before, voters_changed);
                self.operator_wrote(format!("{key:?}"));
                write_response
            }
        };
        Some(response)
    }
}

fn versions(_: ApiVersionsRequest) -> ApiVersionsResponse {
    let all = (0..100).filter_map(|code: i16| ApiKey::try_from(code).ok());
    let offer = |key: ApiKey| {
        message!(api_versions_response::ApiVersion { api_key: key.code(), max_version: key.latest_version() })
    };
    message!(ApiVersionsResponse { api_keys: all.map(offer).collect() })
}

/// Topics have no records here. Connect's own simulation models the workers' config topic.
fn empty_partition(_: ListOffsetsRequest) -> ListOffsetsResponse {
    let partitions = vec![message!(list_offsets_response::ListOffsetsPartitionResponse { offset: 0 })];
    let topic = message!(list_offsets_response::ListOffsetsTopicResponse { partitions });
    message!(ListOffsetsResponse { topics: vec![topic] })
}

fn acknowledge(_: ProduceRequest) -> ProduceResponse {
    let partition_responses = vec![produce_response::PartitionProduceResponse::default()];
    let topic = message!(produce_response::TopicProduceResponse { partition_responses });
    message!(ProduceResponse { responses: vec![topic] })
}

fn log_directories(_: DescribeLogDirsRequest) -> DescribeLogDirsResponse {
    let log_dir = ottla_api::names::log_directory(0).into();
    let result = message!(describe_log_dirs_response::DescribeLogDirsResult {
        log_dir,
        total_bytes: 5 << 30,
        usable_bytes: 4 << 30
    });
    message!(DescribeLogDirsResponse { results: vec![result] })
}

impl Kafka {
    fn handle_write(&mut self, key: ApiKey, frame: &Frame, rng: &mut Rng) -> Bytes {
        match key {
            ApiKey::CreateTopics => frame.respond(|request| self.create_topics(request, rng)),
            ApiKey::CreatePartitions => frame.respond(|request| self.create_partitions(request, rng)),
            ApiKey::DeleteTopics => frame.respond(|request| self.delete_topics(request)),
            ApiKey::IncrementalAlterConfigs => frame.respond(|request| self.alter_configs(request)),
            ApiKey::AlterPartitionReassignments => frame.respond(|request| self.alter_reassignments(request)),
            ApiKey::ElectLeaders => frame.respond(|request: ElectLeadersRequest| {
                for topic in request.topic_partitions.unwrap() {
                    topic.partitions.iter().for_each(|index| self.elect_preferred(&topic.topic, *index));
                }
                ElectLeadersResponse::default()
            }),
            ApiKey::AssignReplicasToDirs => frame.respond(|request: AssignReplicasToDirsRequest| {
                let broker = self.image.broker(request.broker_id).unwrap();
                assert_eq!(
                    (broker.epoch, broker.log_dirs[0]),
                    (request.broker_epoch, request.directories[0].id)
                );
                for topic in &request.directories[0].topics {
                    topic.partitions.iter().for_each(|partition| {
                        self.assign_directory(topic.topic_id, partition.partition_index);
                    });
                }
                AssignReplicasToDirsResponse::default()
            }),
            ApiKey::AddRaftVoter => frame.respond(|request: AddRaftVoterRequest| {
                message!(AddRaftVoterResponse { error_code: code(self.add_voter(&request)) })
            }),
            ApiKey::RemoveRaftVoter => frame.respond(|request: RemoveRaftVoterRequest| {
                message!(RemoveRaftVoterResponse { error_code: code(self.remove_voter(&request)) })
            }),
            ApiKey::UnregisterBroker => frame.respond(|request: UnregisterBrokerRequest| {
                message!(UnregisterBrokerResponse { error_code: code(self.unregister(request.broker_id)) })
            }),
            ApiKey::CreateAcls => frame.respond(|request| self.create_acls(request)),
            ApiKey::DeleteAcls => frame.respond(|request| self.delete_acls(&request)),
            ApiKey::AlterUserScramCredentials => frame.respond(|request| self.alter_credentials(request)),
            ApiKey::ExpireDelegationToken => frame.respond(|request| self.expire_token(&request)),
            _ => panic!("{key:?} is not modeled"),
        }
    }

    fn fetch(&self, id: i32, request: &FetchRequest) -> FetchResponse {
        if request.cluster_id.as_ref() != Some(&self.image.cluster_id) {
            return message!(FetchResponse { error_code: ErrorCode::InconsistentClusterId.code() });
        }

        let leader_id = self.leader.unwrap_or(-1);
        let current_leader = message!(fetch_response::LeaderIdAndEpoch { leader_id, leader_epoch: EPOCH });
        let mut partition =
            message!(fetch_response::PartitionData { current_leader, high_watermark: self.log_end_offset() });
        if leader_id == id {
            let from = usize::try_from(request.topics[0].partitions[0].fetch_offset).unwrap();
            partition.records = Some(Records::from(Bytes::from(self.log[from..].concat())));
        } else {
            partition.error_code = ErrorCode::NotLeaderOrFollower.code();
        }

        let endpoint = |endpoint: &VoterEndpoint| {
            message!(fetch_response::NodeEndpoint {
                node_id: leader_id,
                host: endpoint.host.clone(),
                port: endpoint.port.into()
            })
        };
        let leader = self.voters.as_ref().and_then(|voters| voters.get(leader_id));
        let topic = message!(fetch_response::FetchableTopicResponse {
            topic_id: METADATA_TOPIC_ID,
            partitions: vec![partition]
        });
        message!(FetchResponse {
            responses: vec![topic],
            node_endpoints: leader.iter().flat_map(|voter| &voter.endpoints).map(endpoint).collect()
        })
    }

    fn describe_quorum(&self) -> DescribeQuorumResponse {
        let voters = self.voters.as_ref().unwrap();
        let now = crate::clock::now().as_millisecond();
        let state = |replica_id, replica_directory_id| {
            let is_running =
                self.nodes.get(&replica_id).is_some_and(|node| node.directory == replica_directory_id);
            let at = if is_running { now } else { -1 };
            message!(describe_quorum_response::ReplicaState {
                replica_id,
                replica_directory_id,
                last_fetch_timestamp: at,
                last_caught_up_timestamp: at
            })
        };

        let observers = self
            .nodes
            .values()
            .filter(|node| voters.get(node.id).is_none_or(|voter| voter.directory_id != node.directory));
        let mut partition = message!(describe_quorum_response::PartitionData {
            leader_id: self.leader.unwrap(),
            high_watermark: self.log_end_offset()
        });
        partition.current_voters = voters.iter().map(|voter| state(voter.id, voter.directory_id)).collect();
        partition.observers = observers.map(|node| state(node.id, node.directory)).collect();
        message!(DescribeQuorumResponse {
            topics: vec![message!(describe_quorum_response::TopicData { partitions: vec![partition] })]
        })
    }

    fn add_voter(&mut self, request: &AddRaftVoterRequest) -> Result<(), ErrorCode> {
        let voters = self.voters.clone().unwrap();
        let id = request.voter_id;
        let directory = request.voter_directory_id;
        if voters.get(id).is_some() {
            return Err(ErrorCode::DuplicateVoter);
        }
        let node =
            self.nodes.get(&id).filter(|node| node.directory == directory && node.config.roles.controller);
        node.ok_or(ErrorCode::RequestTimedOut)?;

        let listener = &request.listeners[0];
        let endpoint =
            VoterEndpoint { name: listener.name.clone(), host: listener.host.clone(), port: listener.port };
        self.set_voters(voters.with(Voter::standalone(id, directory, vec![endpoint])));
        Ok(())
    }

    fn remove_voter(&mut self, request: &RemoveRaftVoterRequest) -> Result<(), ErrorCode> {
        let voters = self.voters.clone().unwrap();
        let voter =
            voters.get(request.voter_id).filter(|voter| voter.directory_id == request.voter_directory_id);
        voter.ok_or(ErrorCode::VoterNotFound)?;
        self.set_voters(voters.without(request.voter_id));
        Ok(())
    }

    fn unregister(&mut self, broker_id: i32) -> Result<(), ErrorCode> {
        let broker_epoch = self.image.broker(broker_id).ok_or(ErrorCode::BrokerIdNotRegistered)?.epoch;
        self.append(message!(UnregisterBrokerRecord { broker_id, broker_epoch }));
        Ok(())
    }

    fn create_topics(&mut self, request: CreateTopicsRequest, rng: &mut Rng) -> CreateTopicsResponse {
        let create = |topic: create_topics_request::CreatableTopic| {
            let replicas = usize::try_from(topic.replication_factor).ok();
            let is_tiered = topic.configs.iter().any(|config| {
                &*config.name == "remote.storage.enable" && config.value.as_deref() == Some("true")
            });
            let result = if is_tiered && !self.allows_tiering() {
                Err(ErrorCode::InvalidConfig)
            } else {
                self.create_topic(&topic.name, topic.num_partitions.max(1), replicas, rng)
            };

            for config in topic.configs.into_iter().filter(|_| result.is_ok()) {
                self.configure(&ConfigResource::topic(topic.name.clone()), &config.name, config.value);
            }
            let created = self.image.topics.by_name(&topic.name).filter(|_| result.is_ok());
            let replicas = created.map(|created| created.partitions[&0].replicas.len());
            message!(create_topics_response::CreatableTopicResult {
                topic_id: created.map(|created| created.id).unwrap_or_default(),
                replication_factor: replicas.map_or(-1, |replicas| i16::try_from(replicas).unwrap()),
                name: topic.name,
                error_code: code(result)
            })
        };
        message!(CreateTopicsResponse { topics: request.topics.into_iter().map(create).collect() })
    }

    fn create_partitions(
        &mut self,
        request: CreatePartitionsRequest,
        rng: &mut Rng,
    ) -> CreatePartitionsResponse {
        let mut grow = |name: &str, count: i32| {
            let topic =
                Arc::clone(self.image.topics.by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?);
            let first = &topic.partitions[&0];
            let current_count = i32::try_from(topic.partitions.len()).unwrap();
            let replicas = first.replicas.len() - first.adding_replicas.len();
            if self.serving_brokers().next().is_none() {
                return Err(ErrorCode::InvalidReplicationFactor);
            }

            (current_count..count).for_each(|index| self.add_partition(topic.id, index, replicas, rng));
            if count > current_count { Ok(()) } else { Err(ErrorCode::InvalidPartitions) }
        };

        let results = request.topics.into_iter().map(|topic| {
            message!(create_partitions_response::CreatePartitionsTopicResult {
                error_code: code(grow(&topic.name, topic.count)),
                name: topic.name
            })
        });
        message!(CreatePartitionsResponse { results: results.collect() })
    }

    fn delete_topics(&mut self, request: DeleteTopicsRequest) -> DeleteTopicsResponse {
        let responses = request.topics.into_iter().map(|entry| {
            let result = self.image.topics.by_id(&entry.topic_id).map(drop).ok_or(ErrorCode::UnknownTopicId);
            if result.is_ok() {
                self.append(message!(RemoveTopicRecord { topic_id: entry.topic_id }));
            }
            message!(delete_topics_response::DeletableTopicResult {
                topic_id: entry.topic_id,
                error_code: code(result)
            })
        });
        message!(DeleteTopicsResponse { responses: responses.collect() })
    }

    fn alter_reassignments(
        &mut self,
        request: AlterPartitionReassignmentsRequest,
    ) -> AlterPartitionReassignmentsResponse {
        use alter_partition_reassignments_response::{
            ReassignablePartitionResponse, ReassignableTopicResponse,
        };
        let responses = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.into_iter().map(|partition| {
                let error_code =
                    code(self.reassign(&topic.name, partition.partition_index, partition.replicas));
                ReassignablePartitionResponse {
                    partition_index: partition.partition_index,
                    error_code,
                    ..Default::default()
                }
            });
            ReassignableTopicResponse {
                partitions: partitions.collect(),
                name: topic.name,
                ..Default::default()
            }
        });
        message!(AlterPartitionReassignmentsResponse { responses: responses.collect() })
    }

    /// Describes dynamic values. Static ones and defaults are listed with their type only.
    fn describe_configs(&self, request: DescribeConfigsRequest) -> DescribeConfigsResponse {
        let describe = |requested: describe_configs_request::DescribeConfigsResource| {
            let resource =
                ConfigResource { resource_type: requested.resource_type, name: requested.resource_name };
            let (scope, source) = match resource.resource_type {
                resource_type::TOPIC => (keys::Scope::Topic, 1),
                _ => (keys::Scope::Broker, if resource.name.is_empty() { 3 } else { 2 }),
            };
            let is_requested = |key: &&keys::Key| {
                requested
                    .configuration_keys
                    .as_ref()
                    .is_none_or(|all| all.iter().any(|name| **name == *key.name))
            };

            let configs = keys::all(scope).filter(is_requested).map(|key| {
                let value =
                    self.image.configs.get(&resource).and_then(|values| values.get(key.name)).cloned();
                let config_source = if value.is_some() { source } else { 5 };
                let config_type = key.value_type.code();
                message!(describe_configs_response::DescribeConfigsResourceResult {
                    name: key.name.into(),
                    value,
                    config_source,
                    config_type
                })
            });
            message!(describe_configs_response::DescribeConfigsResult {
                configs: configs.collect(),
                resource_type: resource.resource_type,
                resource_name: resource.name
            })
        };
        message!(DescribeConfigsResponse { results: request.resources.into_iter().map(describe).collect() })
    }

    fn alter_configs(&mut self, request: IncrementalAlterConfigsRequest) -> IncrementalAlterConfigsResponse {
        let responses = request.resources.into_iter().map(|requested| {
            let resource =
                ConfigResource { resource_type: requested.resource_type, name: requested.resource_name };
            let is_topic = resource.resource_type == resource_type::TOPIC;
            let scope = if resource.name.is_empty() { BrokerScope::Cluster } else { BrokerScope::PerBroker };
            let is_invalid = |key: &str, value: &str| match resource.resource_type {
                resource_type::TOPIC => validate_topic_config(key, value).is_err(),
                resource_type::GROUP => false,
                _ => validate_broker_config(key, value, scope).is_err(),
            };

            let result = if is_topic && self.image.topics.by_name(&resource.name).is_none() {
                Err(ErrorCode::UnknownTopicOrPartition)
            } else if requested
                .configs
                .iter()
                .any(|config| config.value.as_ref().is_some_and(|value| is_invalid(&config.name, value)))
            {
                Err(ErrorCode::InvalidConfig)
            } else {
                requested
                    .configs
                    .into_iter()
                    .for_each(|config| self.configure(&resource, &config.name, config.value));
                Ok(())
            };

            message!(incremental_alter_configs_response::AlterConfigsResourceResponse {
                error_code: code(result),
                resource_type: resource.resource_type,
                resource_name: resource.name
            })
        });
        message!(IncrementalAlterConfigsResponse { responses: responses.collect() })
    }
}
