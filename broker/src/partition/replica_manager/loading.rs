//! Opening the logs when the node starts.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_log::{Log, LogError, LogOpenOptions, Offset, TimestampMs};
use ottla_quorum::image::{MetadataImage, PartitionImage};
use ottla_wire::Uuid;
use parking_lot::RwLock;
use tracing::error;

use super::ReplicaManager;
use super::alter_log_dirs::{self, Moves, ResumableCopy};
use super::assignment::{is_electable, is_in_sync_in_assigned_dir, leadership, topic_config};
use super::checkpoints::CheckpointFiles;
use super::placement::cordon;
use crate::config::{Config, TopicConfig};
use crate::configuration::current_config;
use crate::partition::directory::found::{CheckpointedState, DirectoryScan};
use crate::partition::directory::partition_dir;
use crate::partition::in_parallel::in_parallel;
use crate::partition::{BrokerContext, Leadership, LogDirectory, Partition, TopicPartition};
use crate::quota::ReplicationQuotas;

/// The log directory and the log of a future replica.
type FutureLog = (Arc<LogDirectory>, Box<Log>);

/// One log to open.
struct LoadJob {
    name: TopicPartition,
    topic_id: Uuid,
    directory: Arc<LogDirectory>,
    topic: TopicConfig,
    /// `None` if the partition must be created.
    checkpointed: Option<CheckpointedState>,
    restored_range: Option<(Offset, Offset)>,
    /// The future replica of an interrupted move.
    future_replica: Option<ResumableCopy>,
    leadership: Leadership,
}

enum LoadOutcome {
    Partition(Arc<Partition>, Option<FutureLog>),
    /// The disk is too full to create the partition. That is retried later.
    NoSpaceForNew,
    NoSpace(LogError),
}

impl ReplicaManager {
    /// Opens the logs of all partitions that `image` assigns to this broker, in parallel, and creates the
    /// missing ones. A directory that fails is taken offline, and loading continues in the others.
    ///
    /// # Errors
    /// A disk is too full to open an existing log. Loading then stops, so that the log's checkpoint entries
    /// are not lost.
    pub fn load(
        config: Arc<Config>,
        directories: Vec<Arc<LogDirectory>>,
        image: &MetadataImage,
        now: TimestampMs,
    ) -> Result<Arc<Self>, LogError> {
        let max_lag_ms = i64::try_from(config.replication.max_lag.as_millis()).unwrap_or(i64::MAX);
        let quotas = ReplicationQuotas::new(&config.replication);
        let mut context = BrokerContext::new(config.node_id, max_lag_ms, Arc::clone(&image.cluster))
            .with_replication_quotas(quotas);

        let devices: BTreeSet<_> =
            directories.iter().map(|directory| directory.file_system().device()).collect();
        context.has_follower_fetching = config.replication.rack_aware;
        context.has_several_disks = devices.len() > 1;

        Self::load_in(Arc::new(context), config, directories, image, now)
    }

    /// Like `load`, with a caller-provided context.
    ///
    /// # Errors
    /// As [`ReplicaManager::load`].
    pub fn load_in(
        context: Arc<BrokerContext>,
        config: Arc<Config>,
        directories: Vec<Arc<LogDirectory>>,
        image: &MetadataImage,
        now: TimestampMs,
    ) -> Result<Arc<Self>, LogError> {
        let effective_config = current_config(&config, image);
        context.quotas.configure(&effective_config.replication);
        cordon(&directories, &effective_config);

        let mut scans = scan_directories(&directories);
        let jobs = plan_load_jobs(&config, &directories, &mut scans, image);
        let is_new = |job: &&LoadJob| job.checkpointed.is_none();
        let created: Vec<_> =
            jobs.iter().filter(is_new).map(|job| (Arc::clone(&job.directory), job.name.clone())).collect();

        // Do this first, because a new partition may need the path of an older topic with the same name.
        scans.iter_mut().for_each(DirectoryScan::rename_strays);

        let per_directory = usize::try_from(effective_config.log.recovery_threads).unwrap_or(1).max(1);
        let threads = if context.is_single_threaded { 1 } else { per_directory * directories.len() };
        let moving =
            jobs.iter().filter(|job| job.future_replica.is_some()).map(|job| job.name.clone()).collect();
        let (opened, lacks_space) = open_all(jobs, threads, &context, now)?;
        pin_unopened_future_replicas(&mut scans, moving, &opened);

        let partitions = Self::from_scans(context, config, directories, scans);
        if lacks_space {
            partitions.space_shortage.record_missing();
        }
        for (partition, copy) in opened {
            partitions.host_loaded(partition, copy, image);
        }

        for (directory, name) in &created {
            partitions.remove_stale_checkpoints(directory, name);
        }
        partitions.checkpoint_recovered_logs();
        Ok(Arc::new(partitions))
    }

    /// Creates a manager for the scanned directories that hosts no partitions yet.
    fn from_scans(
        context: Arc<BrokerContext>,
        config: Arc<Config>,
        directories: Vec<Arc<LogDirectory>>,
        mut scans: Vec<DirectoryScan>,
    ) -> Self {
        let preserved = scans.iter_mut().flat_map(DirectoryScan::take_preserved).collect();
        let checkpoints = scans.into_iter().map(|scan| (scan.directory, scan.checkpoints)).collect();
        Self {
            config,
            context,
            directories,
            hosted: RwLock::default(),
            checkpoints: CheckpointFiles::new(checkpoints),
            changes: Default::default(),
            deferred: Default::default(),
            deleted: Default::default(),
            space_shortage: Default::default(),
            new_partitions: Default::default(),
            moves: Moves::with_preserved(preserved),
            misplaced: Default::default(),
        }
    }

    fn host_loaded(&self, partition: Arc<Partition>, copy: Option<FutureLog>, image: &MetadataImage) {
        let name = partition.name();
        let state = image.partition(&name.topic, name.partition);
        partition.directory().increment_partition_count();
        self.insert(Arc::clone(&partition), state.map(|state| &**state));
        if let Some(copy) = copy {
            self.moves.resume(image, self.config.node_id, &partition, copy);
        }
    }
}

/// Scans the online directories, and takes unreadable ones offline.
fn scan_directories(directories: &[Arc<LogDirectory>]) -> Vec<DirectoryScan> {
    let scan = |directory: &Arc<LogDirectory>| {
        DirectoryScan::scan(directory).inspect_err(|error| directory.take_offline(&error.to_string())).ok()
    };
    directories.iter().filter(|directory| !directory.is_offline()).filter_map(scan).collect()
}

/// Lists the logs to open or create, with their directories.
fn plan_load_jobs(
    config: &Arc<Config>,
    directories: &[Arc<LogDirectory>],
    scans: &mut [DirectoryScan],
    image: &MetadataImage,
) -> Vec<LoadJob> {
    let mut jobs = Vec::new();
    for topic in image.topics.iter() {
        let resolved = topic_config(config, image, &topic.name);
        for (index, state) in &topic.partitions {
            if !state.replicas.contains(&config.node_id) {
                continue;
            }

            let name = TopicPartition::new(topic.name.clone(), *index);
            let all_online = !directories.iter().any(|directory| directory.is_offline());
            let location = locate_partition(scans, &name, topic.id, state, config.node_id, all_online);
            let Some((location, checkpointed, future_replica)) = location else {
                error!(partition = %name, "partition is offline because its log directory is offline (see \
                     docs/operations/disks.md#recover-from-a-failed-disk)");
                // With no directory offline, the disk was replaced. The copy of an unfinished move must then
                // become a stray, or it would block creating the replica after another one is elected.
                if directories.iter().any(|directory| directory.is_offline()) {
                    for scan in scans.iter_mut() {
                        scan.preserve_future_dirs(&name);
                    }
                }
                continue;
            };

            location.record_log_found();
            let leadership = leadership(config, (*index, state), &resolved);
            let restored_range = ottla_backup::state::restored_offsets(image, &topic.name, *index);
            let directory = location;
            let topic_id = topic.id;
            let topic = resolved.clone();
            jobs.push(LoadJob {
                name,
                topic_id,
                directory,
                topic,
                checkpointed,
                restored_range,
                future_replica,
                leadership,
            });
        }
    }
    jobs
}

/// Finds a partition's directory, checkpointed state and future replica. A missing partition goes in its
/// assigned directory, or else the emptiest one. Returns `None` if it may be in an unreadable directory.
fn locate_partition(
    scans: &mut [DirectoryScan],
    name: &TopicPartition,
    topic_id: Uuid,
    state: &PartitionImage,
    node_id: i32,
    all_online: bool,
) -> Option<(Arc<LogDirectory>, Option<CheckpointedState>, Option<ResumableCopy>)> {
    let assigned = state.directory_of(node_id);
    if let Some(at) = alter_log_dirs::take_current_log(scans, name, topic_id, assigned, all_online) {
        let copy = alter_log_dirs::take_resumable_copy(scans, name, topic_id, at, assigned);
        let scan = scans.get(at)?;
        return Some((Arc::clone(&scan.directory), Some(scan.checkpointed_state(name)), copy));
    }

    // The log may not be in its assigned directory, if a move is in progress or its cancellation has not
    // reached the controller.
    let has_copy = || scans.iter().any(|scan| scan.has_future_dir(name, topic_id));
    if !all_online && (is_electable(state, node_id) || has_copy()) {
        return None;
    }

    let assigned_dir = scans.iter().find(|scan| Some(scan.directory.id()) == assigned);
    let may_be_lost = !all_online || is_in_sync_in_assigned_dir(state, node_id);
    let emptiest = || scans.iter().min_by_key(|scan| (scan.directory.is_cordoned(), scan.len()));
    let chosen = assigned_dir.or_else(|| if may_be_lost { None } else { emptiest() })?;
    Some((Arc::clone(&chosen.directory), None, None))
}

type OpenedPartition = (Arc<Partition>, Option<FutureLog>);

/// Runs all jobs. Also returns whether a full disk prevented creating any partition.
fn open_all(
    jobs: Vec<LoadJob>,
    threads: usize,
    context: &Arc<BrokerContext>,
    now: TimestampMs,
) -> Result<(Vec<OpenedPartition>, bool), LogError> {
    let mut opened = Vec::new();
    let mut lacks_space = false;
    for outcome in in_parallel(jobs, threads, |job| job.run(context, now)).into_iter().flatten() {
        match outcome {
            LoadOutcome::Partition(partition, copy) => opened.push((partition, copy)),
            LoadOutcome::NoSpaceForNew => lacks_space = true,
            LoadOutcome::NoSpace(error) => return Err(error),
        }
    }
    Ok((opened, lacks_space))
}

/// A future replica stays closed if its source directory fails during loading. It still needs its checkpoint
/// entries, because a later start may promote it.
fn pin_unopened_future_replicas(
    scans: &mut [DirectoryScan],
    mut moving: BTreeSet<TopicPartition>,
    opened: &[OpenedPartition],
) {
    for (partition, _) in opened {
        moving.remove(partition.name());
    }

    for scan in scans {
        for name in &moving {
            scan.checkpoints.pin(name);
        }
    }
}

impl LoadJob {
    /// Opens the log. Returns `None` if its directory has failed.
    fn run(self, context: &Arc<BrokerContext>, now: TimestampMs) -> Option<LoadOutcome> {
        let directory = Arc::clone(&self.directory);
        let opened = if directory.is_offline() { None } else { self.open(context, now) };
        directory.record_log_opened();
        opened
    }

    fn open(self, context: &Arc<BrokerContext>, now: TimestampMs) -> Option<LoadOutcome> {
        let Self {
            name,
            topic_id,
            directory,
            topic,
            checkpointed,
            restored_range,
            future_replica,
            leadership,
        } = self;
        let is_new = checkpointed.is_none();
        let CheckpointedState { open_options: options, high_watermark } = checkpointed.unwrap_or_default();
        let config = topic.log.clone();

        let opened = if is_new {
            partition_dir::create(&directory, &name, topic_id, topic.log, restored_range, now)
        } else {
            partition_dir::open(
                &directory,
                &name,
                topic_id,
                topic.log,
                LogOpenOptions { restored_range, ..options },
                now,
            )
        };

        match opened {
            Ok(log) => {
                let future_replica = future_replica
                    .and_then(|future_replica| future_replica.open(&name, topic_id, config, now));
                let at = high_watermark;
                let context = Arc::clone(context);
                let partition = Partition::new(name, topic_id, directory, context, log, leadership, at);
                Some(LoadOutcome::Partition(partition, future_replica))
            }
            Err(error) if error.is_no_space() => {
                error!(partition = %name, %error, "failed to open partition: the disk is full. \
                     Free space or expand the disk (see docs/operations/disks.md)");
                Some(if is_new { LoadOutcome::NoSpaceForNew } else { LoadOutcome::NoSpace(error) })
            }
            Err(error) => {
                if matches!(error, LogError::Corrupt { .. }) {
                    error!(partition = %name, %error, "failed to open partition: its log is corrupt; \
                         taking the log directory offline (see docs/operations/disks.md#damaged-records)");
                }
                directory.take_offline(&error.to_string());
                None
            }
        }
    }
}
