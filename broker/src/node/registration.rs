//! Builds a starting broker's registration, and waits for it to appear in the metadata.

use std::sync::Arc;

use ottla_controller::{BrokerRegistration, ControllerHandle, ControllerIdentity, static_min_isr};
use ottla_log::LogError;
use ottla_log::checkpoint::CleanShutdown;
use ottla_quorum::image::MetadataImage;
use ottla_quorum::min_isr;
use ottla_wire::Str;
use tracing::warn;

use crate::config::Config;
use crate::net::BoundSocket;
use crate::partition::LogDirectory;

pub(super) fn registration(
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
        let marker = if directory.is_offline() {
            None
        } else {
            CleanShutdown::read(&**directory.disk(), directory.path())?
        };
        epochs.push(marker.map_or(-1, |marker| marker.broker_epoch));
    }

    epochs.dedup();
    Ok(if let [same] = epochs.as_slice() { *same } else { -1 })
}

/// Waits for the metadata that contains the broker's registration. An older image may be missing committed
/// changes.
pub(super) async fn wait_for_registration_image(
    controller: &ControllerHandle,
    broker_epoch: i64,
) -> Arc<MetadataImage> {
    let mut changes = controller.image_changes();
    match changes.wait_for(|image| image.offset() >= broker_epoch).await {
        Ok(image) => Arc::clone(&image),
        // The controller has failed, so the start fails, too.
        Err(_) => controller.image(),
    }
}

/// An administrator may have lowered the cluster-wide value, or Apache Kafka's controller may have chosen it
/// without regard to the brokers' files.
pub(super) fn warn_about_lower_min_isr(config: &Config, image: &MetadataImage) {
    let in_file = static_min_isr::of(config);
    let cluster_wide = min_isr::cluster_wide(image).filter(|_| image.features.is_elr_enabled());
    if let Some(cluster_wide) = cluster_wide.filter(|value| *value < in_file) {
        warn!(
            cluster_wide,
            in_file,
            "the cluster-wide min.insync.replicas overrides the higher value in this node's file; if that is \
             not intended, raise it (see docs/concepts/durability.md)"
        );
    }
}
