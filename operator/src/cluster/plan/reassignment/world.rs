//! A simulated cluster for tests, which applies plans to its metadata as the controller would.

use super::{ReassignmentInputs, ReassignmentPlan, layout::Move, plan};
use crate::{
    cluster::spec::reassignment::Reassignment,
    context::{ReplicationFactors, load::ClusterLoad},
    kafka::ConfigUpdate,
};
use ottla_quorum::{
    MetadataImage, MetadataRecord,
    image::{ConfigResource, PartitionImage},
};
use ottla_wire::{
    Str, Uuid,
    records::metadata::{
        ConfigRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    },
};
use std::{collections::BTreeSet, sync::Arc};

pub struct FakeCluster {
    pub image: MetadataImage,
    pub resource: Reassignment,
    pub desired_brokers: BTreeSet<i32>,
    pub leaving: BTreeSet<i32>,
    pub stopped: BTreeSet<i32>,
    pub requested_factors: ReplicationFactors,
    pub initial_factors: ReplicationFactors,
    pub default_factor: Option<usize>,
    pub offsets_factor: usize,
    pub transactions_factor: usize,
    pub share_state_factor: usize,
    pub blocker: Option<String>,
    pub load: Option<Arc<ClusterLoad>>,
    pub today: String,
}

impl FakeCluster {
    /// Brokers with their racks, if any.
    pub fn new(brokers: &[(i32, Option<&str>)]) -> Self {
        let mut fixture = Self {
            image: MetadataImage::default(),
            resource: Reassignment { throttle: 1000, ..Reassignment::default() },
            desired_brokers: BTreeSet::new(),
            leaving: BTreeSet::new(),
            stopped: BTreeSet::new(),
            requested_factors: ReplicationFactors::new(),
            initial_factors: ReplicationFactors::new(),
            default_factor: None,
            offsets_factor: 1,
            transactions_factor: 1,
            share_state_factor: 1,
            blocker: None,
            load: None,
            today: "2027-01-01".to_owned(),
        };
        for (id, rack) in brokers.iter() {
            fixture.broker(*id, *rack);
        }
        fixture
    }

    fn write(&mut self, record: impl Into<MetadataRecord>) {
        self.image.apply(&record.into()).unwrap();
        self.image.provenance.offset += 1;
    }

    pub fn broker(&mut self, id: i32, rack: Option<&str>) {
        self.write(RegisterBrokerRecord {
            broker_id: id,
            rack: rack.map(Str::from),
            fenced: false,
            log_dirs: vec![Uuid::from_bytes([7; 16])],
            ..RegisterBrokerRecord::default()
        });
        self.desired_brokers.insert(id);
    }

    /// Adds a new broker to an existing cluster.
    pub fn add_broker(&mut self, id: i32, rack: Option<&str>) {
        self.broker(id, rack);
        self.resource.status.filling.push(id);
    }

    pub fn remove_broker(&mut self, id: i32) {
        self.desired_brokers.remove(&id);
        self.leaving.insert(id);
    }

    pub fn topic(&mut self, name: &str, partitions: &[&[i32]]) {
        let mut id = [0; 16];
        id.iter_mut().zip(name.bytes()).for_each(|(to, from)| *to = from);
        let topic_id = Uuid::from_bytes(id);
        self.write(TopicRecord { name: name.into(), topic_id, ..TopicRecord::default() });

        for (index, replicas) in partitions.iter().enumerate() {
            self.write(PartitionRecord {
                partition_id: i32::try_from(index).unwrap(),
                topic_id,
                replicas: replicas.to_vec(),
                isr: replicas.to_vec(),
                leader: replicas[0],
                ..PartitionRecord::default()
            });
        }
    }

    pub fn set_config(&mut self, resource: ConfigResource, key: &str, value: Option<&str>) {
        self.write(ConfigRecord {
            resource_type: resource.resource_type,
            resource_name: resource.name,
            name: key.into(),
            value: value.map(Str::from),
            ..ConfigRecord::default()
        });
    }

    pub fn inputs(&self) -> ReassignmentInputs<'_> {
        let mut resource = self.resource.clone();
        resource.mark_added_brokers(&self.desired_brokers, &self.image);
        ReassignmentInputs {
            image: &self.image,
            resource,
            desired_brokers: self.desired_brokers.clone(),
            leaving: self.leaving.clone(),
            stopped: self.stopped.clone(),
            requested_factors: self.requested_factors.clone(),
            initial_factors: self.initial_factors.clone(),
            default_factor: self.default_factor,
            offsets_factor: self.offsets_factor,
            transactions_factor: self.transactions_factor,
            share_state_factor: self.share_state_factor,
            tiering_factor: 1,
            blocker: self.blocker.clone(),
            unreachable: Default::default(),
            is_draining: false,
            load: self.load.clone(),
            today: self.today.clone(),
        }
    }

    pub fn plan(&self) -> ReassignmentPlan {
        plan(&self.inputs())
    }

    /// Stores the plan's status and applies all its requests.
    pub fn apply(&mut self, plan: &ReassignmentPlan) {
        self.resource.status = plan.status.clone();
        self.resource.balance_status = plan.balance.clone();
        plan.config_updates.iter().for_each(|setting| self.apply_setting(setting));
        plan.cancel.iter().for_each(|(topic, index)| self.cancel(topic, *index));
        plan.moves_to_start.iter().for_each(|planned| self.start_move(planned));
        plan.elect.iter().for_each(|(topic, index)| self.elect(topic, *index));
    }

    pub fn apply_setting(&mut self, setting: &ConfigUpdate) {
        self.set_config(setting.resource.clone(), setting.key, setting.value.as_deref());
    }

    pub fn start_move(&mut self, planned: &Move) {
        let before = self.partition(&planned.topic, planned.partition).clone();
        assert!(!before.is_reassigning(), "{planned:?}");

        let without = |all: &[i32], some: &[i32]| -> Vec<i32> {
            all.iter().copied().filter(|id| !some.contains(id)).collect()
        };
        let adding = without(&planned.to, &before.replicas);
        let removing = without(&before.replicas, &planned.to);
        self.change(&planned.topic, planned.partition, |change| {
            change.replicas = Some([planned.to.clone(), removing.clone()].concat());
            change.adding_replicas = Some(adding);
            change.removing_replicas = Some(removing);
        });
    }

    fn cancel(&mut self, topic: &str, index: i32) {
        let before = self.partition(topic, index).clone();
        let without_added = |ids: &[i32]| -> Vec<i32> {
            ids.iter().copied().filter(|id| !before.adding_replicas.contains(id)).collect()
        };
        self.end_reassignment(topic, index, without_added(&before.replicas), without_added(&before.isr));
    }

    /// Completes a reassignment, as if all new replicas had caught up.
    pub fn finish(&mut self, topic: &str, index: i32) {
        let before = self.partition(topic, index).clone();
        let replicas: Vec<i32> =
            before.replicas.iter().copied().filter(|id| !before.removing_replicas.contains(id)).collect();
        self.end_reassignment(topic, index, replicas.clone(), replicas);
    }

    pub fn finish_all(&mut self) {
        self.reassigning_partitions().into_iter().for_each(|(topic, index)| self.finish(&topic, index));
    }

    fn end_reassignment(&mut self, topic: &str, index: i32, replicas: Vec<i32>, isr: Vec<i32>) {
        let leader = self.partition(topic, index).leader;
        let next = if isr.contains(&leader) { leader } else { isr[0] };
        self.change(topic, index, |change| {
            change.replicas = Some(replicas);
            change.isr = Some(isr);
            change.adding_replicas = Some(Vec::new());
            change.removing_replicas = Some(Vec::new());
            change.leader = next;
        });
    }

    pub fn elect(&mut self, topic: &str, index: i32) {
        let preferred = self.partition(topic, index).preferred_leader().unwrap();
        self.set_leader(topic, index, preferred);
    }

    pub fn set_leader(&mut self, topic: &str, index: i32, leader: i32) {
        self.change(topic, index, |change| change.leader = leader);
    }

    pub fn set_isr(&mut self, topic: &str, index: i32, isr: &[i32]) {
        self.change(topic, index, |change| change.isr = Some(isr.to_vec()));
    }

    fn change(&mut self, topic: &str, index: i32, edit: impl FnOnce(&mut PartitionChangeRecord)) {
        let topic_id = self.image.topics.by_name(topic).unwrap().id;
        let mut change =
            PartitionChangeRecord { partition_id: index, topic_id, ..PartitionChangeRecord::default() };
        edit(&mut change);
        self.write(change);
    }

    pub fn partition(&self, topic: &str, index: i32) -> &Arc<PartitionImage> {
        self.image.partition(topic, index).unwrap()
    }

    pub fn partitions(&self) -> impl Iterator<Item = (&Str, i32, &Arc<PartitionImage>)> {
        let topics = self.image.topics.iter();
        topics.flat_map(|topic| {
            topic.partitions.iter().map(|(index, partition)| (&topic.name, *index, partition))
        })
    }

    pub fn reassigning_partitions(&self) -> Vec<(Str, i32)> {
        let moving = self.partitions().filter(|(_, _, partition)| partition.is_reassigning());
        moving.map(|(topic, index, _)| (topic.clone(), index)).collect()
    }

    /// A broker's replica count and preferred leader count.
    pub fn replica_and_leader_counts(&self, broker: i32) -> (usize, usize) {
        let replicas =
            self.partitions().filter(|(_, _, partition)| partition.replicas.contains(&broker)).count();
        (
            replicas,
            self.partitions()
                .filter(|(_, _, partition)| partition.preferred_leader() == Some(broker))
                .count(),
        )
    }

    /// Reconciles until nothing is left to do, completing all reassignments after each round. Returns the
    /// number of rounds that sent requests.
    pub fn converge(&mut self) -> usize {
        for round in 0..1000 {
            let plan = self.plan();
            self.apply(&plan);
            self.finish_all();
            if !plan.has_requests() {
                return round;
            }
        }
        panic!("does not converge: {:?}", self.plan());
    }
}
