//! Opens the metadata log: validates it without writing, then recovers it and joins the quorum.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use ottla_log::disk::Disk;
use ottla_log::{Log, LogConfig, LogOpenOptions, Offset, TimestampMs};
use ottla_wire::records::metadata::{AbortTransactionRecord, BeginTransactionRecord, EndTransactionRecord};

use super::{MAX_BATCH_BYTES, Now, Quorum, QuorumConfig, QuorumError};
use crate::METADATA_DIR;
use crate::bootstrap::{self, Bootstrap};
use crate::features::{self, FeatureError, KRaftVersion};
use crate::file;
use crate::history::VoterHistory;
use crate::load::{LoadedLog, load};
use crate::metadata_version::MetadataVersion;
use crate::min_isr;
use crate::quorum_state::{self, ElectionState};
use crate::raft::{Event, Raft, RaftConfig};
use crate::record::{MetadataRecord, VersionedRecord};
use crate::snapshot::{PART_SUFFIX, SUFFIX, SnapshotError, SnapshotId};
use crate::voters::{Voter, VoterSet};

/// The content of `partition.metadata`, as Kafka writes it. The metadata topic has a fixed ID.
const PARTITION_METADATA: &str = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ";

/// A metadata log that has been loaded and validated for this node, but not modified.
#[derive(Debug)]
pub struct ValidatedLog {
    loaded: LoadedLog,
    bootstrap: Bootstrap,
    election: ElectionState,
}

impl ValidatedLog {
    /// The image at the end of the log, committed or not.
    pub fn image(&self) -> &crate::MetadataImage {
        self.loaded.replay.image()
    }
}

impl Quorum {
    /// Loads the directory and validates that this node can use it, without writing.
    ///
    /// # Errors
    /// A feature level is unsupported, a file is corrupt, or the voter set is invalid for this node.
    pub fn load_and_validate(config: &QuorumConfig, disk: &dyn Disk) -> Result<ValidatedLog, QuorumError> {
        let dir = config.dir();
        let bootstrap = bootstrap::read(disk, &config.log_dir)?.unwrap_or_default();
        let loaded = load(disk, &dir, &config.cluster_id)?;

        let image = loaded.replay.image();
        let feature_error = |path: &Path| {
            let path = path.to_owned();
            move |cause: FeatureError| QuorumError::Feature { path, cause }
        };
        image.features.check_supported().map_err(feature_error(&dir))?;
        if image.features.levels.is_empty() {
            let path = config.log_dir.join(bootstrap::FILE);
            bootstrap.check_supported().map_err(feature_error(&path))?;
            // The first leader will append these records, so they must be consistent.
            bootstrap.image().map_err(|cause| SnapshotError::Replay { path, cause })?;
        }

        let election = quorum_state::read(disk, &dir)?.unwrap_or(ElectionState::NONE);
        check_voters(config, &loaded)?;
        Ok(ValidatedLog { loaded, bootstrap, election })
    }

    /// Recovers the log and joins the quorum as a voter or an observer, depending on the voter set. In a
    /// single-voter quorum, the voter is the leader of a new epoch on return, and a new log has its bootstrap
    /// records.
    ///
    /// # Errors
    /// The errors of [`Quorum::load_and_validate`], or a failed write.
    pub fn open(config: QuorumConfig, disk: Arc<dyn Disk>, now: Now) -> Result<Self, QuorumError> {
        let validated = Self::load_and_validate(&config, &*disk)?;
        Self::open_validated(config, disk, validated, now)
    }

    /// Like [`Quorum::open`], but requires this node to be the only voter.
    ///
    /// # Errors
    /// There are other voters, in which case nothing is written. See also [`Quorum::open`].
    pub fn open_standalone(config: QuorumConfig, disk: Arc<dyn Disk>, now: Now) -> Result<Self, QuorumError> {
        let validated = Self::load_and_validate(&config, &*disk)?;
        let (voters, version) = effective_voters(&config, &validated.loaded.voter_history);
        let source = match version {
            KRaftVersion::Static => "controller.quorum.voters",
            KRaftVersion::Dynamic => "the metadata log's voters",
        };
        check_only_voter(&config, &voters, source)?;

        Self::open_validated(config, disk, validated, now)
    }

    fn open_validated(
        config: QuorumConfig,
        disk: Arc<dyn Disk>,
        validated: ValidatedLog,
        now: Now,
    ) -> Result<Self, QuorumError> {
        let ValidatedLog { mut loaded, bootstrap, election } = validated;
        let dir = config.dir();
        prepare_dir(&*disk, &config.log_dir, &dir)
            .map_err(|cause| QuorumError::Io { path: dir.clone(), cause })?;

        // Writing `quorum-state` syncs the directory entries, and that happens before any flush.
        let options = LogOpenOptions { dir_entries_synced: true, ..LogOpenOptions::default() };
        let wall = TimestampMs(now.wall);
        let mut log = Log::open(dir.clone(), log_config(&config), Arc::clone(&disk), options, wall)?;
        // The metadata log is never compacted, so every gap is a loss.
        log.truncate_to(log.verified_end(), wall)?;
        if loaded.torn_bytes > 0 {
            tracing::warn!(
                bytes = loaded.torn_bytes,
                "truncated an incomplete batch at the end of the metadata log; this is expected after a \
                 crash or power loss, otherwise check the disk"
            );
        }

        if let Some(id) = loaded.snapshots.last().filter(|id| is_superseded(&log, **id)) {
            log.truncate_fully_and_start_at(Offset(id.end_offset), wall)?;
        }
        if loaded.is_superseded || log.end_offset().0 != loaded.replay.last_position().offset + 1 {
            loaded = load(&*disk, &dir, &config.cluster_id)?;
        }

        let raft = build_raft(&config, &loaded, election, now);
        let mut quorum = Self {
            dir,
            disk,
            log,
            raft,
            snapshots: loaded.snapshots,
            bytes_since_snapshot: loaded.bytes_after_snapshot,
            is_append_failing: false,
            committed: loaded.snapshot_replay,
            tip: Some(loaded.replay),
            uncommitted: VecDeque::new(),
            voter_history: loaded.voter_history,
            no_snapshot_since_ms: Some(now.monotonic),
            bootstrap,
            active_epoch: -1,
            partial_snapshot: None,
            outbound: Vec::new(),
            now,
            failed: None,
            counters: super::metrics::QuorumCounters::default(),
            config,
        };

        if quorum.raft.voters().len() != 1 || !quorum.raft.is_voter() {
            // The loaded records may exist only in the page cache. They must be durable before they count
            // toward a majority.
            quorum.sync_dir_and_log(now.wall)?;
        }
        quorum.drive(Event::Tick, now)?;
        Ok(quorum)
    }

    fn sync_dir_and_log(&mut self, now: i64) -> Result<(), QuorumError> {
        self.disk.sync_dir(&self.dir).map_err(|cause| QuorumError::Io { path: self.dir.clone(), cause })?;
        self.flush(now)
    }

    /// Appends a new active controller's activation records: an abort for an open transaction, and the
    /// bootstrap records if the log is empty.
    pub(super) fn activate(&mut self, now: i64) -> Result<(), QuorumError> {
        if self.open_transaction().is_some() {
            let reason = "this controller took over in the middle of the transaction";
            let abort = AbortTransactionRecord { reason: Some(reason.into()), ..Default::default() };
            self.append(&[at_version_zero(MetadataRecord::AbortTransaction(abort))], now)?;
        }

        if self.image().features.levels.is_empty() {
            let records = initial_records(&self.bootstrap, self.config.min_insync_replicas);
            self.append(&records, now)?;
        }

        self.commit(now)
    }
}

/// Whether the snapshot is ahead of the log in offset or epoch. This happens if the node fetched it from a
/// leader and crashed before truncating the log.
fn is_superseded(log: &Log, id: SnapshotId) -> bool {
    let end = log.end_offset().0;
    let is_empty = log.start_offset() == log.end_offset();
    let is_older = log.last_epoch().is_some_and(|epoch| epoch.0 < id.epoch);
    end < id.end_offset || (is_older && !(is_empty && end == id.end_offset))
}

fn build_raft(config: &QuorumConfig, loaded: &LoadedLog, election: ElectionState, now: Now) -> Raft {
    let (voters, version) = effective_voters(config, &loaded.voter_history);
    let local = Voter::standalone(config.node_id, config.directory_id, config.endpoints.clone());

    // The seed differs for each directory and each start, so that nodes do not start elections
    // simultaneously.
    let (high, low) = config.directory_id.as_bytes().split_at(8);
    let half = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes).unwrap_or_default();
    let seed = half(high)
        ^ half(low).rotate_left(17)
        ^ u64::from(config.node_id.unsigned_abs())
        ^ now.wall.unsigned_abs();

    let raft = RaftConfig {
        local,
        listener: config.listener.clone(),
        bootstrap_servers: config.bootstrap_servers.clone(),
        timeouts: config.timeouts,
        seed,
    };
    Raft::new(raft, voters, version, election, loaded.last_epoch, now.monotonic)
}

/// The voter set in effect: from the log in a dynamic quorum, otherwise from the configuration.
pub(super) fn effective_voters(config: &QuorumConfig, history: &VoterHistory) -> (VoterSet, KRaftVersion) {
    let version = history.version();
    let voters = match version {
        KRaftVersion::Static => config.static_voters.clone(),
        KRaftVersion::Dynamic => history.voters().cloned(),
    };
    (voters.unwrap_or_default(), version)
}

/// A node without a voter set needs bootstrap servers. A sole voter's directory ID must match the voter set.
fn check_voters(config: &QuorumConfig, loaded: &LoadedLog) -> Result<(), QuorumError> {
    let (voters, version) = effective_voters(config, &loaded.voter_history);
    if voters.is_empty() && version == KRaftVersion::Static && config.bootstrap_servers.is_empty() {
        return Err(QuorumError::Voters(format!(
            "{} has no voters in its metadata log (kraft.version 0) and controller.quorum.voters is not \
             set: set it to the same value as on the other nodes of this cluster; only in a single-node \
             cluster, set it to {}@HOST:PORT",
            config.log_dir.display(),
            config.node_id
        )));
    }

    match voters.get(config.node_id) {
        Some(local_voter)
            if voters.len() == 1
                && version == KRaftVersion::Dynamic
                && local_voter.directory_id != config.directory_id =>
        {
            Err(QuorumError::Voters(format!(
                "{}: the voter {} of the metadata log has directory id {}, this directory has {}: \
                 restore the meta.properties that belongs to this metadata log",
                config.log_dir.display(),
                local_voter.id,
                local_voter.directory_id,
                config.directory_id
            )))
        }
        _ => Ok(()),
    }
}

/// The bootstrap records, plus the config that their features require. They are wrapped in a transaction if
/// `metadata.version` supports it.
fn initial_records(bootstrap: &Bootstrap, static_min_isr: i32) -> Vec<VersionedRecord> {
    let has_elr = bootstrap.level(features::ELIGIBLE_LEADER_REPLICAS) > 0;
    let configs = min_isr::derived_records(static_min_isr).into_iter().filter(|_| has_elr);
    let records = bootstrap.records.iter().cloned().chain(configs.map(at_version_zero));
    if !bootstrap.metadata_version().is_some_and(MetadataVersion::has_transactions) {
        return records.collect();
    }

    let name = Some("Bootstrap records".into());
    let begin = BeginTransactionRecord { name, ..Default::default() };
    let end = EndTransactionRecord::default();
    std::iter::once(at_version_zero(MetadataRecord::BeginTransaction(begin)))
        .chain(records)
        .chain([at_version_zero(MetadataRecord::EndTransaction(end))])
        .collect()
}

fn at_version_zero(record: MetadataRecord) -> VersionedRecord {
    VersionedRecord { record, version: 0 }
}

fn check_only_voter(config: &QuorumConfig, voters: &VoterSet, source: &str) -> Result<(), QuorumError> {
    if voters.len() == 1 && voters.get(config.node_id).is_some() {
        return Ok(());
    }

    let ids: Vec<String> = voters.ids().map(|id| id.to_string()).collect();
    Err(QuorumError::Voters(format!(
        "{source} are [{}], but node {} must be the only voter",
        ids.join(", "),
        config.node_id
    )))
}

fn prepare_dir(disk: &dyn Disk, log_dir: &Path, dir: &Path) -> std::io::Result<()> {
    if disk.len(&dir.join(quorum_state::FILE))?.is_none() {
        disk.create_dir_all(dir)?;
        disk.sync_dir(log_dir)?;
    }

    for name in disk.list(dir)? {
        if name.ends_with(&format!("{SUFFIX}{PART_SUFFIX}")) || name.ends_with(".checkpoint.deleted") {
            disk.remove_file(&dir.join(name))?;
        }
    }

    let path = dir.join("partition.metadata");
    if disk.len(&path)?.is_none() {
        file::write_atomically(disk, &path, ".tmp", PARTITION_METADATA.as_bytes())?;
    }
    debug_assert!(dir.ends_with(METADATA_DIR));
    Ok(())
}

/// Disables the log's own retention, because snapshots determine which segments can be deleted.
pub(super) fn log_config(config: &QuorumConfig) -> LogConfig {
    LogConfig {
        segment_bytes: config.segment_bytes,
        segment_ms: config.segment_ms,
        max_message_bytes: u32::try_from(MAX_BATCH_BYTES).unwrap_or(u32::MAX),
        timestamp_after_max_ms: i64::MAX,
        retention_ms: -1,
        retention_bytes: -1,
        ..LogConfig::default()
    }
}
