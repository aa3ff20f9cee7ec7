//! Removes pods from their Services before they terminate, and when they stop responding.
//!
//! An endpoint removal takes a moment to reach every Kubernetes node. A client that connects to a terminated
//! pod in that window gets no response, which stalls librdkafka for 30 s. So a pod leaves its Services before
//! it stops, and keeps serving for [`PRE_STOP_SECONDS`]. A Service without endpoints refuses connections
//! immediately, and clients move on to the new leaders. If a broker delays its shutdown because the cluster
//! still needs it, its pod is added back until it hands over its leaderships.
//!
//! A busy Kubernetes node can take seconds to apply the change. So before the operator restarts a pod itself,
//! it waits until the pod's Service refuses connections ([`until_refused`]).
//!
//! A Kubernetes node that crashes stops updating its pods' status. They count as ready for a while and are
//! not deleted for minutes, whereas the Kafka controllers detect the failure within seconds.
//!
//! [`PRE_STOP_SECONDS`]: crate::cluster::build::stateful_set::PRE_STOP_SECONDS

use crate::{
    cluster::observe::{Observed, pod},
    write::{self, WriteError, Writer},
};
use futures::future::try_join_all;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::names::{self, pool_and_id};
use ottla_client::environment::connect;
use ottla_quorum::MetadataImage;
use std::{io::ErrorKind, time::Duration};
use tokio::time::{sleep, timeout};

/// A host that does not respond within this time counts as unreachable.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// How long to wait for a Service to stop routing to a pod. After that, the pod is deleted anyway.
const ENDPOINT_REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A pod that is still running this long after its deletion is delaying its shutdown.
const DELAYED_SHUTDOWN_SECONDS: i64 = 10;

/// Removes terminating and unresponsive pods from their Services, and adds all others back. `image` is the
/// cluster's metadata, if available.
///
/// # Errors
/// A patch fails. A rejected removal is no error, because Kubernetes removes the pod a little later.
pub async fn update(
    observed: &Observed,
    image: Option<&MetadataImage>,
    writer: &Writer,
) -> Result<(), WriteError> {
    let update = async |pod: &Pod| {
        let broker = image.zip(pool_and_id(pod)).and_then(|(image, (_, id))| image.broker(id.0));
        let should_serve = match deletion_requested_at(pod) {
            // A broker that delays its shutdown keeps serving until it hands over its leaderships.
            Some(since) => {
                let is_late = observed.at.duration_since(since).as_secs() >= DELAYED_SHUTDOWN_SECONDS;
                is_late && broker.is_some_and(|broker| broker.is_active())
            }
            // The kubelet last reported it as ready, but the controller has fenced it. Once it is removed, it
            // is not probed again.
            None if broker.is_some_and(|broker| broker.fenced) && is_container_ready(pod) => {
                is_in_service(pod) && responds(&address(pod)).await
            }
            // Its Kubernetes node is down, and without metadata the broker's state is unknown, so nothing
            // changes.
            None if image.is_none() && is_container_ready(pod) && !pod::is_ready(pod) => is_in_service(pod),
            None => true,
        };

        if should_serve == is_in_service(pod) {
            return Ok(());
        }

        let namespace = pod.namespace().unwrap_or_default();
        let uid = pod.uid().unwrap_or_default();
        let result = set_in_service(&namespace, &pod.name_any(), &uid, should_serve, writer).await;
        if should_serve { result } else { write::optional(result).map(drop) }
    };

    try_join_all(observed.pods.iter().map(update)).await.map(drop)
}

fn is_container_ready(pod: &Pod) -> bool {
    pod::container(pod).is_some_and(|container| container.ready)
}

/// The address of the pod's replication listener.
fn address(pod: &Pod) -> String {
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_deref());
    ottla_client::address(
        address.unwrap_or_default(),
        u16::try_from(names::REPLICATION_PORT).unwrap_or_default(),
    )
}

/// Whether the host responds. A refused connection counts as a response.
async fn responds(address: &str) -> bool {
    match timeout(CONNECT_TIMEOUT, connect(address)).await {
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Ok(Ok(_)) => true,
        Err(_) => false,
    }
}

/// Adds the pod with this `uid` to its Services, or removes it.
///
/// # Errors
/// The API server rejects the patch.
pub async fn set_in_service(
    namespace: &str,
    pod: &str,
    uid: &str,
    in_service: bool,
    writer: &Writer,
) -> Result<(), WriteError> {
    let value = in_service.then_some("true");
    writer.label::<Pod>(namespace, pod, uid, names::IN_SERVICE, value).await
}

/// Waits up to a few seconds until the Service at `address`, whose pod was removed, refuses connections.
pub async fn until_refused(address: &str) {
    let connects =
        async || timeout(CONNECT_TIMEOUT, connect(address)).await.is_ok_and(|result| result.is_ok());
    let refused = async {
        while connects().await {
            sleep(RETRY_INTERVAL).await;
        }
    };

    if timeout(ENDPOINT_REMOVAL_TIMEOUT, refused).await.is_err() {
        tracing::info!(
            address,
            "Service still routes to a pod that was removed from its endpoints; restarting the pod anyway"
        );
    }
}

/// When the pod's deletion was requested. `deletionTimestamp` is the end of the grace period.
fn deletion_requested_at(pod: &Pod) -> Option<Timestamp> {
    let end = pod.metadata.deletion_timestamp.as_ref()?.0;
    let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or_default();
    end.checked_sub(SignedDuration::from_secs(grace)).ok()
}

fn is_in_service(pod: &Pod) -> bool {
    pod.labels().contains_key(names::IN_SERVICE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    #[tokio::test]
    async fn waits_until_the_service_refuses_connections() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut refused = std::pin::pin!(until_refused(&address));
        assert!(timeout(RETRY_INTERVAL * 3, &mut refused).await.is_err(), "connections still succeed");

        drop(listener);
        timeout(ENDPOINT_REMOVAL_TIMEOUT / 2, refused).await.expect("the listener is closed");
    }

    #[tokio::test]
    async fn a_refused_connection_is_a_response_but_a_timeout_is_not() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        assert!(responds(&address.to_string()).await, "a refused connection counts as an answer");

        let _listener = socket.listen(1).unwrap();
        // Nothing accepts the connections, so the kernel drops new ones once the backlog is full.
        let mut waiting = Vec::new();
        while let Ok(Ok(stream)) = timeout(RETRY_INTERVAL, TcpStream::connect(address)).await {
            waiting.push(stream);
        }

        assert!(!responds(&address.to_string()).await, "{} connections are queued", waiting.len());
    }
}
