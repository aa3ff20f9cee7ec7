//! Watches the log directories for stalls, and reports them to the controller, which hands over the
//! leadership of their partitions to other brokers (`docs/dev/decisions/0034`). It runs on the control
//! runtime, which never blocks on a log directory.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tracing::{error, info};

use super::new_leader_check::NewLeaderCheck;
use crate::broker::Broker;
use crate::cluster_client::FreshMetadata;
use crate::partition::{DiskState, Handover, HandoverProgress, LogDirectory, MetadataBarrier, STALL_TICK};
use crate::replication::Connections;

/// Fetches the metadata barrier: the offset that the broker must apply to see all leader changes caused by a
/// stall report. It runs concurrently, so that the watchdog loop never waits for the controller.
#[derive(Default)]
struct BarrierReader {
    requested: Notify,
    latest: Mutex<Option<MetadataBarrier>>,
}

impl BarrierReader {
    async fn run(&self, broker: &Broker) {
        let metadata = FreshMetadata::new(broker.controller.clone(), &broker.config);
        loop {
            self.requested.notified().await;

            let response = broker.lifecycle.stall_response();
            let offset = match response.confirmed_offset {
                Some(offset) => Some(offset),
                None => metadata.last_offset().await,
            };
            if let Some(offset) = offset {
                *self.latest.lock() =
                    Some(MetadataBarrier { report_version: response.report_version, offset });
            }
        }
    }
}

/// Runs until the broker stops. `workers` is the runtime that serves clients.
pub(super) async fn watch_disks(broker: Arc<Broker>, workers: Handle, replicas: Connections) {
    let directories = broker.partitions.directories();
    let mut handovers = vec![Handover::Settled; directories.len()];
    let barriers = BarrierReader::default();
    let successor_check = NewLeaderCheck::new(replicas);

    let watch = async {
        loop {
            tokio::time::sleep(STALL_TICK).await;
            for directory in directories.iter() {
                tick(&broker, directory);
            }
            if directories.iter().any(|dir| dir.stall_detector().state() >= DiskState::Slow) {
                // If the blocked worker was the last to poll the sockets, no other does until it is woken.
                workers.spawn(async {});
            }
            advance_handovers(&broker, &mut handovers, &barriers);
            broker.partitions.check_deferred();
        }
    };

    let all = futures::future::join3(watch, barriers.run(&broker), successor_check.run(&broker.partitions));
    broker.resources.stopping.run_until_cancelled(all).await;
}

/// Reports the stalled directories. Once a recovered directory's leader changes are applied, wakes its
/// partitions so that they acknowledge writes again.
fn advance_handovers(broker: &Broker, handovers: &mut [Handover], barriers: &BarrierReader) {
    let directories = broker.partitions.directories();
    let progress = HandoverProgress {
        report_version: broker.lifecycle.report_stalls(directories),
        barrier: *barriers.latest.lock(),
        applied_offset: broker.image().offset(),
    };

    for (directory, handover) in directories.iter().zip(handovers) {
        *handover = handover.next(directory.is_stalled(), progress);
        if matches!(handover, Handover::Withdrawn { .. }) {
            barriers.requested.notify_one();
        }

        if directory.set_handover(*handover) {
            info!(directory = %directory.path().display(), "metadata has caught up after the log directory's stall");
            broker
                .partitions
                .all()
                .iter()
                .filter(|partition| partition.is_stored_in(directory))
                .for_each(|partition| partition.notify_changed());
        }
    }
}

fn tick(broker: &Broker, directory: &LogDirectory) {
    let timeout = broker.partitions.context().stall_timeout();
    let was_stalled = directory.is_stalled();
    broker.partitions.watch_disk(directory, || sectors_written(directory.file_system().device()));
    match (was_stalled, directory.is_stalled()) {
        (false, true) => error!(
            directory = %directory.path().display(), ?timeout,
            "log directory is stalled: its writes made no progress within the timeout. Asking the controller to \
             move its partitions' leadership to other in-sync replicas. Check the disk (see \
             docs/operations/failures.md#a-disk-stalls)"
        ),
        (true, false) => info!(
            directory = %directory.path().display(),
            "log directory is no longer stalled; its replicas rejoin their ISRs when they have caught up"
        ),
        _ => {}
    }
}

/// The number of sectors written to a block device, from sysfs. `None` for network and virtual file systems,
/// or if the device's I/O statistics are disabled.
fn sectors_written(device: u64) -> Option<u64> {
    let major = rustix::fs::major(device);
    let minor = rustix::fs::minor(device);
    let fields = std::fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat")).ok()?;
    fields.split_whitespace().nth(6)?.parse().ok().filter(|sectors| *sectors > 0)
}
