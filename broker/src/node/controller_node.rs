//! A dedicated controller node (`process.roles=controller`).

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ottla_controller::{ControllerChannel, maintain_controller_registration, probe_brokers_on_failover};
use ottla_log::disk::StdDisk;
use ottla_wire::Str;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use super::control::ControlRuntimes;
use super::shared_server::{SharedServer, StartError};
use super::start::CONTROLLER_TIMEOUT;
use super::stop::DRAIN_TIMEOUT;
use crate::admin;
use crate::api::controllers::ControllerServer;
use crate::broker::NodeContext;
use crate::config::Config;
use crate::storage::{Directories, FileSystem};
use crate::telemetry::loggers::Loggers;

const DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A running controller.
#[derive(Debug)]
pub struct ControllerNode {
    context: Arc<NodeContext>,
    server: ControllerServer,
    tasks: TaskTracker,
    stopping: CancellationToken,
    /// Keep the runtimes running and the directories locked for the node's lifetime.
    _control: ControlRuntimes,
    _directories: Directories,
}

/// Starts a controller. It is ready when it knows the quorum's leader.
///
/// # Errors
/// Returns the first startup error. Nothing is left running.
pub fn start_controller(
    config: Config,
    loggers: Arc<Loggers>,
) -> BoxFuture<'static, Result<ControllerNode, StartError>> {
    Box::pin(start_node(config, loggers))
}

async fn start_node(config: Config, loggers: Arc<Loggers>) -> Result<ControllerNode, StartError> {
    let mut shared = SharedServer::new(config, Arc::new(StdDisk), loggers).await?;
    if let Err(error) = shared.storage.locked_dirs.write_missing_meta_properties(&*shared.disk) {
        shared.abort().await;
        return Err(error.into());
    }

    let SharedServer { storage, settings, context, control, server, http, admin, .. } = shared;
    let tasks = TaskTracker::new();
    let stopping = CancellationToken::new();

    if let Some(http) = http {
        let shared_admin = Arc::default();
        tasks.spawn_on(admin::serve(http, Arc::clone(&shared_admin), stopping.clone()), control.acceptor());
        drop(shared_admin.set(admin::Admin::for_controller(&context)));
    }
    if let Some(admin) = admin {
        let service = admin::AdminService::new(Arc::clone(&context), Vec::new());
        tasks.spawn_on(service.serve(admin, stopping.clone()), &control.handle());
    }
    tasks.spawn(monitor_disk_space(storage.file_systems, stopping.clone()));

    let controller = context.controller.clone();
    let node_id = context.node_id;
    let channel = ControllerChannel::new(
        controller.clone(),
        Str::from(format!("controller-{node_id}")),
        CONTROLLER_TIMEOUT,
    );
    let runtime = control.handle();
    tasks.spawn_on(probe_brokers_on_failover(controller.clone(), node_id, stopping.clone()), &runtime);
    tasks.spawn_on(
        maintain_controller_registration(controller, channel, settings, stopping.clone()),
        &runtime,
    );

    info!(node = node_id, cluster = %context.cluster_id, "controller started");
    Ok(ControllerNode {
        context,
        server,
        tasks,
        stopping,
        _control: control,
        _directories: storage.locked_dirs,
    })
}

/// Periodically checks free disk space, which maintains the reserve for persisting votes.
async fn monitor_disk_space(file_systems: Vec<Arc<FileSystem>>, stopping: CancellationToken) {
    let file_systems = Arc::new(file_systems);
    loop {
        let all = Arc::clone(&file_systems);
        let check = move || all.iter().for_each(|file_system| file_system.check_space());
        if tokio::task::spawn_blocking(check).await.is_err() {
            warn!("internal error: the disk space check panicked; it will run again. Please report this bug");
        }

        tokio::select! {
            () = stopping.cancelled() => return,
            () = tokio::time::sleep(DISK_CHECK_INTERVAL) => {}
        }
    }
}

impl ControllerNode {
    /// Returns when the node has failed.
    pub async fn failed(&self) {
        self.context.controller.stopped().await;
        error!(
            "the controller of this node has failed; \
             shutting down. See the preceding errors for the cause"
        );
    }

    /// Stops the node. It resigns quorum leadership and completes in-flight requests.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(self.shut_down())
    }

    async fn shut_down(self) {
        self.stopping.cancel();
        if let Err(error) = self.context.controller.stop().await {
            warn!(%error, "the controller did not shut down cleanly; shutting down anyway");
        }
        self.server.stop().await;

        self.tasks.close();
        if tokio::time::timeout(DRAIN_TIMEOUT, self.tasks.wait()).await.is_err() {
            warn!("timed out waiting for background tasks during shutdown; shutting down anyway");
        }
        info!("controller stopped");
    }
}
