//! A simulated node: its clock, its disks and, while it is up, its process.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;

use ottla_common::clock;
use ottla_controller::simulated::SimulatedController;
use ottla_controller::{BrokerRegistration, ControllerIdentity, ControllerSettings};
use ottla_log::checkpoint::CleanShutdown;
use ottla_log::disk::Disk;
use ottla_log::{LogError, TimestampMs};
use ottla_quorum::bootstrap::{self, Bootstrap};
use ottla_quorum::voters::VoterEndpoint;
use ottla_quorum::{ReplicaKey, Voter, VoterSet, features};
use ottla_security::InterNodeSettings;
use ottla_testkit::{FaultyDisk, NodeClock};
use ottla_wire::{Str, Uuid};
use tokio::sync::Notify;

use super::Settings;
use super::broker::Broker;
use super::packet::{Call, Caller, RpcResponse};
use crate::broker::member::{BrokerMembership, DesiredBrokerState};
use crate::config::Config;
use crate::partition::LogDirectory;
use crate::storage::FileSystem;

pub(super) const CLUSTER: &str = "4L6g3nShT-eMCtK--X86sw";

pub(super) struct Node {
    pub(super) id: i32,
    pub(super) clock: NodeClock,
    /// The first disk stores the metadata log.
    pub(super) disks: Vec<LogDisk>,
    /// The number of times that the node has started.
    pub(super) incarnation: u64,
    pub(super) process: Option<NodeProcess>,
    pub(super) restart_at: i64,
    /// While the node is down, requests to it time out instead of failing immediately.
    pub(super) drops_packets: bool,
    pub(super) paused_until: i64,
    pub(super) disk_full_until: i64,
    /// The node's next deadline, in simulation ms.
    pub(super) due: i64,
}

/// A disk with one log directory.
pub(super) struct LogDisk {
    pub(super) disk: FaultyDisk,
    pub(super) path: PathBuf,
    /// The directory ID.
    pub(super) id: Uuid,
    generation: u8,
    /// All I/O fails until this time, in simulation ms. 0 if the disk is healthy.
    pub(super) broken_until: i64,
}

pub(super) struct NodeProcess {
    pub(super) config: Arc<Config>,
    pub(super) controller: SimulatedController,
    pub(super) membership: BrokerMembership,
    pub(super) desired: DesiredBrokerState,
    /// The time after which the broker shuts down even if that reduces availability, in simulation ms.
    pub(super) force_stop_at: i64,
    pub(super) heartbeat_in_flight: bool,
    /// The time of the next heartbeat, in monotonic ms.
    pub(super) heartbeat_at: i64,
    pub(super) broker: Option<Broker>,
    pub(super) calls: BTreeMap<u64, Call>,
    pub(super) next_call: u64,
    pub(super) inbound: Vec<InboundRequest>,
    /// When the controller allowed the shutdown, in simulation ms.
    pub(super) shutdown_allowed_at: Option<i64>,
    /// When the broker lost its registration.
    pub(super) removed_since: Option<i64>,
    /// The committed offset and the end offset of the metadata log at the last check.
    pub(super) checked_offsets: (i64, i64),
}

pub(super) struct InboundRequest {
    pub(super) caller: Caller,
    /// For a Vote request, the epoch and the candidate.
    pub(super) vote: Option<(i32, ReplicaKey)>,
    pub(super) future: Pin<Box<dyn Future<Output = RpcResponse> + Send>>,
}

fn make_directory_id(id: i32, disk_index: usize, generation: u8) -> Uuid {
    let mut bytes = [generation; 16];
    bytes[0] = u8::try_from(id).unwrap();
    bytes[14] = u8::try_from(disk_index).unwrap();
    bytes[15] = 7;
    Uuid::from_bytes(bytes)
}

pub(super) fn endpoint(id: i32) -> VoterEndpoint {
    VoterEndpoint { name: "CONTROLLER".into(), host: Str::from(format!("node-{id}")), port: 9093 }
}

pub(super) fn node_of(host: &str) -> i32 {
    host.strip_prefix("node-").and_then(|id| id.parse().ok()).expect("the host of a simulated node")
}

impl Node {
    pub(super) fn new(id: i32, settings: &Settings) -> Self {
        let mut node = Self {
            id,
            clock: NodeClock::default(),
            disks: (0..settings.directories).map(|disk_index| LogDisk::new(id, disk_index)).collect(),
            incarnation: 0,
            process: None,
            restart_at: 0,
            drops_packets: false,
            paused_until: 0,
            disk_full_until: 0,
            due: 0,
        };
        (0..settings.directories).for_each(|disk_index| node.format(settings, disk_index, true));
        node
    }

    pub(super) fn key(&self) -> ReplicaKey {
        ReplicaKey::new(self.id, self.metadata_directory_id())
    }

    /// The ID of the metadata log directory.
    pub(super) fn metadata_directory_id(&self) -> Uuid {
        self.disks[0].id
    }

    /// Whether a disk is full or has failed, so that I/O errors are expected.
    pub(super) fn has_disk_fault(&self) -> bool {
        self.disk_full_until > 0 || self.disks.iter().any(LogDisk::is_broken)
    }

    /// The indexes of the disks that have a directory for the partition.
    pub(super) fn disks_with(&self, name: &str) -> Vec<usize> {
        let has = |disk_index: &usize| self.disks[*disk_index].has_directory(name);
        (0..self.disks.len()).filter(has).collect()
    }

    /// Replaces a disk with an empty one that has a new directory ID.
    pub(super) fn replace_disk(&mut self, settings: &Settings, disk_index: usize) {
        let disk = &mut self.disks[disk_index];
        disk.generation += 1;
        disk.id = make_directory_id(self.id, disk_index, disk.generation);
        disk.broken_until = 0;
        self.format(settings, disk_index, false);
    }

    /// Creates an empty disk, formatted as by `kafka-storage format`.
    fn format(&mut self, settings: &Settings, disk_index: usize, first: bool) {
        let disk = FaultyDisk::in_memory();
        let root = self.disks[disk_index].path.clone();
        self.disks[disk_index].disk = disk.clone();
        disk.create_dir_all(&root).unwrap();
        if disk_index > 0 {
            return disk.make_durable();
        }

        let mut records = Bootstrap::default();
        if settings.elr {
            records.records.push(bootstrap::feature_level(features::ELIGIBLE_LEADER_REPLICAS, 1));
        }
        if let level @ 1.. = settings.transaction_version {
            records.records.push(bootstrap::feature_level(features::TRANSACTION_VERSION, level));
        }
        bootstrap::write(&disk, &root, &records, 1).unwrap();

        if first && self.id <= settings.voters {
            let voter = |id| Voter::standalone(id, make_directory_id(id, 0, 1), vec![endpoint(id)]);
            let voters = (1..=settings.voters).fold(VoterSet::default(), |set, id| set.with(voter(id)));
            bootstrap::write_initial_voters(&disk, &root, &voters, 1).unwrap();
        }
        disk.make_durable();
    }

    /// Sets this thread's clocks to the node's time.
    pub(super) fn set_clock(&self, now: i64) {
        clock::set(Some((TimestampMs(self.clock.wall(now)), self.clock.monotonic(now))));
    }

    /// Starts the node's process.
    pub(super) fn start(&mut self, settings: &Settings, now: i64) -> Result<(), String> {
        self.incarnation += 1;
        self.set_clock(now);
        let config = Arc::new(self.config(settings));

        let mut incarnation = [9; 16];
        incarnation[0] = u8::try_from(self.id).unwrap();
        incarnation[8..].copy_from_slice(&self.incarnation.to_be_bytes());
        let incarnation_id = Uuid::from_bytes(incarnation);
        let identity = ControllerIdentity {
            cluster_id: CLUSTER.into(),
            directory_id: self.metadata_directory_id(),
            incarnation_id,
        };

        let previous_epoch = self.previous_epoch().map_err(|error| error.to_string())?;
        let registration = BrokerRegistration {
            id: self.id,
            incarnation_id,
            endpoints: BrokerRegistration::endpoints(&config.advertised_listeners),
            rack: None,
            log_dirs: self.disks.iter().filter(|disk| !disk.is_broken()).map(|disk| disk.id).collect(),
            previous_epoch,
        };

        let controller_settings =
            ControllerSettings { config: Arc::clone(&config), identity, links: InterNodeSettings::default() };
        let disk = Arc::new(self.disks[0].disk.clone());
        let controller =
            SimulatedController::open(controller_settings, disk).map_err(|error| error.to_string())?;

        let checked_offsets = (-1, controller.quorum().next_offset());
        self.process = Some(NodeProcess {
            config,
            controller,
            membership: BrokerMembership::new(registration.request(CLUSTER.into())),
            desired: DesiredBrokerState::default(),
            force_stop_at: 0,
            heartbeat_in_flight: false,
            heartbeat_at: 0,
            broker: None,
            calls: BTreeMap::new(),
            next_call: 0,
            inbound: Vec::new(),
            shutdown_allowed_at: None,
            removed_since: None,
            checked_offsets,
        });
        (self.due, self.drops_packets) = (now, false);
        Ok(())
    }

    /// Whether the directory is online and its disk is healthy.
    pub(super) fn is_healthy(&self, directory: &LogDirectory) -> bool {
        !directory.is_offline()
            && self.disks.iter().any(|disk| disk.path == directory.path() && !disk.is_broken())
    }

    /// The broker epoch of the clean shutdown markers, or -1 unless all directories agree.
    fn previous_epoch(&self) -> Result<i64, LogError> {
        let mut epochs = Vec::new();
        for disk in &self.disks {
            let marker = if disk.is_broken() { None } else { CleanShutdown::read(&disk.disk, &disk.path)? };
            epochs.push(marker.map_or(-1, |marker| marker.broker_epoch));
        }

        epochs.dedup();
        Ok(if let [same] = epochs.as_slice() { *same } else { -1 })
    }

    /// The log directories in the state that a starting broker would find.
    pub(super) fn log_directories(&self) -> Vec<Arc<LogDirectory>> {
        let failures = Arc::new(Notify::new());
        let open = |log_disk: &LogDisk| {
            let disk: Arc<dyn Disk> = Arc::new(log_disk.disk.clone());
            let file_system = FileSystem::new(Arc::clone(&disk), &log_disk.path, Some(0));
            let path = log_disk.path.clone();
            let failures = Arc::clone(&failures);
            if log_disk.is_broken() {
                LogDirectory::failed(path, disk, file_system, failures)
            } else {
                LogDirectory::new(path, log_disk.id, disk, file_system, failures)
            }
        };
        self.disks.iter().map(open).collect()
    }

    fn config(&self, settings: &Settings) -> Config {
        let paths: Vec<String> = self.disks.iter().map(|disk| disk.path.display().to_string()).collect();
        let id = self.id.to_string();
        let paths = paths.join(",");
        let is_voter = self.id <= settings.voters;
        let servers: Vec<String> = (1..=settings.voters).map(|id| format!("node-{id}:9093")).collect();
        let servers = servers.join(",");
        let mut listeners = format!("PLAINTEXT://node-{id}:9092");
        if is_voter {
            listeners += &format!(",CONTROLLER://node-{id}:9093");
        }

        let durable = settings.fsyncs_before_ack && settings.scenario != super::Scenario::CountUnsynced;
        let overrides = [
            ("process.roles", if is_voter { "broker,controller" } else { "broker" }),
            ("node.id", &*id),
            ("log.dirs", &*paths),
            ("listeners", &*listeners),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.bootstrap.servers", &*servers),
            ("min.insync.replicas", "2"),
            ("log.roll.ms", "15000"),
            ("log.initial.task.delay.ms", "5000"),
            ("log.retention.check.interval.ms", "5000"),
            (
                "log.flush.offset.checkpoint.interval.ms",
                if settings.checkpoints_rarely { "60000" } else { "5000" },
            ),
            ("log.flush.start.offset.checkpoint.interval.ms", "5000"),
            ("replica.lag.time.max.ms", "4000"),
            ("replica.fetch.max.bytes", "4000"),
            ("replica.fetch.backoff.ms", "500"),
            ("num.replica.fetchers", if self.id == 2 { "2" } else { "1" }),
            ("num.recovery.threads.per.data.dir", "1"),
            ("group.initial.rebalance.delay.ms", "500"),
            ("group.consumer.session.timeout.ms", "6000"),
            ("group.consumer.heartbeat.interval.ms", "1000"),
            ("group.share.session.timeout.ms", "6000"),
            ("group.share.heartbeat.interval.ms", "1000"),
            ("group.streams.session.timeout.ms", "6000"),
            ("group.streams.heartbeat.interval.ms", "1000"),
            ("group.streams.num.standby.replicas", "1"),
            ("leader.imbalance.check.interval.seconds", "10"),
            ("log.flush.interval.messages", if durable { "1" } else { "1000000" }),
            // Small enough that even these short logs get checkpoints from which crash recovery can resume.
            ("ottla.log.flush.bytes", if durable { "16" } else { "4096" }),
        ];
        Config::from_overrides(&overrides).expect("a valid configuration")
    }
}

impl LogDisk {
    fn new(id: i32, disk_index: usize) -> Self {
        let path = PathBuf::from(if disk_index == 0 {
            format!("/node-{id}")
        } else {
            format!("/node-{id}-{disk_index}")
        });
        let id = make_directory_id(id, disk_index, 1);
        Self { disk: FaultyDisk::in_memory(), path, id, generation: 1, broken_until: 0 }
    }

    pub(super) fn is_broken(&self) -> bool {
        self.broken_until > 0
    }

    /// Makes all I/O fail.
    pub(super) fn fail(&mut self, until: i64) {
        self.broken_until = until;
        self.disk.set_failed_dir(Some(self.disk.root()));
    }

    /// Ends the failure. The data is intact.
    pub(super) fn repair(&mut self) {
        self.broken_until = 0;
        self.disk.set_failed_dir(None);
    }

    /// Whether the disk has a directory with this name. False while the disk is broken.
    fn has_directory(&self, name: &str) -> bool {
        self.disk.len(&self.path.join(name)).is_ok_and(|len| len.is_some())
    }
}

impl NodeProcess {
    /// The process's next deadline, in monotonic ms.
    pub(super) fn next_deadline(&self) -> i64 {
        let mut due = self.controller.next_deadline();
        if !self.heartbeat_in_flight {
            due = due.min(self.heartbeat_at);
        }
        self.broker.as_ref().map_or(due, |broker| due.min(broker.next_deadline()))
    }
}
