//! BrokerHeartbeat: renews a broker's session, and applies the state it requests and the log directory
//! failures it reports. The response indicates whether the broker is fenced and whether it may shut down.
//!
//! ```text
//! fenced ──(caught up, !want_fence)─────> unfenced ──(want_shut_down, leads partitions)──────> shutting down
//!    ^──────(want_fence, or immediate shutdown)──┴──(all brokers have seen the new leaders)─────────┘
//! ```
//!
//! If shutting a broker down would make the cluster unavailable, the caller clears `want_shut_down` before
//! the heartbeat gets here. A broker that cannot wait any longer also sets `want_fence`. Its shutdown request
//! is then honored, and its leadership moves to other brokers.

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::BrokerImage;
use ottla_wire::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_wire::{ErrorCode, Uuid};

use super::sessions::BrokerSessions;
use super::{registration, stalled_directories, static_min_isr};
use crate::metadata::draft::MetadataDraft;
use crate::metadata::view::MetadataView;
use crate::partitions::{elr, leadership};
use crate::{ControllerError, ControllerResult};
use BrokerControlState::{ControlledShutdown, Fenced, ShutdownNow, Unfenced};

/// A broker's state as seen by the controller. The names are Kafka's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BrokerControlState {
    Fenced,
    Unfenced,
    /// Leadership has moved off the broker, but not all other brokers have seen that yet.
    ControlledShutdown,
    /// The broker is fenced and may shut down immediately.
    ShutdownNow,
}

/// Handles a heartbeat and moves the broker to its next state.
///
/// # Errors
/// `STALE_BROKER_EPOCH`: the broker is not registered with this epoch.
pub(crate) fn heartbeat(
    view: &MetadataView<'_>,
    brokers: &mut BrokerSessions,
    request: &BrokerHeartbeatRequest,
    next_offset: i64,
    now: i64,
) -> Result<ControllerResult<BrokerHeartbeatResponse>, ControllerError> {
    let id = request.broker_id;
    let epoch = request.broker_epoch;
    let broker = view.broker_with_epoch(id, epoch)?;
    let registered_at = brokers.registration_offset(id, epoch);

    let before = current_state(brokers, broker);
    // A broker that has entered controlled shutdown is never unfenced again in the same incarnation.
    let ready = request.current_metadata_offset >= registered_at && !broker.in_controlled_shutdown;
    let next = next_state(view, brokers, before, request, ready);

    let mut draft = MetadataDraft::new(view.image);
    if next != before {
        draft.push(transition_records(view, next, id, epoch)?);
    }
    brokers.heartbeat(id, epoch, request.current_metadata_offset, now);
    handle_offline_directories(view, &mut draft, request);
    handle_stalled_directories(view, &mut draft, request);
    update_cordoned_directories(view, &mut draft, request);
    raise_min_isr(view, brokers, &mut draft, request);

    let records = draft.into_records();
    let end = next_offset.saturating_add(i64::try_from(records.len()).unwrap_or(i64::MAX));
    let last_offset = end.saturating_sub(1);
    match next {
        ControlledShutdown if before != next => brokers.begin_shutdown(id, epoch, last_offset, now),
        Fenced => brokers.mark_fenced(id),
        ShutdownNow => brokers.end_session(id),
        ControlledShutdown | Unfenced => {}
    }

    let response = BrokerHeartbeatResponse {
        is_caught_up: request.current_metadata_offset >= registered_at,
        is_fenced: matches!(next, Fenced | ShutdownNow),
        should_shut_down: next == ShutdownNow,
        unknown_tagged_fields: stalled_directories::confirm(request, last_offset),
        ..Default::default()
    };
    Ok(ControllerResult { records, response })
}

pub(crate) fn error_response(code: ErrorCode) -> BrokerHeartbeatResponse {
    BrokerHeartbeatResponse { error_code: code.code(), ..Default::default() }
}

fn current_state(brokers: &BrokerSessions, broker: &BrokerImage) -> BrokerControlState {
    if broker.fenced {
        Fenced
    } else if broker.in_controlled_shutdown && brokers.shutdown_offset(broker.id, broker.epoch).is_some() {
        // Check the image as well as the session, because the change may not have been written.
        ControlledShutdown
    } else {
        Unfenced
    }
}

fn next_state(
    view: &MetadataView<'_>,
    brokers: &BrokerSessions,
    before: BrokerControlState,
    request: &BrokerHeartbeatRequest,
    ready: bool,
) -> BrokerControlState {
    let leads = || leadership::leads_any_partition(view, request.broker_id);
    match before {
        Fenced if request.want_shut_down => ShutdownNow,
        Fenced if request.want_fence || !ready => Fenced,
        Fenced => Unfenced,
        Unfenced if request.want_fence && !request.want_shut_down => Fenced,
        Unfenced if !request.want_shut_down => Unfenced,
        Unfenced if leads() => ControlledShutdown,
        Unfenced => ShutdownNow,
        ControlledShutdown if leads() || !leader_changes_propagated(view, brokers, request) => {
            ControlledShutdown
        }
        ControlledShutdown | ShutdownNow => ShutdownNow,
    }
}

/// Whether all active brokers have caught up to the records that moved leadership off this broker.
fn leader_changes_propagated(
    view: &MetadataView<'_>,
    brokers: &BrokerSessions,
    request: &BrokerHeartbeatRequest,
) -> bool {
    let shutdown_offset = brokers.shutdown_offset(request.broker_id, request.broker_epoch);
    match (shutdown_offset, brokers.lowest_active_offset(view.image)) {
        (Some(shutdown_offset), Some(lowest_offset)) => shutdown_offset <= lowest_offset,
        _ => true,
    }
}

fn transition_records(
    view: &MetadataView<'_>,
    next: BrokerControlState,
    id: i32,
    epoch: i64,
) -> Result<Vec<MetadataRecord>, ControllerError> {
    let decision = match next {
        Fenced | ShutdownNow => registration::fence_broker(view, id, epoch),
        Unfenced => registration::unfence_broker(view, id, epoch),
        ControlledShutdown => registration::controlled_shutdown(view, id, epoch),
    };
    Ok(decision?.records)
}

/// Moves leadership off the broker for partitions in failed log directories (KIP-858).
fn handle_offline_directories(
    view: &MetadataView<'_>,
    draft: &mut MetadataDraft,
    request: &BrokerHeartbeatRequest,
) {
    let Some(broker) = view.image.broker(request.broker_id) else { return };
    let failed = |directory: &Uuid| request.offline_log_dirs.contains(directory);
    let (offline, online): (Vec<Uuid>, Vec<Uuid>) =
        broker.log_dirs.iter().partition(|directory| failed(directory));
    if offline.is_empty() || online.is_empty() || !view.metadata_version().has_directory_assignment() {
        return;
    }

    let changes = leadership::remove_offline_replicas(&view.with_image(draft.image()), broker.id, &offline);
    draft.push(changes);
    draft.push([registration::change_record(broker.id, broker.epoch, |record| record.log_dirs = online)]);
}

/// Moves leadership of partitions in stalled log directories to other in-sync replicas.
fn handle_stalled_directories(
    view: &MetadataView<'_>,
    draft: &mut MetadataDraft,
    request: &BrokerHeartbeatRequest,
) {
    let Some(broker) = view.image.broker(request.broker_id) else { return };
    let stalled: Vec<Uuid> =
        broker.log_dirs.iter().copied().filter(|id| stalled_directories::contains(request, id)).collect();
    if !stalled.is_empty() {
        let changes = leadership::remove_stalled_replicas(&view.with_image(draft.image()), broker, &stalled);
        draft.push(changes);
    }
}

/// Records the cordoned log directories, which get no new partitions, if `metadata.version` supports it.
fn update_cordoned_directories(
    view: &MetadataView<'_>,
    draft: &mut MetadataDraft,
    request: &BrokerHeartbeatRequest,
) {
    let (Some(broker), Some(cordoned)) = (view.image.broker(request.broker_id), &request.cordoned_log_dirs)
    else {
        return;
    };

    let mut registered_dirs = broker.cordoned_log_dirs.clone().unwrap_or_default();
    let mut requested_dirs = cordoned.clone();
    registered_dirs.sort_unstable();
    requested_dirs.sort_unstable();
    if registered_dirs == requested_dirs || !view.metadata_version().has_cordoned_log_dirs() {
        return;
    }

    let change = registration::change_record(broker.id, broker.epoch, |record| {
        record.cordoned_log_dirs = Some(cordoned.clone());
    });
    draft.push([change]);
}

/// Raises a derived cluster-wide `min.insync.replicas` to the value in the broker's file. The first heartbeat
/// does this, so the broker never serves with a lower one.
fn raise_min_isr(
    view: &MetadataView<'_>,
    brokers: &mut BrokerSessions,
    draft: &mut MetadataDraft,
    request: &BrokerHeartbeatRequest,
) {
    let reported = static_min_isr::reported(request);
    brokers.record_static_min_isr(request.broker_id, reported);

    let requested = reported.max(static_min_isr::of(view.config));
    let records = elr::raise_records(draft.image(), requested, view.config);
    if !records.is_empty() {
        tracing::info!(
            "raising the cluster-wide min.insync.replicas to {requested}, as a node's file sets it"
        );
        draft.push(records);
    }
}
