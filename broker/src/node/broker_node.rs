//! A running node with the broker role, and the tasks that it owns.

use std::sync::Arc;

use ottla_common::clock;
use ottla_controller::{ControllerSettings, maintain_controller_registration, probe_brokers_on_failover};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::assembly::broker_connections;
use super::control::ControlRuntimes;
use super::disk_watchdog::watch_disks;
use super::monitor;
use crate::api::controllers::ControllerServer;
use crate::broker::Broker;
use crate::net::Listener;
use crate::partition::BackgroundTask;
use crate::replication::propose;
use crate::storage::{Directories, FileSystem};
use crate::tiering::TieringRuntime;

/// A running node.
#[derive(Debug)]
pub struct Node {
    pub(super) broker: Arc<Broker>,
    pub(super) server: ControllerServer,
    pub(super) tasks: TaskTracker,
    pub(super) connections: TaskTracker,
    pub(super) failed: CancellationToken,
    pub(super) control: ControlRuntimes,
    pub(super) _tiering: Option<Box<TieringRuntime>>,
    /// The directories stay locked until the node is gone.
    pub(super) _directories: Directories,
    pub(super) addresses: Vec<(crate::config::ListenerName, std::net::SocketAddr)>,
    pub(super) http: Option<std::net::SocketAddr>,
    pub(super) admin: Option<std::net::SocketAddr>,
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

    pub(super) fn spawn_background(&self, failures: Arc<Notify>, file_systems: Vec<Arc<FileSystem>>) {
        let broker = &self.broker;
        self.tasks.spawn(monitor::follow_metadata(Arc::clone(broker)));
        self.tasks.spawn(monitor::report_directory_assignments(Arc::clone(broker)));
        self.tasks.spawn(monitor::expire_fetch_sessions(Arc::clone(broker)));
        let addresses = super::broker_addresses::follow_registrations(Arc::clone(broker));
        self.tasks.spawn(broker.resources.stopping.clone().run_until_cancelled_owned(addresses));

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
    pub(super) fn spawn_controller_tasks(&self, settings: ControllerSettings) {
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

    pub(super) fn serve(&self, listeners: Vec<Listener>) {
        for listener in listeners {
            let broker = Arc::clone(&self.broker);
            let connections = self.connections.clone();
            let policy = broker.access.policy(listener.name());
            self.tasks.spawn_on(listener.serve(broker, policy, connections), self.control.acceptor());
        }
    }
}
