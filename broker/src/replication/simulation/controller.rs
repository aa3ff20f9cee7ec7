//! A simulated controller that commits every change immediately.

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::PartitionImage;
use ottla_wire::ErrorCode;
use ottla_wire::Uuid;
use ottla_wire::messages::alter_partition_request::BrokerState;
use ottla_wire::messages::{AlterPartitionRequest, AlterPartitionResponse, alter_partition_response};
use ottla_wire::records::metadata::{
    BrokerRegistrationChangeRecord, PartitionChangeRecord, RegisterBrokerRecord,
};

use super::{NODES, ReplicationSim, TOPIC};

impl ReplicationSim {
    pub(super) fn commit_record(&mut self, record: impl Into<MetadataRecord>) {
        self.controller_image.apply(&record.into()).unwrap();
    }

    pub(super) fn register(&mut self, id: i32, fenced: bool) {
        self.next_epoch += 1;
        let broker_epoch = self.next_epoch;
        let incarnation_id = Uuid::from_bytes([1; 16]);
        self.commit_record(RegisterBrokerRecord {
            broker_id: id,
            broker_epoch,
            incarnation_id,
            fenced,
            ..Default::default()
        });
    }

    pub(super) fn states(&self) -> Vec<(i32, PartitionImage)> {
        let topic = self.controller_image.topics.by_name("t").unwrap();
        topic.partitions.iter().map(|(index, state)| (*index, (**state).clone())).collect()
    }

    pub(super) fn active(&self, id: i32) -> bool {
        self.controller_image.cluster.brokers[&id].is_active()
    }

    /// Fences the broker, moves its leaderships, and removes it from every ISR that has other members.
    pub(super) fn fence(&mut self, id: i32) {
        let broker_epoch = self.controller_image.cluster.brokers[&id].epoch;
        let fenced =
            BrokerRegistrationChangeRecord { broker_id: id, broker_epoch, fenced: 1, ..Default::default() };
        self.commit_record(fenced);

        for (partition_id, state) in self.states() {
            let others: Vec<i32> = state.isr.iter().copied().filter(|member| *member != id).collect();
            let isr = if others.is_empty() { state.isr.clone() } else { others };
            let next = isr.iter().copied().find(|member| self.active(*member)).unwrap_or(-1);
            let leader = if state.leader == id { next } else { -2 };
            if isr == state.isr && leader == -2 {
                continue;
            }

            let isr = Some(isr);
            let topic_id = TOPIC;
            self.counters.elections += usize::from(leader >= 0);
            self.commit_record(PartitionChangeRecord {
                partition_id,
                topic_id,
                isr,
                leader,
                ..Default::default()
            });
        }
    }

    pub(super) fn unfence(&mut self, id: i32) {
        let broker_epoch = self.controller_image.cluster.brokers[&id].epoch;
        let record =
            BrokerRegistrationChangeRecord { broker_id: id, broker_epoch, fenced: -1, ..Default::default() };
        self.commit_record(record);

        for (partition_id, state) in self.states() {
            if state.leader == -1 && state.isr.contains(&id) {
                self.counters.elections += 1;
                let record =
                    PartitionChangeRecord { partition_id, topic_id: TOPIC, leader: id, ..Default::default() };
                self.commit_record(record);
            }
        }
    }

    pub(super) fn move_leader(&mut self) {
        let states = self.states();
        let (partition_id, state) = states[self.rng.below(states.len())].clone();
        let candidates: Vec<i32> = state.isr.iter().copied().filter(|id| self.active(*id)).collect();
        let Some(leader) = candidates.get(self.rng.below(candidates.len())).copied() else { return };

        self.counters.elections += 1;
        self.commit_record(PartitionChangeRecord {
            partition_id,
            topic_id: TOPIC,
            leader,
            ..Default::default()
        });
    }

    pub(super) fn alter_partition(&mut self, request: &AlterPartitionRequest) -> AlterPartitionResponse {
        let mut rows = Vec::new();
        for data in request.topics.iter().flat_map(|topic| &topic.partitions) {
            let state = (*self.controller_image.partition("t", data.partition_index).unwrap()).clone();
            let is_eligible = |member: &BrokerState| {
                let broker = &self.controller_image.cluster.brokers[&member.broker_id];
                broker.is_active() && (member.broker_epoch == -1 || member.broker_epoch == broker.epoch)
            };
            let error = if data.leader_epoch != state.leader_epoch || request.broker_id != state.leader {
                ErrorCode::FencedLeaderEpoch
            } else if data.partition_epoch != state.partition_epoch {
                ErrorCode::InvalidUpdateVersion
            } else if !data.new_isr_with_epochs.iter().all(is_eligible) {
                ErrorCode::IneligibleReplica
            } else {
                ErrorCode::None
            };

            if error == ErrorCode::None {
                let isr: Vec<i32> = data.new_isr_with_epochs.iter().map(|member| member.broker_id).collect();
                let grows = isr.len() > state.isr.len();
                self.counters.isr_expansions += usize::from(grows);
                self.counters.isr_shrinks += usize::from(!grows);
                let partition_id = data.partition_index;
                let topic_id = TOPIC;
                let isr = Some(isr);
                self.commit_record(PartitionChangeRecord {
                    partition_id,
                    topic_id,
                    isr,
                    ..Default::default()
                });
            }

            let state = self.controller_image.partition("t", data.partition_index).unwrap();
            rows.push(alter_partition_response::PartitionData {
                partition_index: data.partition_index,
                error_code: error.code(),
                leader_id: state.leader,
                leader_epoch: state.leader_epoch,
                isr: state.isr.clone(),
                partition_epoch: state.partition_epoch,
                ..Default::default()
            });
        }

        let topic =
            alter_partition_response::TopicData { topic_id: TOPIC, partitions: rows, ..Default::default() };
        AlterPartitionResponse { topics: vec![topic], ..Default::default() }
    }

    /// Fences the brokers that are down.
    pub(super) fn fence_dead_brokers(&mut self) {
        for id in NODES {
            if self.running_broker(id).is_none() && self.active(id) {
                self.fence(id);
            }
        }
    }
}
