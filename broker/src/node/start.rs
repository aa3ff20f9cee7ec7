//! The startup sequence of a node with the broker role.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use ottla_backup::BackupError;
use ottla_controller::{ControllerChannel, ControllerError};
use ottla_log::disk::{Disk, StdDisk};
use ottla_wire::Str;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{info, warn};

use super::Node;
use super::assembly::{Membership, assemble};
use super::log_loader::LogLoader;
use super::registration::{registration, wait_for_registration_image, warn_about_lower_min_isr};
use super::shared_server::{NodeStorage, SharedServer, StartError};
use crate::admin;
use crate::backup::BackupSetup;
use crate::broker::{Lifecycle, NodeContext};
use crate::config::Config;
use crate::net::{BindError, BoundSocket, SocketOptions};
use crate::storage;
use crate::telemetry::loggers::Loggers;
use crate::tiering::TieringRuntime;

/// The timeout of the broker's own requests to the active controller.
pub(super) const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(10);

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
    ottla_log::compression::limit_memory(crate::memory::plan().codec_bytes);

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
    let lifecycle = Lifecycle::start(&control.handle(), channel.clone(), request, config);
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
    if let Err(error) = storage::record_lost_directories(config, &*disk, &locked_dirs, &loaded.image) {
        warn!(%error, "failed to record the lost log directories; a disk that is added later may need `format`");
    }

    let member = Membership { context, channel, lifecycle };
    let broker = assemble(&identity, loaded, member, (tiering.as_ref(), backup), &tasks, stopping);
    for file_system in file_systems.iter() {
        file_system.check_space();
    }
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
    // The controller's response can overtake its records, which may also raise the minimum ISR.
    node.broker.wait_for_metadata(|image| image.active_broker(node.broker.node_id).is_some()).await;
    node.broker.wait_for_latest_metadata().await;

    if let Err(error) = node.broker.backup.restore_cluster(&node.broker.access).await {
        cancel_on_error.disarm();
        return Ok((node, Some(error)));
    }
    node.broker.wait_for_latest_metadata().await;

    warn_about_lower_min_isr(&node.broker.config, &node.broker.image());
    node.serve(listeners);
    node.broker.backup.start_coordinator(Arc::clone(&node.broker.access));
    node.broker.cleaner.start()?;
    node.broker.ready.store(true, Ordering::Release);
    cancel_on_error.disarm();

    info!(node = node.broker.node_id, cluster = %node.broker.cluster_id, took = ?started_at.elapsed(), "broker started");
    Ok((node, None))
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
