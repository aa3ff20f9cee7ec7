//! Simulated backup and restore. A restore point ("point") is a copy of the metadata, and only the newest one
//! can be restored. A backup is stored in its [`Kafka`], which the simulation keeps after all of its nodes
//! are gone.

use super::{Kafka, Node, network::Peer};
use crate::{clock, ids, simulation::world::World};
use ottla_backup::{
    BackupError,
    definition::{DefinitionPart, PartContent},
    protocol::{
        BackupCall as _, BackupRequest, BackupStatus, CreateRestorePointRequest, DefinitionUpdate,
        SetBackupNameRequest, StatusRequest, TopicRestore, TopicRestored,
    },
    restore::decode_record,
    state::{self, CLUSTER, PlanId, StateEntry},
};
use ottla_log::TimestampMs;
use ottla_quorum::{
    MetadataImage,
    image::{ConfigResource, TopicImage},
};
use ottla_testkit::Rng;
use ottla_wire::{
    Uuid,
    messages::{DescribeClusterRequest, DescribeClusterResponse},
    records::metadata::{PartitionRecord, TopicRecord},
};
use std::{collections::BTreeMap, sync::Arc};

/// How long retention is suspended for a restored topic.
const RETENTION_HOLD_MS: i64 = 86_400_000;

#[derive(Default)]
pub struct Backup {
    /// Oldest first. Of the points with the same metadata, only the last is kept.
    points: Vec<RestorePoint>,
    pub(super) name: Option<String>,
    /// The cluster that this one was restored from.
    parent: Option<String>,
    /// Only the newest.
    pub definition: BTreeMap<DefinitionPart, PartContent>,
    /// When its resources were stored.
    pub definition_time: TimestampMs,
    pub definition_writes: usize,
}

impl Backup {
    pub(super) fn supersedes(&self, cluster_id: &str) -> bool {
        self.parent.as_deref() == Some(cluster_id) && !self.points.is_empty()
    }
}

#[derive(Clone)]
struct RestorePoint {
    time: TimestampMs,
    /// The end of the metadata log.
    offset: i64,
    image: Arc<MetadataImage>,
}

impl World {
    /// Takes the next step of a cluster's restore. As with real brokers, the topics appear before the users.
    pub fn run_restore(&mut self) {
        let Some((id, point)) = self.pending_restore() else { return };

        let has_begun = self.clusters[&id].image.configs.is_restored();
        if !has_begun && !self.check_protections(&id, &point.image.cluster_id) {
            return;
        }

        let kafka = self.clusters.get_mut(&id).unwrap();
        if !has_begun {
            kafka.begin_restore(&point, &mut self.rng);
        } else if self.rng.one_in(4) {
            kafka.end_restore(&point);
            self.log("the brokers have restored the backup".to_owned());
            self.check_expected_state(&id);
        }
    }

    /// The ID of a cluster that has all the brokers for its restore, and the point to restore.
    fn pending_restore(&self) -> Option<(String, RestorePoint)> {
        let kafka = self.kafka().filter(|kafka| kafka.leader.is_some() && kafka.awaits_restore())?;
        let config = &kafka.nodes[&kafka.serving_brokers().next()?].config.restore;
        assert!(config.time.is_none(), "a restore to an earlier point is not modeled");

        let source = self.clusters.get(config.cluster_id.as_ref()?)?;
        let point =
            source.backup.points.last().filter(|_| kafka.serving_brokers().count() >= config.brokers)?;
        Some((kafka.image.cluster_id.to_string(), point.clone()))
    }

    pub(super) fn handle_backup(
        &mut self,
        peer: &Peer,
        request: &DescribeClusterRequest,
    ) -> DescribeClusterResponse {
        let kafka = self.clusters.get_mut(&peer.cluster).unwrap();
        match BackupRequest::from_kafka(request).unwrap() {
            BackupRequest::Status(_) => StatusRequest::respond(&Ok(kafka.backup_status(peer.id))),
            BackupRequest::Name(SetBackupNameRequest(name)) => {
                kafka.backup.name = Some(name);
                SetBackupNameRequest::respond(&Ok(()))
            }
            BackupRequest::UpdateDefinition(update) => {
                let result = kafka.update_definition(peer.id, update);
                self.log("the brokers are asked to store the definition".to_owned());
                DefinitionUpdate::respond(&result)
            }
            BackupRequest::TakePoint(_) => {
                let result = kafka.create_restore_point(peer.id);
                self.operator_wrote("TakePoint".to_owned());
                CreateRestorePointRequest::respond(&result)
            }
            BackupRequest::RestoreTopic(restore) => {
                let result = kafka.restore_topic(&restore, &mut self.rng);
                self.operator_wrote(format!("RestoreTopic {}", restore.new_name));
                TopicRestore::respond(&result)
            }
            other => panic!("{other:?} is not modeled"),
        }
    }
}

impl Kafka {
    fn update_definition(&mut self, broker: i32, update: DefinitionUpdate) -> Result<(), BackupError> {
        let time = self.create_restore_point(broker)?;
        if update.parts.contains_key(&DefinitionPart::Resources) {
            self.backup.definition_time = time;
        }
        self.backup.definition.extend(update.parts);
        self.backup.definition_writes += 1;
        Ok(())
    }

    /// Whether the newest point has the current metadata.
    pub fn is_backed_up(&self) -> bool {
        self.backup.points.last().is_some_and(|point| point.offset == self.log_end_offset())
    }

    /// Whether the brokers serve no client yet, because they have a backup to restore or to look for.
    pub(super) fn awaits_restore(&self) -> bool {
        let restores = self.nodes.values().any(|node| node.config.restore.brokers > 0);
        (restores && state::restored_point(&self.image).is_none()) || self.awaits_empty_start()
    }

    pub(super) fn run_backup(&mut self) {
        let Some(coordinator) = self.backup_coordinator() else { return };
        let id = coordinator.id;
        let interval = coordinator.config.backup.interval_ms;
        if self.backup.points.last().is_none_or(|point| now().0 >= point.time.0 + interval) {
            drop(self.create_restore_point(id));
        }
    }

    fn backup_coordinator(&self) -> Option<&Node> {
        self.nodes
            .get(&self.serving_brokers().next()?)
            .filter(|node| node.is_ready && node.config.backup.is_enabled)
    }

    fn create_restore_point(&mut self, broker: i32) -> Result<TimestampMs, BackupError> {
        if self.object_store.is_down {
            return Err(BackupError::unavailable("the store does not respond"));
        }
        if self.leader.is_none() || self.backup_coordinator().is_none_or(|node| node.id != broker) {
            return Err(BackupError::unavailable("this broker does not coordinate the backup"));
        }

        let time = now();
        let offset = self.log_end_offset();
        match self.backup.points.last_mut().filter(|point| point.offset == offset) {
            Some(point) => point.time = time,
            None => {
                self.backup.points.push(RestorePoint { time, offset, image: Arc::new(self.image.clone()) });
            }
        }
        Ok(time)
    }

    fn backup_status(&self, broker: i32) -> BackupStatus {
        let is_coordinator = self.backup_coordinator().is_some_and(|node| node.id == broker);
        let is_enabled = self.nodes.get(&broker).is_some_and(|node| node.config.backup.is_enabled);
        let digests =
            self.backup.definition.iter().map(|(part, it)| (part.name().to_owned(), it.digest.clone()));
        BackupStatus {
            is_coordinator,
            newest_point: self.backup.points.last().filter(|_| is_coordinator).map(|point| point.time),
            restored_point: state::restored_point(&self.image),
            is_enabled,
            holds: state::retention_holds(&self.image),
            definition: is_coordinator.then(|| digests.collect()),
            ..Default::default()
        }
    }

    fn begin_restore(&mut self, point: &RestorePoint, rng: &mut Rng) {
        let plan = PlanId { source: point.image.cluster_id.to_string(), nonce: 0 };
        self.backup.parent = Some(plan.source.clone());
        self.append(StateEntry::set(CLUSTER, state::PLAN, &plan).record());
        self.append(StateEntry::set(CLUSTER, state::FIRST_PRODUCER_ID, &1).record());

        // The model has no records, so the internal topics can be new.
        for topic in point.image.topics.iter().filter(|topic| !topic.name.starts_with("__")) {
            self.copy_topic(point, topic, &topic.name, topic.id, rng);
        }
    }

    fn end_restore(&mut self, point: &RestorePoint) {
        // The production decoder accepts only the record types that are backed up.
        for record in point.image.to_records() {
            if let Ok(record) = decode_record(&record.encode().unwrap()) {
                self.append(record);
            }
        }
        for entry in state::obsolete_after_restore(&self.image) {
            self.append(entry.record());
        }
        self.append(StateEntry::set(CLUSTER, state::POINT, &point.time).record());
        self.start_serving();
    }

    fn restore_topic(&mut self, request: &TopicRestore, rng: &mut Rng) -> Result<TopicRestored, BackupError> {
        if self.leader.is_none() || self.serving_brokers().next().is_none() {
            return Err(BackupError::unavailable("the cluster is not available"));
        }
        if self.image.topics.by_name(&request.new_name).is_some() {
            return Err(BackupError::Refused(format!("topic {} exists", request.new_name)));
        }

        let has_topic = |point: &&RestorePoint| point.image.topics.by_name(&request.topic).is_some();
        let Some(point) = self.backup.points.iter().rfind(has_topic).cloned() else {
            return Err(BackupError::Refused(format!("the backup has no topic {}", request.topic)));
        };
        if request.tenant.as_ref().is_some_and(|tenant| point.time < tenant.granted_at) {
            return Err(BackupError::Refused("the point is from before the tenant's grant".to_owned()));
        }

        let topic = point.image.topics.by_name(&request.topic).unwrap();
        self.copy_topic(&point, topic, &request.new_name, ids::random(), rng);

        Ok(TopicRestored {
            point: point.time,
            hold_until: retention_hold_expiry(),
            ..TopicRestored::default()
        })
    }

    fn copy_topic(&mut self, point: &RestorePoint, topic: &TopicImage, name: &str, id: Uuid, rng: &mut Rng) {
        self.append(TopicRecord { name: name.into(), topic_id: id, ..Default::default() });
        for (index, partition) in &topic.partitions {
            let count = partition.replicas.len() - partition.removing_replicas.len();
            let record = self.place_partition(id, *index, count, rng);
            self.append(PartitionRecord { leader_epoch: ottla_quorum::MIN_RESTORED_EPOCH, ..record });
        }

        let configs = point.image.configs.topic(&topic.name);
        for (key, value) in configs.iter().filter(|(key, _)| !key.ends_with(".throttled.replicas")) {
            self.configure(&ConfigResource::topic(name.into()), key, Some(value.clone()));
        }
        self.append(StateEntry::set(name, state::HOLD_UNTIL, &retention_hold_expiry()).record());
    }
}

fn now() -> TimestampMs {
    TimestampMs(clock::now().as_millisecond())
}

fn retention_hold_expiry() -> TimestampMs {
    TimestampMs(now().0 + RETENTION_HOLD_MS)
}
