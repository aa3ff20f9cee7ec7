//! The startup sequence of a node with the broker role.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use ottla_backup::BackupError;
use ottla_common::clock;
use ottla_controller::{
    BrokerRegistration, ControllerChannel, ControllerConnections, ControllerError, ControllerHandle,
    ControllerIdentity, ControllerSettings, maintain_controller_registration, probe_brokers_on_failover,
};
use ottla_log::LogError;
use ottla_log::checkpoint::CleanShutdown;
use ottla_log::disk::{Disk, StdDisk};
use ottla_quorum::image::MetadataImage;
use ottla_wire::Str;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::info;

use super::control::ControlRuntimes;
use super::coordinators;
use super::disk_watchdog::watch_disks;
use super::monitor;
use super::shared_server::{NodeStorage, SharedServer, StartError};
use crate::admin;
use crate::api::controllers::ControllerServer;
use crate::backup::{BackupService, BackupSetup, UPLOAD_TIMEOUT};
use crate::broker::NodeContext;
use crate::broker::{
    AppliedMetadata, Broker, Lifecycle, ProducerIds, RecentlyFencedBrokers, TopicCreationAttempts, lifecycle,
    log_invalid_configs,
};
use crate::cleaner::LogCleaner;
use crate::client_metrics::ClientMetrics;
use crate::cluster_client::{ClusterClients, FreshMetadata};
use crate::config::Config;
use crate::configuration::current_config;
use crate::fetch_session::FetchSessionCache;
use crate::net::{
    BindError, BoundSocket, ConnectionLimits, ConnectionSlots, Listener, MemoryBudget, ServiceResources,
    SocketOptions,
};
use crate::partition::{BackgroundTask, ImportTier, LogDirectory, ReplicaManager};
use crate::replication::{Connections, Replication, propose};
use crate::share_leader::SharePartitionManager;
use crate::storage::{Directories, FileSystem};
use crate::telemetry::loggers::Loggers;
use crate::tiering::TieringRuntime;
use crate::transaction_rpc::{LeadershipCheck, MarkerSender, Verifier};

/// The timeout of the broker's own requests to the active controller.
pub(super) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout of forwarded client requests, like Kafka's `controller.socket.timeout.ms`.
const FORWARDING_TIMEOUT: Duration = Duration::from_secs(30);

/// A running node.
#[derive(Debug)]
pub struct Node {
    pub(super) broker: Arc<Broker>,
    pub(super) server: ControllerServer,
    pub(super) tasks: TaskTracker,
    pub(super) connections: TaskTracker,
    pub(super) failed: CancellationToken,
    control: ControlRuntimes,
    _tiering: Option<Box<TieringRuntime>>,
    /// The directories stay locked until the node is gone.
    _directories: Directories,
    addresses: Vec<(crate::config::ListenerName, std::net::SocketAddr)>,
    http: Option<std::net::SocketAddr>,
    admin: Option<std::net::SocketAddr>,
}

/// Starts a node. In order, it locks the directories, reads its identity, binds sockets, joins the quorum,
/// registers, opens the logs, applies the metadata and accepts clients.
///
/// Startup waits for these disk writes in sequence:
/// - `quorum-state` (the file and its directory entry), so that no epoch has two leaders;
/// - the metadata log, which must commit the new epoch, then the registration, whose offset is the broker
///   epoch, and then the unfencing, after which clients discover this leader;
/// - concurrently with the registration, the removal of the clean shutdown marker, which must be gone before
///   any log is written to.
///
/// Opening a cleanly closed log needs no write.
///
/// # Errors
/// Returns the first startup error. Nothing is left running.
pub fn start(config: Config) -> StartFuture {
    start_with_disk(config, Arc::new(StdDisk))
}

/// The startup future. It is boxed, like that of [`Node::stop`], because otherwise every crate that awaits it
/// would compile the whole node again.
pub type StartFuture = BoxFuture<'static, Result<Node, StartError>>;

/// Like [`start`], with a custom `Disk` implementation.
///
/// # Errors
/// As [`start`].
pub fn start_with_disk(config: Config, disk: Arc<dyn Disk>) -> StartFuture {
    Box::pin(start_node(config, disk, Arc::default()))
}

/// Like [`start`], with `loggers` controlling the process's log levels.
///
/// # Errors
/// As [`start`].
pub fn start_with_loggers(config: Config, loggers: Arc<Loggers>) -> StartFuture {
    Box::pin(start_node(config, Arc::new(StdDisk), loggers))
}

async fn start_node(config: Config, disk: Arc<dyn Disk>, loggers: Arc<Loggers>) -> Result<Node, StartError> {
    let stores = (TieringRuntime::open(&config.remote_storage)?, BackupSetup::open(&config)?);
    let shared = SharedServer::new(config, disk, loggers).await?;
    let listeners = match bind(&shared.context).await {
        Ok(listeners) => listeners,
        Err(error) => {
            shared.abort().await;
            return Err(error.into());
        }
    };

    let controller = shared.context.controller.clone();
    let started = tokio::select! {
        started = start_broker(shared, listeners, stores) => started,
        () = controller.stopped() => Err(ControllerError::Stopped.into()),
    };
    if started.is_err() {
        // Release the metadata log for the next attempt. The startup error is more useful than an error from
        // stopping.
        drop(controller.stop().await);
    }

    let (node, restore_error) = started?;
    let Some(restore_error) = restore_error else { return Ok(node) };
    node.stop().await;
    Err(StartError::Restore(restore_error))
}

/// Starts the broker once the quorum is open. If a restore fails, returns the error along with the node,
/// which the caller must stop.
async fn start_broker(
    shared: SharedServer,
    listeners: Vec<BoundSocket>,
    (tiering, backup): (Option<TieringRuntime>, BackupSetup),
) -> Result<(Node, Option<BackupError>), StartError> {
    let started_at = Instant::now();
    let SharedServer { storage, settings, disk, context, control, server, http, admin } = shared;
    let config = &settings.config;
    let controller = context.controller.clone();
    let NodeStorage { mut locked_dirs, identity, directories, file_systems, failures, .. } = storage;

    let addresses =
        listeners.iter().filter_map(|socket| Some((socket.name().clone(), socket.local_addr().ok()?)));
    let addresses = addresses.chain(server.addresses().iter().cloned()).collect();
    let http_address = http.as_ref().and_then(|listener| listener.local_addr().ok());
    let admin_address = admin.as_ref().and_then(|listener| listener.local_addr().ok());

    let admin_service = admin::AdminService::new(Arc::clone(&context), directories.clone());
    let tasks = TaskTracker::new();
    let stopping = CancellationToken::new();
    let shared_admin = Arc::default();
    // Stops the tasks if the start fails below.
    let cancel_on_error = stopping.clone().drop_guard();
    if let Some(http) = http {
        tasks.spawn_on(admin::serve(http, Arc::clone(&shared_admin), stopping.clone()), control.acceptor());
    }
    if let Some(admin) = admin {
        tasks.spawn_on(admin_service.clone().serve(admin, stopping.clone()), &control.handle());
    }

    // Write to the directories only now, so that they stay untouched if their metadata is rejected.
    locked_dirs.write_missing_meta_properties(&*disk)?;
    let registration = registration(&context.access.config(), &identity, &directories, &listeners)?;
    let request = registration.request(identity.cluster_id.clone());

    // An active controller has all committed metadata, so the logs can be opened while the broker registers.
    // Later changes are applied like any others. The only controller of a cluster is active by now.
    let early_loader =
        controller.is_active().then(|| LogLoader::spawn(&context, directories.clone(), controller.image()));

    let client_id = Str::from(format!("broker-{}", config.node_id));
    let channel = ControllerChannel::new(controller.clone(), client_id, CONTROLLER_TIMEOUT);
    let interval = lifecycle::heartbeat_interval(config);
    let lifecycle = Lifecycle::start(&control.handle(), channel.clone(), request, interval);
    let broker_epoch = lifecycle.wait_until_registered().await.map_err(StartError::Registration)?;

    let loading = match early_loader {
        Some(early_loader) => early_loader,
        None => LogLoader::spawn(
            &context,
            directories,
            wait_for_registration_image(&controller, broker_epoch).await,
        ),
    };
    let loaded = loading.join().await?;

    let member = Membership { context, channel, lifecycle };
    let broker = assemble(&identity, loaded, member, (tiering.as_ref(), backup), &tasks, stopping);
    file_systems.iter().for_each(|file_system| file_system.check_space());
    let node = Node {
        broker,
        server,
        control,
        _tiering: tiering.map(Box::new),
        _directories: locked_dirs,
        tasks,
        connections: TaskTracker::new(),
        failed: CancellationToken::new(),
        addresses,
        http: http_address,
        admin: admin_address,
    };

    // From here on the probes report the broker.
    drop(shared_admin.set(admin::Admin::for_broker(&node.broker)));
    admin_service.set_broker(&node.broker);
    node.spawn_background(failures, file_systems);
    node.spawn_controller_tasks(settings);
    node.broker.wait_for_latest_metadata().await;

    // Listen before the broker is unfenced: other brokers send clients here as soon as it is.
    let listen = |bound_socket: BoundSocket| bound_socket.listen_on(node.control.acceptor());
    let listeners = listeners.into_iter().map(listen).collect::<Result<_, _>>()?;
    node.broker.lifecycle.unfence().await;
    node.broker.wait_for_latest_metadata().await;

    if let Err(error) = node.broker.backup.restore_cluster().await {
        cancel_on_error.disarm();
        return Ok((node, Some(error)));
    }
    node.broker.wait_for_latest_metadata().await;

    node.serve(listeners);
    node.broker.backup.start_coordinator();
    node.broker.cleaner.start()?;
    node.broker.ready.store(true, Ordering::Release);
    cancel_on_error.disarm();

    info!(node = node.broker.node_id, cluster = %node.broker.cluster_id, took = ?started_at.elapsed(), "broker started");
    Ok((node, None))
}

/// Waits for the metadata that contains the broker's registration. An older image may be missing committed
/// changes.
async fn wait_for_registration_image(controller: &ControllerHandle, broker_epoch: i64) -> Arc<MetadataImage> {
    let mut changes = controller.image_changes();
    match changes.wait_for(|image| image.offset() >= broker_epoch).await {
        Ok(image) => Arc::clone(&image),
        // The controller has failed, so the start fails, too.
        Err(_) => controller.image(),
    }
}

async fn bind(node: &NodeContext) -> Result<Vec<BoundSocket>, BindError> {
    let config = &node.config;
    let mut bound = Vec::new();
    let for_clients =
        |listener: &&crate::config::Listener| !config.controller_listener_names.contains(&listener.name);
    let has_one_listener = config.listeners.iter().filter(for_clients).count() == 1;

    for listener in config.listeners.iter().filter(for_clients) {
        let name = listener.name.clone();
        let options = SocketOptions::of(config);
        let mut socket = BoundSocket::bind(name, &listener.host, listener.port, options).await?;
        if !has_one_listener && listener.name == config.inter_broker_listener_name {
            socket.protect();
        }
        bound.push(socket);
    }
    Ok(bound)
}

fn registration(
    config: &Config,
    identity: &ControllerIdentity,
    directories: &[Arc<LogDirectory>],
    bound: &[BoundSocket],
) -> Result<BrokerRegistration, LogError> {
    let mut endpoints = BrokerRegistration::endpoints(&config.advertised_listeners);
    for endpoint in endpoints.iter_mut().filter(|endpoint| endpoint.port == 0) {
        // With port 0 the OS chose the port, so advertise the actual one.
        let socket = bound.iter().find(|listener| listener.name().as_str() == &*endpoint.name);
        endpoint.port =
            socket.and_then(|listener| listener.local_addr().ok()).map_or(0, |address| address.port());
    }

    Ok(BrokerRegistration {
        id: config.node_id,
        incarnation_id: identity.incarnation_id,
        endpoints,
        rack: config.rack.as_deref().map(Str::from),
        log_dirs: directories.iter().filter(|dir| !dir.is_offline()).map(|dir| dir.id()).collect(),
        previous_epoch: previous_epoch(directories)?,
    })
}

/// The broker epoch under which all log directories were closed cleanly; -1 if one was not, or is offline
/// (KIP-966).
fn previous_epoch(directories: &[Arc<LogDirectory>]) -> Result<i64, LogError> {
    let mut epochs = Vec::new();
    for directory in directories {
        let marker = match directory.is_offline() {
            true => None,
            false => CleanShutdown::read(&**directory.disk(), directory.path())?,
        };
        epochs.push(marker.map_or(-1, |marker| marker.broker_epoch));
    }

    epochs.dedup();
    Ok(if let [same] = epochs.as_slice() { *same } else { -1 })
}

/// The logs and configuration loaded for a metadata image.
struct LoadedState {
    image: Arc<MetadataImage>,
    partitions: Arc<ReplicaManager>,
    current_config: Config,
}

/// Opens the logs that an image assigns to this broker. From then on a crash counts as an unclean shutdown.
struct LogLoader(JoinHandle<Result<LoadedState, LogError>>);

impl LogLoader {
    fn spawn(
        context: &Arc<NodeContext>,
        directories: Vec<Arc<LogDirectory>>,
        image: Arc<MetadataImage>,
    ) -> Self {
        let context = Arc::clone(context);
        Self(tokio::task::spawn_blocking(move || {
            log_invalid_configs(&MetadataImage::default(), &image, &context.config);
            let current_config = current_config(&context.config, &image);
            context.access.configure(image.configs.broker(context.node_id));
            context.quotas.set(&image.security);
            let partitions = load(Arc::clone(&context.config), directories, &image)?;
            Ok(LoadedState { image, partitions, current_config })
        }))
    }

    async fn join(self) -> Result<LoadedState, StartError> {
        Ok(self.0.await.map_err(std::io::Error::other)??)
    }
}

/// The broker's handles for communicating with the controller.
struct Membership {
    context: Arc<NodeContext>,
    channel: ControllerChannel,
    lifecycle: Lifecycle,
}

/// Builds the broker from the loaded state.
fn assemble(
    identity: &ControllerIdentity,
    loaded: LoadedState,
    member: Membership,
    (tiering, backup): (Option<&TieringRuntime>, BackupSetup),
    tasks: &TaskTracker,
    stopping: CancellationToken,
) -> Arc<Broker> {
    let Membership { context, channel, lifecycle } = member;
    let LoadedState { image, partitions, current_config } = loaded;
    let config = &context.config;
    let seed = u64::from_be_bytes(*identity.incarnation_id.as_bytes().first_chunk().unwrap_or(&[0; 8]));
    let (verifier, markers, leadership_check) = transaction_rpc(&context, &current_config, seed);
    let cleaner = LogCleaner::new(Arc::clone(&partitions), current_config.cleaner.clone());

    let groups = coordinators::groups(config);
    groups.apply(&image, &partitions);
    let transactions = coordinators::transactions(config, markers.clone());
    transactions.apply(&image, &partitions);
    let share_partitions = share_partition_manager(&context, channel.clone(), &partitions, &image);

    let replication =
        replication(config, &context.controller, &partitions, tasks).with_broker_epoch(lifecycle.epoch());
    replication.apply(&MetadataImage::empty(identity.cluster_id.clone()), &image);

    lifecycle.set_metadata_offset(image.offset(), false);
    lifecycle.cordon(partitions.cordoned_dirs());

    let slots = usize::try_from(config.fetch.session_slots).unwrap_or(0);
    let client_id = Str::from(format!("broker-{}-forwarding", config.node_id));
    let forwarding = ControllerChannel::new(context.controller.clone(), client_id, FORWARDING_TIMEOUT);

    let tiering = tiering.map(|runtime| {
        let clients = cluster_clients(
            &context,
            channel.clone(),
            broker_connections(config, &context.controller, "tiering"),
        );
        runtime.start(&current_config.remote_storage, Arc::clone(&partitions), clients, stopping.clone())
    });

    let connections = broker_connections_with_timeout(config, &context.controller, "backup", UPLOAD_TIMEOUT);
    let clients = cluster_clients(&context, channel.clone(), connections);
    let backup = BackupService::start(
        backup,
        clients,
        tiering.clone().map(|storage| -> Arc<dyn ImportTier> { storage }),
        (Arc::clone(&partitions), Arc::clone(&image)),
        (tasks.clone(), stopping.clone()),
    );

    let resources = ServiceResources {
        memory: memory(&current_config, &partitions),
        connections: ConnectionSlots::new(ConnectionLimits::of(&current_config.network)),
        quotas: Arc::clone(&context.quotas),
        metrics: Arc::clone(&context.metrics),
        stopping,
    };
    let broker = Arc::new(Broker {
        producer_ids: ProducerIds::new(config.node_id, lifecycle.epoch(), channel.clone()),
        remote_controller: Arc::new(ControllerConnections::new(forwarding)),
        node: context,
        channel,
        lifecycle,
        replication,
        verifier,
        markers,
        marker_fence: Arc::default(),
        leadership_check,
        recently_fenced: RecentlyFencedBrokers::at_start(&image, Instant::now()),
        partitions,
        cleaner,
        tiering,
        backup,
        resources,
        fetch_sessions: FetchSessionCache::new(slots, seed),
        client_racks: arc_swap::ArcSwap::from_pointee(current_config.fetch.client_racks),
        client_metrics: ClientMetrics::default(),
        groups,
        transactions,
        share_partitions,
        streams_topic_attempts: TopicCreationAttempts::default(),
        applied_metadata: AppliedMetadata::new(image),
        ready: AtomicBool::new(false),
    });

    crate::api::serve_own_requests(&broker);
    broker
}

/// Sets up the fetches from other brokers. They run on the runtime that serves clients.
fn replication(
    config: &Config,
    controller: &ControllerHandle,
    partitions: &Arc<ReplicaManager>,
    tasks: &TaskTracker,
) -> Replication<Connections> {
    let connections = broker_connections(config, controller, "fetcher");
    Replication::new(config, Arc::clone(partitions), connections, Handle::current(), tasks.clone())
}

fn transaction_rpc(
    context: &NodeContext,
    config: &Config,
    seed: u64,
) -> (Verifier, MarkerSender, LeadershipCheck) {
    let controller = &context.controller;
    let metrics = Arc::clone(&context.metrics);
    let images = controller.image_changes();
    let connections_for = |purpose| broker_connections(config, controller, purpose);
    let verifier = Verifier::new(connections_for("verifier"), images.clone(), &config.producers, metrics);
    let leadership_check =
        LeadershipCheck::new(connections_for("witnesses"), FreshMetadata::new(controller.clone(), config));
    (verifier, MarkerSender::new(connections_for("markers"), images, seed), leadership_check)
}

fn share_partition_manager(
    context: &NodeContext,
    channel: ControllerChannel,
    partitions: &Arc<ReplicaManager>,
    image: &Arc<MetadataImage>,
) -> Arc<SharePartitionManager> {
    let config = &context.config;
    let controller = &context.controller;
    let states = coordinators::share_states(config);
    states.apply(image, partitions);
    let clients = (controller.image_changes(), channel, broker_connections(config, controller, "sharing"));
    SharePartitionManager::new(Arc::clone(config), clients, Arc::clone(partitions), states)
}

fn cluster_clients(
    context: &NodeContext,
    channel: ControllerChannel,
    connections: Connections,
) -> ClusterClients {
    let controller = context.controller.clone();
    ClusterClients {
        metadata_reader: FreshMetadata::new(controller.clone(), &context.config),
        controller,
        channel,
        connections,
    }
}

/// Connections to other brokers, with `purpose` in their client ID.
fn broker_connections(config: &Config, controller: &ControllerHandle, purpose: &str) -> Connections {
    broker_connections_with_timeout(config, controller, purpose, config.replication.socket_timeout)
}

fn broker_connections_with_timeout(
    config: &Config,
    controller: &ControllerHandle,
    purpose: &str,
    timeout: Duration,
) -> Connections {
    let (controller, security) = (controller.clone(), controller.links().to_brokers());
    Connections::new(
        Arc::new(move || controller.image()),
        Str::from(config.inter_broker_listener_name.as_str()),
        Str::from(format!("broker-{}-{purpose}", config.node_id)),
        timeout,
        security,
    )
}

fn load(
    config: Arc<Config>,
    directories: Vec<Arc<LogDirectory>>,
    image: &MetadataImage,
) -> Result<Arc<ReplicaManager>, LogError> {
    let partitions = ReplicaManager::load(config, directories.clone(), image, clock::now())?;
    for directory in directories.iter().filter(|directory| !directory.is_offline()) {
        CleanShutdown::remove(&**directory.disk(), directory.path())?;
    }
    Ok(partitions)
}

impl Node {
    /// The state shared by request handlers.
    pub fn broker(&self) -> &Arc<Broker> {
        &self.broker
    }

    /// The address of a listener.
    pub fn address(&self, listener: &str) -> Option<std::net::SocketAddr> {
        let listener_address =
            self.addresses.iter().find(|(name, _)| name.as_str().eq_ignore_ascii_case(listener));
        listener_address.map(|(_, address)| *address)
    }

    /// The address of the health and metrics listener, if enabled.
    pub fn http_address(&self) -> Option<std::net::SocketAddr> {
        self.http
    }

    /// The address of the admin port, if enabled.
    pub fn admin_address(&self) -> Option<std::net::SocketAddr> {
        self.admin
    }

    /// Returns when the node has failed.
    pub async fn failed(&self) {
        self.failed.cancelled().await;
    }

    fn spawn_background(&self, failures: Arc<Notify>, file_systems: Vec<Arc<FileSystem>>) {
        let broker = &self.broker;
        self.tasks.spawn(monitor::follow_metadata(Arc::clone(broker)));
        self.tasks.spawn(monitor::report_directory_assignments(Arc::clone(broker)));

        let replicas = broker_connections(&broker.config, &broker.controller, "successors");
        let watchdog = watch_disks(Arc::clone(broker), Handle::current(), replicas);
        self.tasks.spawn_on(watchdog, &self.control.handle());

        let health = monitor::watch_health(Arc::clone(broker), failures);
        let failed = self.failed.clone();
        let stopping = broker.resources.stopping.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = stopping.cancelled() => {}
                () = health => failed.cancel(),
            }
        });

        for background_task in BackgroundTask::all(&broker.partitions, file_systems, clock::monotonic()) {
            background_task.spawn(&broker.resources.stopping, &self.tasks);
        }
    }

    /// Starts the tasks that report to the active controller.
    fn spawn_controller_tasks(&self, settings: ControllerSettings) {
        let broker = &self.broker;
        let control = self.control.handle();
        let channel = broker.channel.clone();
        let stopping = broker.resources.stopping.clone();
        let context = Arc::clone(broker.partitions.context());
        let epoch = broker.lifecycle.epoch();

        self.tasks.spawn_on(propose(context, epoch, channel.clone(), stopping.clone()), &control);
        if settings.config.roles.controller {
            let controller = broker.controller.clone();
            let node_id = broker.node_id;
            self.tasks
                .spawn_on(probe_brokers_on_failover(controller.clone(), node_id, stopping.clone()), &control);
            self.tasks.spawn_on(
                maintain_controller_registration(controller, channel, settings, stopping),
                &control,
            );
        }
    }

    fn serve(&self, listeners: Vec<Listener>) {
        for listener in listeners {
            let broker = Arc::clone(&self.broker);
            let connections = self.connections.clone();
            let policy = broker.access.policy(listener.name());
            self.tasks.spawn_on(listener.serve(broker, policy, connections), self.control.acceptor());
        }
    }
}

fn memory(config: &Config, partitions: &Arc<ReplicaManager>) -> MemoryBudget {
    let bytes = config.network.queued_max_bytes.and_then(|bytes| usize::try_from(bytes).ok());
    let bytes = bytes.unwrap_or_else(crate::net::default_request_budget);
    MemoryBudget::with_spool(bytes, Some(Arc::clone(partitions) as _))
}
