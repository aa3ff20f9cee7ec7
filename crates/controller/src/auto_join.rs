//! `controller.quorum.auto.join.enable`: a controller that is not a voter adds itself to the quorum
//! (KIP-853). If auto-join is disabled, a controller whose voter entry is stale only logs a warning.

use std::time::Duration;

use ottla_quorum::features::KRaftVersion;
use ottla_wire::messages::add_raft_voter_request::Listener;
use ottla_wire::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use ottla_wire::{ErrorCode, Uuid};
use tracing::{info, warn};

use crate::{ControllerChannel, ControllerHandle, ControllerSettings};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT_MS: i32 = 2_000;

/// Runs until the controller stops. A stale voter entry, with this node's ID but an old directory ID, is
/// removed first.
pub(super) async fn maintain_voter_membership(
    controller: &ControllerHandle,
    mut channel: ControllerChannel,
    settings: &ControllerSettings,
) {
    if !settings.config.quorum.auto_join {
        return warn_if_voter_entry_is_stale(controller, channel, settings).await;
    }

    let mut last_logged = None;
    while let Ok(status) = controller.quorum_status().await {
        let voter = status
            .voters
            .iter()
            .find(|replica| replica.id == settings.config.node_id)
            .map(|replica| replica.directory_id);
        let can_join = status.kraft_version == KRaftVersion::Dynamic && controller.has_caught_up();

        if can_join && voter != Some(settings.identity.directory_id) {
            let code = match voter {
                Some(old_directory_id) => channel
                    .call_remote(|_| remove_voter_request(settings, old_directory_id))
                    .await
                    .map(|response| response.error_code),
                None => channel
                    .call_remote(|_| add_voter_request(settings))
                    .await
                    .map(|response| response.error_code),
            };

            let outcome = code.ok().and_then(|code| ErrorCode::try_from(code).ok());
            if let Some(error) =
                outcome.filter(|_| last_logged.replace((voter, outcome)) != Some((voter, outcome)))
            {
                info!(
                    removing_old_voter = voter.is_some(),
                    result = if error.is_error() { error.name() } else { "accepted" },
                    "auto-join: asked the active controller to add this node to the controller quorum \
                     (with removing_old_voter=true, to remove its old voter entry first)"
                );
            }
        }

        channel.back_off(POLL_INTERVAL).await;
    }
}

/// A voter that restarts with a different metadata directory becomes an observer, although it looks healthy.
async fn warn_if_voter_entry_is_stale(
    controller: &ControllerHandle,
    channel: ControllerChannel,
    settings: &ControllerSettings,
) {
    while !controller.has_caught_up() {
        channel.back_off(POLL_INTERVAL).await;
    }
    if let Ok(status) = controller.quorum_status().await
        && status.kraft_version == KRaftVersion::Dynamic
        && let Some(voter) = status.voters.iter().find(|replica| replica.id == settings.config.node_id)
        && voter.directory_id != settings.identity.directory_id
    {
        warn!(
            voter_directory_id = %voter.directory_id,
            directory_id = %settings.identity.directory_id,
            "this controller is not a voter, because its metadata directory has changed; the quorum \
             tolerates one failure less. Restore the directory or replace the voter entry (see \
             docs/operations/disks.md#move-the-metadata-log). On Kubernetes, the operator replaces it"
        );
    }
}

fn add_voter_request(settings: &ControllerSettings) -> AddRaftVoterRequest {
    let endpoints = settings.quorum().endpoints.into_iter();
    AddRaftVoterRequest {
        cluster_id: Some(settings.identity.cluster_id.clone()),
        timeout_ms: TIMEOUT_MS,
        voter_id: settings.config.node_id,
        voter_directory_id: settings.identity.directory_id,
        listeners: endpoints
            .map(|endpoint| Listener {
                name: endpoint.name,
                host: endpoint.host,
                port: endpoint.port,
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}

fn remove_voter_request(settings: &ControllerSettings, voter_directory_id: Uuid) -> RemoveRaftVoterRequest {
    let cluster_id = Some(settings.identity.cluster_id.clone());
    let voter_id = settings.config.node_id;
    RemoveRaftVoterRequest { cluster_id, voter_id, voter_directory_id, ..Default::default() }
}
