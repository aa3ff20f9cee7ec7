//! Registers this node's controller with the active controller on another node (ControllerRegistration,
//! KIP-919).

use std::time::Duration;

use ottla_wire::ErrorCode;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::quorum::controller_registration;
use crate::{ControllerChannel, ControllerHandle, ControllerSettings, auto_join};

const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// Registers this controller incarnation whenever it is missing from the metadata, and auto-joins the quorum
/// if configured. Runs until `stopping` is canceled.
pub async fn maintain_controller_registration(
    controller: ControllerHandle,
    channel: ControllerChannel,
    settings: ControllerSettings,
    stopping: CancellationToken,
) {
    let auto_join = auto_join::maintain_voter_membership(&controller, channel.clone(), &settings);
    let registration = keep_registered(controller.clone(), channel, settings.clone());
    // Cancellation also interrupts a request to an unresponsive controller.
    stopping.run_until_cancelled(futures::future::join(auto_join, registration)).await;
}

async fn keep_registered(
    controller: ControllerHandle,
    mut channel: ControllerChannel,
    settings: ControllerSettings,
) {
    let mut changes = controller.image_changes();
    loop {
        let needs_registration = {
            let image = changes.borrow_and_update();
            let is_supported =
                image.metadata_version().is_some_and(|level| level.has_controller_registration());
            is_supported && !controller_registration::is_registered(&image, &settings)
        };

        if needs_registration && !controller.is_active() {
            let request = controller_registration::request(&settings);
            match channel.call(move |_| request).await {
                Ok(response) if response.error_code == ErrorCode::None.code() => {
                    info!("registered this controller with the active controller");
                }
                Ok(response) => {
                    let code = response.error_code;
                    let error = ErrorCode::try_from(code).map_or("unknown", ErrorCode::name);
                    debug!(%error, code, "failed to register with the active controller; retrying");
                }
                Err(error) => debug!(%error, "failed to register with the active controller; retrying"),
            }
            channel.back_off(RETRY_BACKOFF).await;
        } else if changes.changed().await.is_err() {
            return;
        }
    }
}
