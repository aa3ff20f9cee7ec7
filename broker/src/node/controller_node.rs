//! A dedicated controller node (`process.roles=controller`).

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use ottla_controller::{ControllerChannel, announce, look_when_active};
use ottla_log::disk::StdDisk;
use ottla_wire::Str;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, info, warn};

use super::control::Control;
use super::shared_server::{SharedServer, StartError};
use super::start::CONTROLLER_DEADLINE;
use super::stop::DRAIN;
use crate::admin;
use crate::api::controllers::ControllerServer;
use crate::broker::NodeContext;
use crate::config::Config;
use crate::storage::{Directories, FileSystem};
use crate::telemetry::loggers::Loggers;

const LOOK: Duration = Duration::from_secs(1);

/// A running controller.
#[derive(Debug)]
pub struct ControllerNode {
    context: Arc<NodeContext>,
    server: ControllerServer,
    tasks: TaskTracker,
    stopping: CancellationToken,
    /// Keep the runtimes running and the directories locked for the node's lifetime.
    _control: Control,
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
    Box::pin(begin(config, loggers))
}

async fn begin(config: Config, loggers: Arc<Loggers>) -> Result<ControllerNode, StartError> {
    let mut shared = SharedServer::new(config, Arc::new(StdDisk), loggers).await?;
    if let Err(error) = shared.storage.found.complete(&*shared.disk) {
        shared.give_up().await;
        return Err(error.into());
    }

    let SharedServer { storage, settings, context, control, server, http, admin, .. } = shared;
    let tasks = TaskTracker::new();
    let stopping = CancellationToken::new();

    if let Some(http) = http {
        let shared_admin = Arc::default();
        tasks.spawn_on(admin::serve(http, Arc::clone(&shared_admin), stopping.clone()), control.acceptor());
        drop(shared_admin.set(admin::Admin::of_controller(&context)));
    }
    if let Some(admin) = admin {
        let service = admin::Questions::new(Arc::clone(&context), Vec::new());
        tasks.spawn_on(service.serve(admin, stopping.clone()), &control.handle());
    }
    tasks.spawn(look(storage.file_systems, stopping.clone()));

    let controller = context.controller.clone();
    let node_id = context.node_id;
    let channel = ControllerChannel::new(
        controller.clone(),
        Str::from(format!("controller-{node_id}")),
        CONTROLLER_DEADLINE,
    );
    let runtime = control.handle();
    tasks.spawn_on(look_when_active(controller.clone(), node_id, stopping.clone()), &runtime);
    tasks.spawn_on(announce(controller, channel, settings, stopping.clone()), &runtime);

    info!(node = node_id, cluster = %context.cluster_id, "controller started");
    Ok(ControllerNode { context, server, tasks, stopping, _control: control, _directories: storage.found })
}

/// Periodically checks free disk space, which maintains the reserve for persisting votes.
async fn look(file_systems: Vec<Arc<FileSystem>>, stopping: CancellationToken) {
    let file_systems = Arc::new(file_systems);
    loop {
        let all = Arc::clone(&file_systems);
        let check = move || all.iter().for_each(|file_system| file_system.look());
        if tokio::task::spawn_blocking(check).await.is_err() {
            warn!("internal error: the disk space check panicked; it will run again. Please report this bug");
        }

        tokio::select! {
            () = stopping.cancelled() => return,
            () = tokio::time::sleep(LOOK) => {}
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
        Box::pin(self.leave())
    }

    async fn leave(self) {
        self.stopping.cancel();
        if let Err(error) = self.context.controller.stop().await {
            warn!(%error, "the controller did not shut down cleanly; shutting down anyway");
        }
        self.server.stop().await;

        self.tasks.close();
        if tokio::time::timeout(DRAIN, self.tasks.wait()).await.is_err() {
            warn!("timed out waiting for background tasks during shutdown; shutting down anyway");
        }
        info!("controller stopped");
    }
}
