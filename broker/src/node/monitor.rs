//! Background tasks that apply metadata changes, expire fetch sessions and watch for failures.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla_common::clock;
use tokio::sync::Notify;
use tracing::error;

use crate::broker::Broker;
use crate::partition::DirAssignmentReporter;
use crate::timer;

const SESSION_EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

/// Applies each new metadata image. If several arrive at once, only the latest is applied.
pub(super) async fn follow_metadata(broker: Arc<Broker>) {
    let mut changes = broker.controller.image_changes();
    loop {
        let image = Arc::clone(&changes.borrow_and_update());
        if image.offset() > broker.image().offset() {
            let applying = Arc::clone(&broker);
            if tokio::task::spawn_blocking(move || applying.apply(image)).await.is_err() {
                error!(
                    "internal error: applying metadata panicked, so this broker no longer applies metadata \
                     changes. Restart it and report this bug"
                );
                return;
            }
        }

        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = broker.partitions.wait_for_free_space() => apply_delayed(&broker).await,
            () = broker.partitions.wait_for_deferred_update() => apply_delayed(&broker).await,
            () = broker.resources.stopping.cancelled() => return,
        }
    }
}

/// Frees the fetch sessions that their clients did not close.
pub(super) async fn expire_fetch_sessions(broker: Arc<Broker>) {
    let stopping = &broker.resources.stopping;
    while stopping.run_until_cancelled(tokio::time::sleep(SESSION_EXPIRY_INTERVAL)).await.is_some() {
        broker.fetch_sessions.expire(Instant::now());
    }
}

/// Reports the log directory of each new partition to the controller.
pub(super) async fn report_directory_assignments(broker: Arc<Broker>) {
    let mut applied = broker.applied_metadata.offsets();
    let mut channel = broker.channel.clone();
    let mut assigner = DirAssignmentReporter::default();
    let epoch = broker.lifecycle.epoch();

    let follow = async {
        loop {
            applied.mark_unchanged();
            if let Some(request) =
                assigner.next_request(&broker.partitions, &broker.image(), epoch.load(Ordering::Acquire))
            {
                let response = channel.call(move |_| request).await;
                assigner.handle_response(response, clock::monotonic());
            }

            if let Some(deadline) = assigner.next_deadline() {
                channel.back_off(timer::duration_until(deadline)).await;
            } else {
                tokio::select! {
                    changed = applied.changed() => if changed.is_err() { return },
                    () = broker.partitions.assignments_changed() => {}
                }
            }
        }
    };

    tokio::select! {
        () = broker.resources.stopping.cancelled() => {}
        () = follow => {}
    }
}

/// Applies the metadata that a full or stalled disk delayed. Only the task that applies metadata may do this.
async fn apply_delayed(broker: &Arc<Broker>) {
    let creating = Arc::clone(broker);
    if tokio::task::spawn_blocking(move || creating.apply_delayed()).await.is_err() {
        error!(
            "internal error: creating partitions panicked, so some replicas may be missing on this broker. \
             Restart it and report this bug"
        );
    }
}

/// Returns when the node must stop because its controller, the metadata log directory or every log directory
/// has failed.
pub(super) async fn watch_health(broker: Arc<Broker>, failures: Arc<Notify>) {
    loop {
        tokio::select! {
            () = broker.controller.stopped() => {
                error!("the controller of this node has failed; \
                     shutting down. See the preceding errors for the cause");
                return;
            }
            () = failures.notified() => {}
        }

        broker.partitions.directories_failed();
        let directories = broker.partitions.directories();
        let metadata = &broker.config.metadata_log_dir;
        if directories.iter().any(|directory| directory.is_offline() && directory.path() == metadata) {
            error!(directory = %metadata.display(), "the directory of the metadata log has failed; \
                 shutting down (see docs/operations/disks.md)");
            return;
        }
        if directories.iter().all(|directory| directory.is_offline()) {
            error!("every log directory has failed; shutting down (see docs/operations/disks.md)");
            return;
        }

        let failed = directories.iter().filter(|directory| directory.is_offline());
        broker.lifecycle.report_failed_directories(failed.map(|directory| directory.id()));
    }
}
