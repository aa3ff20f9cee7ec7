//! Applies a new metadata image: creates, reconfigures and deletes partitions.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_backup::state as backup_state;
use ottla_log::{Offset, TimestampMs};
use ottla_quorum::image::{MetadataImage, PartitionImage, TopicImage, resource_type};
use tracing::{debug, error, info};

use super::ReplicaManager;
use super::assignment::{leadership, topic_config};
use super::changes::{Change, Creation, NewLog, Outcome};
use super::placement::cordon;
use crate::config::TopicConfig;
use crate::configuration::current_config;
use crate::partition::{Partition, TopicPartition};

impl ReplicaManager {
    /// Updates the hosted partitions to match `new`, touching only those that differ from `old`. Waits for
    /// file I/O, but leaves replicas on a blocked disk to [`Self::create_missing_replicas`].
    pub fn apply(self: &Arc<Self>, old: &MetadataImage, new: &MetadataImage, now: TimestampMs) {
        let brokers_changed = self.context.set_cluster(&new.cluster);
        let broker_configs_changed = old.configs.default_broker() != new.configs.default_broker()
            || old.configs.broker(self.config.node_id) != new.configs.broker(self.config.node_id);
        if broker_configs_changed {
            cordon(&self.directories, &current_config(&self.config, new));
        }

        let has_backlog = self.changes.has_pending();
        for topic in new.topics.deleted_since(&old.topics) {
            self.delete_topic(topic, now);
        }
        // Placement must not count the deleted replicas.
        self.run_changes();

        let topics =
            if broker_configs_changed { new.topics.iter().collect() } else { changed_topics(old, new) };
        for topic in topics {
            let before = old.topics.by_name(&topic.name).filter(|before| before.id == topic.id);
            let reconfigured = broker_configs_changed
                || old.configs.topic(&topic.name) != new.configs.topic(&topic.name)
                || backup_state::values(old, &topic.name) != backup_state::values(new, &topic.name);
            let is_new = |index: i32| before.is_none_or(|before| !before.partitions.contains_key(&index));
            self.apply_topic(new, topic, &is_new, reconfigured, now);
        }

        if self.finish_changes(new, now) && has_backlog {
            // The caller starts fetchers only for partitions that differ between the two images.
            self.deferred.wake();
        }

        self.moves.apply_assignments(new, self.config.node_id);
        if brokers_changed {
            self.all().iter().for_each(|partition| partition.refresh_watermarks());
        }
    }

    /// `is_new` returns whether a partition index was absent from the previous image.
    fn apply_topic(
        &self,
        image: &MetadataImage,
        topic: &TopicImage,
        is_new: &dyn Fn(i32) -> bool,
        reconfigured: bool,
        now: TimestampMs,
    ) {
        let config = topic_config(&self.config, image, &topic.name);
        for (index, state) in &topic.partitions {
            let name = TopicPartition::new(topic.name.clone(), *index);
            let hosted = self.get(&name).filter(|partition| partition.topic_id() == topic.id);
            let is_replica = state.replicas.contains(&self.config.node_id);
            let leadership = leadership(&self.config, (*index, state), &config);

            match hosted {
                Some(partition) if is_replica => {
                    self.update(&partition, reconfigured.then_some(&config.log), leadership);
                }
                Some(_) => self.delete(name, now),
                None if is_replica && (is_new(*index) || !self.may_be_in_offline_dir(&name, state)) => {
                    self.create(name, image, &config, now);
                }
                None => {}
            }
        }
    }

    /// The partition's metadata, if it has a replica on this broker.
    fn assigned<'a>(
        &self,
        image: &'a MetadataImage,
        name: &TopicPartition,
    ) -> Option<(&'a TopicImage, &'a PartitionImage)> {
        let topic: &TopicImage = image.topics.by_name(&name.topic)?;
        let state: &PartitionImage = topic.partitions.get(&name.partition)?;
        state.replicas.contains(&self.config.node_id).then_some((topic, state))
    }

    /// Queues the creation of a replica, if `image` assigns it to this broker.
    fn create(&self, name: TopicPartition, image: &MetadataImage, config: &TopicConfig, now: TimestampMs) {
        let Some((topic, state)) = self.assigned(image, &name) else { return };
        if self.changes.postpone_creation(&name) {
            return;
        }

        let preferred = self.moves.take_preferred(&name);
        let Some(directory) = preferred.or_else(|| self.choose_directory(state)) else {
            error!(
                partition = %name,
                "cannot create the partition's replica: no log directory is online (see \
                 docs/operations/disks.md)"
            );
            return;
        };

        directory.increment_partition_count();
        let restored_range = backup_state::restored_offsets(image, &name.topic, name.partition);
        let creation = Creation { directory, topic_id: topic.id, config: config.log.clone(), restored_range };
        self.changes.push(name, Change::Create(Box::new(creation)), now);
    }

    /// Runs the queued log creations and deletions, and any that they trigger. Returns whether it added a
    /// replica.
    fn finish_changes(self: &Arc<Self>, image: &MetadataImage, now: TimestampMs) -> bool {
        let mut topics = BTreeMap::new();
        loop {
            self.run_changes();
            let finished = self.changes.take_finished();
            if finished.is_empty() {
                break;
            }

            for (name, outcome, is_awaited) in finished {
                let resolve = || (topic_config(&self.config, image, &name.topic), 0);
                let (config, created) = topics.entry(name.topic.clone()).or_insert_with(resolve);
                match outcome {
                    Outcome::Created(new) => {
                        *created += usize::from(self.host(name, new, image, config, now));
                    }
                    Outcome::Absent if !is_awaited => {}
                    Outcome::Absent | Outcome::Skipped => self.create(name, image, config, now),
                }
            }
        }

        topics.retain(|_, (_, created)| *created > 0);
        for (topic, (_, partitions)) in &topics {
            info!(%topic, partitions, "partitions created");
        }
        !topics.is_empty()
    }

    /// Hosts a new log according to `image`, which may be newer than the one that it was created for.
    /// Returns false if it is discarded instead.
    fn host(
        &self,
        name: TopicPartition,
        new: Box<NewLog>,
        image: &MetadataImage,
        config: &TopicConfig,
        now: TimestampMs,
    ) -> bool {
        let Some((_, state)) = self.assigned(image, &name).filter(|(topic, _)| topic.id == new.topic_id)
        else {
            self.changes.push(name.clone(), Change::Discard(new), now);
            self.create(name, image, config, now);
            return false;
        };

        let NewLog { directory, topic_id, mut log } = *new;
        debug!(partition = %name, directory = %directory.path().display(), "partition created");
        if *log.config() != config.log {
            log.update_config(config.log.clone());
        }

        let leadership = leadership(&self.config, (name.partition, state), config);
        let context = Arc::clone(&self.context);
        let partition = Partition::new(name, topic_id, directory, context, log, leadership, Offset::ZERO);
        self.new_partitions.add(Arc::clone(&partition));
        self.insert(partition, Some(state));
        true
    }

    /// Adds the replicas that a full or blocked disk delayed. `image` is the one that was applied last.
    pub fn create_missing_replicas(self: &Arc<Self>, image: &MetadataImage, now: TimestampMs) {
        if self.space_shortage.take() {
            for topic in image.topics.iter() {
                self.apply_topic(image, topic, &|_| false, false, now);
            }
        }

        if self.finish_changes(image, now) || self.changes.has_pending() {
            // Without a new image, nothing else would trigger reporting their directories to the controller.
            self.moves.assignments_changed.notify_one();
        }
    }

    /// Starts hosting a partition, whose metadata is `state`.
    pub(super) fn insert(&self, partition: Arc<Partition>, state: Option<&PartitionImage>) {
        let name = partition.name().clone();
        let hosted = Arc::clone(&partition);
        self.hosted.write().entry(name.topic).or_default().insert(name.partition, hosted);

        self.context.due_work.mark_high_watermarks_dirty();
        self.track_if_misplaced(&partition, state);
    }

    fn delete_topic(&self, topic: &TopicImage, now: TimestampMs) {
        for index in topic.partitions.keys() {
            self.delete(TopicPartition::new(topic.name.clone(), *index), now);
        }
        info!(topic = %topic.name, "topic deleted");
    }

    /// Stops serving a replica, and queues the deletion of its log.
    fn delete(&self, name: TopicPartition, now: TimestampMs) {
        let mut hosted = self.hosted.write();
        let Some(topic) = hosted.get_mut(&name.topic) else { return };
        let Some(partition) = topic.remove(&name.partition) else { return };
        if topic.is_empty() {
            hosted.remove(&name.topic);
        }
        drop(hosted);

        partition.stop_serving();
        let move_target = self.moves.get(&name).map(|moving| moving.target().path().to_owned());
        self.changes.push(name, Change::Delete { partition, move_target }, now);
    }
}

/// The topics of `new` whose partitions or configs may differ from `old`, in the order of their names.
fn changed_topics<'a>(old: &'a MetadataImage, new: &'a MetadataImage) -> Vec<&'a Arc<TopicImage>> {
    let resources = new
        .configs
        .changed_since(&old.configs)
        .filter(|resource| [resource_type::TOPIC, resource_type::BACKUP].contains(&resource.resource_type));
    let mut topics: Vec<_> = resources.filter_map(|resource| new.topics.by_name(&resource.name)).collect();
    topics.extend(new.topics.changed_since(&old.topics));

    topics.sort_by_key(|topic| &topic.name);
    topics.dedup_by_key(|topic| topic.id);
    topics
}
