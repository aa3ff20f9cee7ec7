//! Detects crashed brokers: the heartbeat connection closes, and the broker's listeners refuse connections
//! (`docs/decisions/0008`). Neither signal is enough alone. Connections close for many reasons, and a
//! listener also refuses connections while a new process starts.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::join_all;
use ottla_client::address;
use ottla_common::clock;
use ottla_quorum::image::BrokerImage;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::ControllerHandle;

/// How long a listener may take to accept. A broker that does not answer at all is left to its session.
const PROBE: Duration = Duration::from_millis(500);
/// By then every voter that lives fetches metadata from a controller that has become active: it is told.
const FOUND_BY_VOTERS: Duration = Duration::from_millis(300);
/// The same for brokers that are no voters: they look for the controller themselves.
const FOUND_BY_OTHERS: Duration = Duration::from_secs(1);
/// How long to wait before each check of the listeners, in milliseconds.
const AGAIN_AFTER_MS: [u64; 5] = [0, 10, 40, 100, 250];

/// The connection with a broker's heartbeats has ended. If its listeners refuse connections, too, the broker
/// is fenced.
pub async fn connection_ended(controller: &ControllerHandle, id: i32, epoch: i64) {
    let image = controller.image();
    let since = clock::monotonic_ms();
    let broker = image.active_broker(id).filter(|broker| broker.epoch == epoch);
    if let Some(broker) = broker.filter(|_| controller.is_active())
        && soon_refuses(broker).await
    {
        fence(controller, broker, since).await;
    }
}

/// Checks the listeners of all brokers whenever this node becomes the active controller, until `stopping`. It
/// has no connections from them yet that could end. A broker that fetches metadata lives, though its
/// listeners refuse: on Kubernetes a pod that is to stop has left its Services already. If half of the
/// brokers or more refuse, it is rather this node that is cut off. All brokers are checked at the same time,
/// so that a dead one is fenced without waiting for the others.
pub async fn look_when_active(controller: ControllerHandle, node_id: i32, stopping: CancellationToken) {
    // This also ends while a listener does not answer.
    stopping.run_until_cancelled(look_whenever_active(controller, node_id)).await;
}

async fn look_whenever_active(controller: ControllerHandle, node_id: i32) {
    let mut leader = controller.leader();
    loop {
        let active = leader.borrow_and_update().is_active_here;
        if active {
            let image = controller.image();
            let since = clock::monotonic_ms();
            let all: Vec<_> = image.cluster.brokers.values().filter(|broker| broker.is_active()).collect();
            let others = all.iter().filter(|broker| broker.id != node_id);
            let gone = AtomicUsize::new(0);
            let disconnected_leader = controller.take_disconnected_leader().await;
            let look = async |broker: &BrokerImage| {
                if soon_refuses(broker).await && (gone.fetch_add(1, Ordering::Relaxed) + 1) * 2 < all.len() {
                    let is_voter = image.cluster.controllers.contains_key(&broker.id);
                    // A closed connection and a refusal are both signals, so there is nothing to wait for.
                    if disconnected_leader != Some(broker.id) {
                        sleep(if is_voter { FOUND_BY_VOTERS } else { FOUND_BY_OTHERS }).await;
                    }
                    if !controller.is_followed_by(broker.id).await {
                        fence(&controller, broker, since).await;
                    }
                }
            };
            join_all(others.map(|broker| look(broker))).await;
        }
        if leader.changed().await.is_err() {
            return;
        }
    }
}

async fn fence(controller: &ControllerHandle, broker: &BrokerImage, since: i64) {
    let id = broker.id;
    let epoch = broker.epoch;
    match controller.broker_gone(id, epoch, since).await {
        Ok(true) => {
            info!(
                broker = id,
                epoch, "fenced broker: its connection closed and its listeners refuse connections"
            );
        }
        Ok(false) => info!(
            broker = id,
            epoch, "did not fence broker: its listeners refuse connections, but it is still in contact"
        ),
        Err(error) => debug!(broker = id, %error, "failed to fence broker"),
    }
}

/// Whether the broker's listeners refuse connections within a moment. A killed process closes its sockets one
/// after the other, in any order, so one check is not enough.
async fn soon_refuses(broker: &BrokerImage) -> bool {
    for pause in AGAIN_AFTER_MS {
        sleep(Duration::from_millis(pause)).await;
        if is_gone(broker).await {
            return true;
        }
    }
    false
}

/// Whether all listeners of the broker refuse connections.
async fn is_gone(broker: &BrokerImage) -> bool {
    let refusals = join_all(broker.endpoints.iter().map(|it| refuses(address(&it.host, it.port)))).await;
    !refusals.is_empty() && refusals.into_iter().all(|refused| refused)
}

async fn refuses(address: String) -> bool {
    let connected = timeout(PROBE, TcpStream::connect(address)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused)
}
