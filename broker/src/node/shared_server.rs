//! The components shared by the broker and controller roles: storage directories, quorum membership and the
//! controller listeners.

use std::sync::{Arc, Weak};
use std::time::Duration;

use ottla_common::clock;
use ottla_common::random_uuid;
use ottla_controller::{ControllerError, ControllerHandle, ControllerIdentity, ControllerSettings};
use ottla_log::LogError;
use ottla_log::disk::{BoundedDisk, Disk};
use ottla_quorum::{DiskReserve, QuorumError};
use ottla_security::{AccessError, SecurityState};
use ottla_wire::ErrorCode;
use tokio::sync::Notify;
use tracing::{error, info, warn};

use super::control::ControlRuntimes;
use crate::admin;
use crate::api::controllers::{self, ControllerServer};
use crate::broker::NodeContext;
use crate::config::Config;
use crate::net::{BindError, ConnectionLimits, Listener, UnknownHost};
use crate::partition::LogDirectory;
use crate::quota::Quotas;
use crate::storage::{self, Directories, FileSystem, StorageError};
use crate::telemetry::loggers::Loggers;

/// How often keys, certificates and the security file are reloaded.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// An error that prevents a node from starting.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// `meta.properties` does not match this node, or cannot be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The files of a log directory cannot be used.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The metadata log cannot be used.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// The active controller permanently rejected this broker's registration.
    #[error(
        "the controller rejected this broker's registration: {0}. Check the cluster ID, the controllers' \
         addresses and this broker's release"
    )]
    Registration(ErrorCode),
    /// This node's controller has failed.
    #[error("controller: {0}")]
    Controller(#[from] ControllerError),
    /// The settings of backup or restore are invalid.
    #[error(transparent)]
    Backup(#[from] ottla_backup::BackupError),
    /// The configured backup cannot be restored.
    #[error("{prefix}{0}", prefix = ottla_backup::RESTORE_FAILURE_PREFIX)]
    Restore(ottla_backup::BackupError),
    /// Tiered storage cannot start.
    #[error(transparent)]
    Tiering(#[from] crate::tiering::TieringStartError),
    /// A listener's address cannot be bound.
    #[error(transparent)]
    Listen(#[from] BindError),
    /// Keys, certificates or the security file cannot be used.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// A host in the connection limits cannot be resolved.
    #[error(transparent)]
    UnknownHost(#[from] UnknownHost),
    /// The HTTP address cannot be bound.
    #[error("ottla.http.listener: {0}")]
    Http(std::io::Error),
    /// The address of the admin port cannot be bound.
    #[error("ottla.admin.listener: {0}")]
    Admin(std::io::Error),
    /// The OS random number generator or a startup thread failed.
    #[error("{0}")]
    System(#[from] std::io::Error),
}

impl StartError {
    /// Whether another process, which may be about to exit, has locked a log directory.
    pub fn is_locked(&self) -> bool {
        matches!(self, Self::Storage(StorageError::Locked(_)))
    }

    /// Whether a disk is full, so that startup can be retried once there is space.
    pub fn is_no_space(&self) -> bool {
        match self {
            Self::Storage(error) => error.is_no_space(),
            Self::Log(error) => error.is_no_space(),
            Self::Quorum(error) | Self::Controller(ControllerError::Quorum(error)) => error.is_no_space(),
            _ => false,
        }
    }
}

/// The components that start before the broker, like Kafka's class of the same name. The controller listeners
/// already serve at this stage, because no broker can start without the quorum.
pub(super) struct SharedServer {
    pub(super) storage: NodeStorage,
    pub(super) settings: ControllerSettings,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) context: Arc<NodeContext>,
    pub(super) control: ControlRuntimes,
    pub(super) server: ControllerServer,
    pub(super) http: Option<tokio::net::TcpListener>,
    pub(super) admin: Option<tokio::net::TcpListener>,
}

impl SharedServer {
    /// Locks the directories, reads the node's identity, binds sockets, and opens the quorum.
    ///
    /// # Errors
    /// Returns the first startup error. Nothing is left running.
    pub(super) async fn new(
        config: Config,
        disk: Arc<dyn Disk>,
        loggers: Arc<Loggers>,
    ) -> Result<Self, StartError> {
        let disk: Arc<dyn Disk> = Arc::new(BoundedDisk::new(disk, storage::descriptors::log_files()));
        check_hosts(&config).await?;
        let access = SecurityState::load(&config)?;
        let storage = open_storage(&config, &disk)?;

        let control = ControlRuntimes::new()?;
        let has_authorizer = access.config().authorizer.is_some();
        let http = bind_http(&config, has_authorizer, &control).await.map_err(StartError::Http)?;
        let (config, listeners) = bind_controller(config, &control).await?;
        let config = Arc::new(config);
        let identity = storage.identity.clone();
        let settings =
            ControllerSettings { config: Arc::clone(&config), identity, links: access.inter_node.clone() };
        let admin = bind_admin(&config, &control).await.map_err(StartError::Admin)?;

        let controller = ControllerHandle::start(
            settings.clone(),
            Arc::clone(&disk),
            storage.disk_reserve(),
            control.handle(),
        )?;
        let context = Arc::new(NodeContext {
            cluster_id: storage.identity.cluster_id.clone(),
            node_id: config.node_id,
            controller,
            quotas: Arc::new(Quotas::new(&config.quotas)),
            loggers,
            metrics: Arc::default(),
            access: Arc::new(access),
            config,
        });

        control.handle().spawn(reload_security_files(Arc::downgrade(&context)));
        let server = controllers::start(Arc::clone(&context), listeners, &control.handle());
        Ok(Self { storage, settings, disk, context, control, server, http, admin })
    }

    /// Closes the quorum after a failed startup. The metadata log is released when this returns.
    pub(super) async fn abort(self) {
        // The caller's startup error is more useful than an error from stopping.
        drop(self.context.controller.stop().await);
    }
}

/// Periodically reloads the node's security files, until the runtime or the node is dropped.
async fn reload_security_files(node: Weak<NodeContext>) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(node) = node.upgrade().filter(|node| node.access.has_files()) else { return };
        if tokio::task::spawn_blocking(move || node.access.reload())
            .await
            .is_err_and(|error| error.is_panic())
        {
            error!(
                "internal error: reloading certificates and security files panicked, so changes to them \
                 may not be in effect; retrying. Please report this bug"
            );
        }
    }
}

/// The node's directories and identity.
pub(super) struct NodeStorage {
    pub(super) locked_dirs: Directories,
    pub(super) identity: ControllerIdentity,
    pub(super) directories: Vec<Arc<LogDirectory>>,
    pub(super) file_systems: Vec<Arc<FileSystem>>,
    pub(super) failures: Arc<Notify>,
    /// The file system that holds the metadata log.
    metadata: Arc<FileSystem>,
}

impl NodeStorage {
    /// The space reserved on the metadata log's file system, so that a vote can be persisted when the disk is
    /// full.
    fn disk_reserve(&self) -> DiskReserve {
        let file_system = Arc::clone(&self.metadata);
        DiskReserve::new(move || file_system.check_space())
    }
}

/// Binds the health and metrics listener. Two nodes on one host have the same default port, so the second
/// runs without the listener.
async fn bind_http(
    config: &Config,
    has_authorizer: bool,
    control: &ControlRuntimes,
) -> std::io::Result<Option<tokio::net::TcpListener>> {
    if has_authorizer && !config.publishes_names_in_metrics() {
        info!(
            "because an authorizer is enabled, other hosts cannot read the metrics of topics, groups and \
             clients; set ottla.http.listener=:9404 to serve them without a login"
        );
    }

    let address = config.http_address(has_authorizer);
    let bound = control.acceptor().spawn(async move { admin::bind(address.as_ref()).await });
    match bound.await.map_err(std::io::Error::other)? {
        Err(error) if config.default_ports.http => {
            let port = config.http.as_ref().map_or(0, |(_, port)| *port);
            warn!(%error, port, "health and metrics endpoints are disabled: set ottla.http.listener to a free port, or leave it empty");
            Ok(None)
        }
        bound => bound,
    }
}

/// Binds the controller listeners. Returns the configuration, which changes if the default port is not
/// bound.
async fn bind_controller(
    mut config: Config,
    control: &ControlRuntimes,
) -> Result<(Config, Vec<Listener>), BindError> {
    if config.closes_controller_listener {
        // Another node on this host may listen on the default port.
        config.use_ephemeral_controller_port();
        return Ok((config, Vec::new()));
    }

    let bound = controllers::bind(&config, &control.handle()).await;
    let listeners = match bound {
        Err(error) if config.default_ports.controller && error.is_address_in_use() => {
            warn!(%error, "the default controller port is in use; using a free port, since no other node connects to it");
            config.use_ephemeral_controller_port();
            controllers::bind(&config, &control.handle()).await?
        }
        bound => bound?,
    };
    Ok((config, listeners))
}

/// Binds the admin port on the quorum's runtime, so that client load cannot delay its responses.
async fn bind_admin(
    config: &Arc<Config>,
    control: &ControlRuntimes,
) -> std::io::Result<Option<tokio::net::TcpListener>> {
    let config = Arc::clone(config);
    let bound = control.handle().spawn(async move { admin::bind(config.admin.listener.as_ref()).await });
    bound.await.map_err(std::io::Error::other)?
}

/// Every host in the connection limits must resolve, as in Kafka.
async fn check_hosts(config: &Config) -> Result<(), StartError> {
    let network = config.network.clone();
    let resolve = move || ConnectionLimits::resolve(&network).1;
    let unknown = tokio::task::spawn_blocking(resolve).await.map_err(std::io::Error::other)?;
    unknown.into_iter().next().map_or(Ok(()), |host| Err(host.into()))
}

/// Locks the log directories, formats empty ones if configured, and reads the node's identity.
fn open_storage(config: &Config, disk: &Arc<dyn Disk>) -> Result<NodeStorage, StartError> {
    let locked_dirs = Directories::open(config, &**disk, clock::now())?;
    let failures = Arc::new(Notify::new());
    let paths: Vec<_> = locked_dirs.all.iter().map(|entry| entry.path.clone()).collect();
    let file_systems = FileSystem::for_directories(disk, &paths, config.log.disk_reserve_bytes);
    for file_system in file_systems.iter() {
        file_system.check_space_at_startup();
    }

    let readable = locked_dirs.all.iter().zip(&file_systems);
    let for_data = readable.filter(|(entry, _)| config.log_dirs.contains(&entry.path));
    let mut directories: Vec<_> = for_data
        .map(|(entry, file_system)| {
            let disk = Arc::clone(disk);
            let file_system = Arc::clone(file_system);
            LogDirectory::new(entry.path.clone(), entry.id, disk, file_system, Arc::clone(&failures))
        })
        .collect();

    for (path, reason) in &locked_dirs.failed {
        error!(directory = %path.display(), %reason, "log directory is unusable; continuing with the \
            remaining directories (see docs/operations/disks.md#recover-from-a-failed-disk)");
        let file_system = FileSystem::new(Arc::clone(disk), path, Some(0));
        directories.push(LogDirectory::failed(
            path.clone(),
            Arc::clone(disk),
            file_system,
            Arc::clone(&failures),
        ));
    }

    let identity = ControllerIdentity {
        cluster_id: locked_dirs.cluster_id.clone(),
        directory_id: locked_dirs.metadata_id,
        incarnation_id: random_uuid()?,
    };

    let metadata_index = locked_dirs.all.iter().position(|entry| entry.id == locked_dirs.metadata_id);
    let metadata = metadata_index.and_then(|at| file_systems.get(at)).cloned();
    let metadata =
        metadata.unwrap_or_else(|| FileSystem::new(Arc::clone(disk), &config.metadata_log_dir, None));

    let mut distinct: Vec<Arc<FileSystem>> = Vec::new();
    for file_system in file_systems {
        if !distinct.iter().any(|known| Arc::ptr_eq(known, &file_system)) {
            distinct.push(file_system);
        }
    }

    Ok(NodeStorage { locked_dirs, identity, directories, file_systems: distinct, failures, metadata })
}
