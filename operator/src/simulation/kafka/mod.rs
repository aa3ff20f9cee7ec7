//! A Kafka cluster: a real metadata log and image, written by a simplified controller. There are no records,
//! so replicas catch up after a random delay.
//!
//! [`node`] is one process, [`partitions`] maintains ISRs and leaders, and [`permits`] decides whether a node
//! may stop. [`network`] routes the operator's connections to [`requests`], [`users`] and [`admin_port`].
//! [`backup`] simulates backup and restore, and [`authorizer`] evaluates the ACLs.

mod admin_port;
mod authorizer;
mod backup;
mod holds;
pub mod network;
mod node;
mod object_store;
mod partitions;
mod permits;
mod requests;
mod users;

pub use authorizer::Operation;
pub use node::Node;

use super::world::Ms;
use crate::ids;
use bytes::Bytes;
use ottla_config::{BrokerLayers, Config};
use ottla_quorum::{
    MetadataImage, MetadataRecord, MetadataVersion, Voter, VoterSet,
    bootstrap::feature_level,
    control::{ControlRecord, control_batch},
    voters::VoterEndpoint,
};
use ottla_testkit::Rng;
use ottla_wire::{
    Uuid,
    batch::{BatchBuilder, Record},
    records::metadata::{
        BrokerRegistrationChangeRecord, RegisterBrokerRecord, register_broker_record::BrokerEndpoint,
    },
};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::Notify;

/// The epoch of every batch. Elections do not truncate the modeled log.
const EPOCH: i32 = 1;

pub struct Kafka {
    pub image: MetadataImage,
    /// One record per batch, so the index is the offset.
    log: Vec<Bytes>,
    appended: Arc<Notify>,
    pub voters: Option<VoterSet>,
    pub leader: Option<i32>,
    /// The running processes.
    pub nodes: BTreeMap<i32, Node>,
    /// The epochs of registrations whose volume is lost. They join no new ISR: see `World::lose_volume`.
    pub lost_volume_epochs: Vec<i64>,
    permits: permits::Permits,
    pub object_store: object_store::ObjectStore,
    pub backup: backup::Backup,
    /// Requests that arrived without TLS, including rejected ones.
    pub plaintext_requests: usize,
    /// Overrides the ID in DescribeCluster responses, as if a Service selected another cluster's brokers.
    pub cluster_id_override: Option<&'static str>,
}

impl Kafka {
    pub fn new(id: &str) -> Self {
        let mut kafka = Self {
            image: MetadataImage::empty(id.into()),
            log: Vec::new(),
            appended: Arc::default(),
            voters: None,
            leader: None,
            nodes: BTreeMap::new(),
            lost_volume_epochs: Vec::new(),
            permits: permits::Permits::default(),
            object_store: object_store::ObjectStore::default(),
            backup: backup::Backup::default(),
            plaintext_requests: 0,
            cluster_id_override: None,
        };
        kafka.append_control(ControlRecord::kraft_version(1));
        kafka.append(feature_level(MetadataVersion::FEATURE, MetadataVersion::LATEST.level()).record);
        kafka
    }

    /// Sets the initial voters from `--initial-controllers`, and returns the directory ID of node `id`.
    pub fn bootstrap(&mut self, list: &str, id: i32) -> Uuid {
        let voter = |entry: &str| {
            let [id, host, port, directory] = entry.split(['@', ':']).collect::<Vec<_>>()[..] else {
                panic!("{entry}")
            };
            let endpoint =
                VoterEndpoint { name: "CONTROLLER".into(), host: host.into(), port: port.parse().unwrap() };
            Voter::standalone(id.parse().unwrap(), directory.parse().unwrap(), vec![endpoint])
        };

        let mut all = list.split(',').map(voter);
        let first = VoterSet::single(all.next().unwrap());
        let voters = all.fold(first, VoterSet::with);
        let directory = voters.get(id).unwrap().directory_id;

        if self.voters.is_none() {
            self.set_voters(voters);
        }
        directory
    }

    pub fn tick(&mut self, now: Ms, rng: &mut Rng) {
        self.elect(now, rng);
        let has_leader = self.leader.is_some();
        for node in self.nodes.values_mut().filter(|node| !node.config.roles.broker) {
            node.is_ready = has_leader;
        }

        if has_leader {
            self.nodes.keys().copied().collect::<Vec<_>>().into_iter().for_each(|id| self.heartbeat(id, now));
            let brokers = self.image.cluster.brokers.values();
            let dead_brokers: Vec<_> = brokers
                .filter(|broker| !broker.fenced && self.broker(broker.id).is_none())
                .map(|broker| broker.id)
                .collect();
            // The session times out after a few seconds.
            dead_brokers
                .into_iter()
                .filter(|_| rng.one_in(4))
                .for_each(|id| self.change_registration(id, 1, 0));

            if !self.awaits_restore() {
                self.create_internal_topics(rng);
            }
            self.run_tiering(rng);
            self.maintain_partitions(now, rng);
            self.expire_permits(now);
            self.run_backup();
        }

        self.nodes.retain(|_, node| node.stopping_since.is_none_or(|since| now < since + 1500));
    }

    /// The process that holds a broker's registration.
    pub fn broker(&self, id: i32) -> Option<&Node> {
        let epoch = self.image.broker(id)?.epoch;
        self.nodes.get(&id).filter(|node| node.epoch == Some(epoch))
    }

    /// The brokers that clients can use.
    pub fn serving_brokers(&self) -> impl Iterator<Item = i32> {
        self.nodes
            .keys()
            .copied()
            .filter(|id| self.broker(*id).is_some() && self.image.active_broker(*id).is_some())
    }

    pub fn voter_count(&self) -> usize {
        self.voters.as_ref().map_or(0, VoterSet::len)
    }

    /// The running voters whose directory ID matches the voter set.
    pub fn live_voters(&self) -> Vec<i32> {
        let is_running = |voter: &&Voter| {
            self.nodes
                .get(&voter.id)
                .is_some_and(|node| node.config.roles.controller && node.directory == voter.directory_id)
        };
        self.voters.iter().flat_map(VoterSet::iter).filter(is_running).map(|voter| voter.id).collect()
    }

    /// The active controller's value of a broker property, dynamic defaults included.
    pub fn setting(&self, key: &'static str) -> Option<String> {
        let cluster = self.image.configs.default_broker();
        let static_settings = &self.controller()?.settings;
        let layers = BrokerLayers { cluster: &*cluster, ..BrokerLayers::static_only(static_settings) };
        layers.synonyms(&[key]).into_iter().next().map(|synonym| synonym.value)
    }

    fn controller(&self) -> Option<&Config> {
        Some(&self.nodes.get(&self.leader?)?.config)
    }

    fn elect(&mut self, now: Ms, rng: &mut Rng) {
        let live = self.live_voters();
        let has_majority = live.len() > self.voter_count() / 2;
        if self.leader.is_some() {
            self.leader = self.leader.filter(|id| has_majority && live.contains(id));
        } else if has_majority && rng.one_in(2) {
            self.leader = Some(live[rng.below(live.len())]);
            self.permits = permits::Permits::after_election(now, self.image.cluster.brokers.is_empty());
        }
    }

    fn heartbeat(&mut self, id: i32, now: Ms) {
        let node = &self.nodes[&id];
        let registration = self.broker(id).and(self.image.broker(id));
        match registration.map(|broker| (broker.fenced, broker.in_controlled_shutdown)) {
            _ if !node.config.roles.broker => {}
            None if node.stopping_since.is_none() && node.epoch.is_none() => self.register(id, true),
            Some((false, false)) if node.stopping_since.is_some() => self.change_registration(id, 0, 1),
            Some((false, true)) => self.change_registration(id, 1, 0),
            Some((true, false)) if now >= node.recovered_at => {
                self.change_registration(id, -1, 0);
                self.nodes.get_mut(&id).unwrap().is_ready = !self.awaits_restore();
            }
            _ => {}
        }
    }

    /// Registers a broker, or updates its addresses.
    fn register(&mut self, id: i32, fenced: bool) {
        let epoch = self.log_end_offset();
        let node = self.nodes.get_mut(&id).unwrap();
        let endpoint = |(name, address): (&String, &Option<ottla_client::admin::Address>)| {
            let address = address.as_ref()?;
            let name = name.as_str().into();
            let host = address.host.as_str().into();
            Some(BrokerEndpoint { name, host, port: address.port, ..Default::default() })
        };
        let record = RegisterBrokerRecord {
            broker_id: id,
            incarnation_id: ids::random(),
            broker_epoch: *node.epoch.get_or_insert(epoch),
            end_points: node.addresses.0.iter().filter_map(endpoint).collect(),
            fenced,
            rack: node.config.rack.as_deref().map(Into::into),
            log_dirs: vec![node.directory],
            ..Default::default()
        };

        if self.image.broker(id).is_some_and(|broker| broker.log_dirs != record.log_dirs) {
            self.replace_directory(id);
        }
        self.append(record);
    }

    fn change_registration(&mut self, broker_id: i32, fenced: i8, in_controlled_shutdown: i8) {
        let broker_epoch = self.image.broker(broker_id).unwrap().epoch;
        self.append(BrokerRegistrationChangeRecord {
            broker_id,
            broker_epoch,
            fenced,
            in_controlled_shutdown,
            ..Default::default()
        });
    }

    fn set_voters(&mut self, voters: VoterSet) {
        self.append_control(ControlRecord::Voters(voters.to_record()));
        self.voters = Some(voters);
    }

    fn log_end_offset(&self) -> i64 {
        i64::try_from(self.log.len()).unwrap()
    }

    pub fn append(&mut self, record: impl Into<MetadataRecord>) {
        let record: MetadataRecord = record.into();
        self.image.apply(&record).unwrap();
        let mut batch = BatchBuilder::new(self.log_end_offset()).leader_epoch(EPOCH);
        let value = Some(record.encode(MetadataVersion::LATEST).unwrap());
        batch.push(Record { timestamp: 0, key: None, value, headers: Vec::new() });
        self.log.push(batch.build());
        self.appended.notify_waiters();
    }

    fn append_control(&mut self, record: ControlRecord) {
        self.log.push(control_batch(&[record], self.log_end_offset(), EPOCH, 0).unwrap());
        self.appended.notify_waiters();
    }
}
