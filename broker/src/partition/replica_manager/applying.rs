//! Applies a new metadata image: creates, reconfigures and deletes partitions.

use std::sync::Arc;

use ottla_backup::state as backup_state;
use ottla_log::{Offset, TimestampMs};
use ottla_quorum::image::{MetadataImage, PartitionImage, TopicImage, resource_type};
use ottla_wire::Uuid;
use tracing::{debug, error, info};

use super::ReplicaManager;
use super::assignment::{leadership, topic_config};
use super::placement::cordon;
use crate::config::TopicConfig;
use crate::configuration::current_config;
use crate::partition::directory::partition_dir;
use crate::partition::{Leadership, LogDirectory, Partition, TopicPartition};

impl ReplicaManager {
    /// Makes this broker's partitions those of `new`; only what differs from `old` is touched. Does file I/O.
    pub fn apply(&self, old: &MetadataImage, new: &MetadataImage, now: TimestampMs) {
        let brokers_changed = self.context.set_cluster(&new.cluster);
        let layers_changed = old.configs.default_broker() != new.configs.default_broker()
            || old.configs.broker(self.config.node_id) != new.configs.broker(self.config.node_id);
        if layers_changed {
            cordon(&self.directories, &current_config(&self.config, new));
        }
        let mut renamed = Vec::new();
        for topic in new.topics.deleted_since(&old.topics) {
            self.delete_topic(topic, &mut renamed, now);
        }
        // Otherwise a start after a power cut could find deleted partitions beside new ones of the same name.
        renamed.iter().for_each(|directory| directory.sync_entries());
        let topics = if layers_changed { new.topics.iter().collect() } else { changed_topics(old, new) };
        for topic in topics {
            let before = old.topics.by_name(&topic.name).filter(|before| before.id == topic.id);
            let reconfigured = layers_changed
                || old.configs.topic(&topic.name) != new.configs.topic(&topic.name)
                || backup_state::values(old, &topic.name) != backup_state::values(new, &topic.name);
            let is_new = |index: i32| before.is_none_or(|before| !before.partitions.contains_key(&index));
            self.apply_topic(new, topic, &is_new, reconfigured, now);
        }
        self.moves.note_places(new, self.config.node_id);
        if brokers_changed {
            self.all().iter().for_each(|partition| partition.look_again());
        }
    }

    /// `is_new` says of a partition whether it was not in the metadata before.
    fn apply_topic(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        is_new: &dyn Fn(i32) -> bool,
        reconfigured: bool,
        now: TimestampMs,
    ) {
        let config = topic_config(&self.config, image, &topic.name);
        let (mut created, mut renamed) = (0, Vec::new());
        for (index, state) in &topic.partitions {
            let name = TopicPartition::new(topic.name.clone(), *index);
            let hosted = self.get(&name).filter(|partition| partition.topic_id() == topic.id);
            let here = state.replicas.contains(&self.config.node_id);
            let leadership = leadership(&self.config, (*index, state), &config);
            match hosted {
                Some(partition) if here => {
                    self.update(&partition, reconfigured.then_some(&config.log), leadership);
                }
                Some(_) => self.delete(&name, &mut renamed, now),
                None if here && (is_new(*index) || !self.may_lie_offline(&name, state)) => {
                    let restored = backup_state::restored_offsets(image, &topic.name, *index);
                    let made = self.create(name, (topic.id, restored), state, &config, leadership, now);
                    created += usize::from(made);
                }
                None => {}
            }
        }
        renamed.iter().for_each(|directory| directory.sync_entries());
        if created > 0 {
            info!(topic = %topic.name, partitions = created, "partitions created");
        }
    }

    fn create(
        &self,
        name: TopicPartition,
        (topic_id, restored): (Uuid, Option<(Offset, Offset)>),
        state: &PartitionImage,
        config: &TopicConfig,
        leadership: Leadership,
        now: TimestampMs,
    ) -> bool {
        let preferred = self.moves.take_preferred(&name);
        let Some(directory) = preferred.or_else(|| self.choose_directory(state)) else {
            error!(
                partition = %name,
                "cannot create the partition's replica: no log directory is online (see \
                 docs/operations/disks.md)"
            );
            return false;
        };
        if directory.is_paused() {
            // Retried as on a full disk.
            self.shortage.note();
            return false;
        }
        if !self.forget_older(&directory, &name) {
            return false;
        }
        match partition_dir::create(&directory, &name, topic_id, config.log.clone(), restored, now) {
            Ok(log) => {
                debug!(partition = %name, directory = %directory.path().display(), "partition created");
                let context = Arc::clone(&self.context);
                let start = Offset::ZERO;
                let partition = Partition::new(name, topic_id, directory, context, log, leadership, start);
                self.new.note(Arc::clone(&partition));
                self.insert(partition, Some(state));
                true
            }
            Err(error) => {
                if error.is_no_space() {
                    self.shortage.note();
                }
                directory.judge(&name, &error);
                false
            }
        }
    }

    /// Creates what could not be created for want of space.
    pub fn create_missing(&self, image: &MetadataImage, now: TimestampMs) {
        if self.shortage.take() {
            for topic in image.topics.iter() {
                self.apply_topic(image, topic, &|_| false, false, now);
            }
        }
    }

    /// Hosts a partition from now on; `state` is what the metadata says of it.
    pub(super) fn insert(&self, partition: Arc<Partition>, state: Option<&PartitionImage>) {
        partition.directory().took();
        let name = partition.name().clone();
        let hosted = Arc::clone(&partition);
        self.hosted.write().entry(name.topic).or_default().insert(name.partition, hosted);
        self.context.due.mark_high_watermarks();
        self.note_place(&partition, state);
    }

    fn delete_topic(&self, topic: &TopicImage, renamed: &mut Vec<Arc<LogDirectory>>, now: TimestampMs) {
        for index in topic.partitions.keys() {
            self.delete(&TopicPartition::new(topic.name.clone(), *index), renamed, now);
        }
        info!(topic = %topic.name, "topic deleted");
    }

    /// Takes a partition away: waiters learn of it, the directory is renamed, and removed later. The new name
    /// is durable once the directories in `renamed` are synced.
    fn delete(&self, name: &TopicPartition, renamed: &mut Vec<Arc<LogDirectory>>, now: TimestampMs) {
        let mut hosted = self.hosted.write();
        let Some(topic) = hosted.get_mut(&name.topic) else { return };
        let Some(partition) = topic.remove(&name.partition) else { return };
        if topic.is_empty() {
            hosted.remove(&name.topic);
        }
        drop(hosted);
        renamed.extend(self.end_move(name, now));
        let directory = partition.directory();
        directory.gave();
        let Some(log) = partition.close() else { return };
        let known = renamed.iter().any(|known| Arc::ptr_eq(known, &directory));
        if self.retire(log, &directory, name, now) && !known {
            renamed.push(directory);
        }
    }
}

/// The topics of `new` whose partitions or configs may differ from `old`, in the order of their names.
fn changed_topics<'a>(old: &'a MetadataImage, new: &'a MetadataImage) -> Vec<&'a Arc<TopicImage>> {
    let resources = new
        .configs
        .changed_since(&old.configs)
        .filter(|it| [resource_type::TOPIC, resource_type::BACKUP].contains(&it.resource_type));
    let mut topics: Vec<_> = resources.filter_map(|resource| new.topics.by_name(&resource.name)).collect();
    topics.extend(new.topics.changed_since(&old.topics));
    topics.sort_by_key(|topic| &topic.name);
    topics.dedup_by_key(|topic| topic.id);
    topics
}
