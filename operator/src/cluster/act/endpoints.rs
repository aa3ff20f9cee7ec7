//! Takes pods out of their Services before they end, and when they do not answer any more.
//!
//! Kubernetes takes a moment to tell every machine that a pod's address has ended. Whoever connects in that
//! moment is answered by nobody, which costs librdkafka 30 s. So a pod leaves its Services before it stops,
//! and serves on for [`PRE_STOP_SECONDS`]. A Service without a pod refuses at once, and clients go where the
//! partitions are by then. A pod that others cannot do without serves on for longer: it is put back until it
//! hands over.
//!
//! A busy machine takes seconds to learn of a change. So before the operator restarts a pod itself, it waits
//! until the pod's Service refuses connections ([`until_refused`]).
//!
//! A machine that dies says nothing more of its pods. Kubernetes takes them for ready for a while, and leaves
//! them in place for minutes. The controllers know within seconds.
//!
//! [`PRE_STOP_SECONDS`]: crate::cluster::build::stateful_set::PRE_STOP_SECONDS

use crate::{
    cluster::observe::{Observed, pod},
    write::{WriteError, Writer},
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

/// Who has not answered after so long is not there.
const ANSWER: Duration = Duration::from_secs(1);
/// Between two attempts.
const AGAIN: Duration = Duration::from_millis(100);
/// How long to wait for a Service to stop routing to a pod. After that, the pod is deleted anyway.
const ENDPOINT_REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// A pod that is still there so many seconds after it was told to stop is not about to end.
const HELD_BACK_SECONDS: i64 = 10;

/// Takes pods out of their Services that are about to end or do not answer any more, and puts all others
/// back. `image` is the cluster's metadata, where it is known.
///
/// # Errors
/// When the API server refuses.
pub async fn update(
    observed: &Observed,
    image: Option<&MetadataImage>,
    writer: &Writer,
) -> Result<(), WriteError> {
    let update = async |pod: &Pod| {
        let broker = image.zip(pool_and_id(pod)).and_then(|(image, (_, id))| image.broker(id.0));
        let stays = match told_to_stop(pod) {
            // Held back: it serves until it hands over what it leads.
            Some(since) => {
                let is_late = observed.at.duration_since(since).as_secs() >= HELD_BACK_SECONDS;
                is_late && broker.is_some_and(|it| it.is_active())
            }
            // By its machine's last word it serves, and the controllers know better. Once it is out nobody is
            // asked again.
            None if broker.is_some_and(|it| it.fenced) && is_said_ready(pod) => {
                is_reached(pod) && answers(&address(pod)).await
            }
            // Its machine is away, and without metadata nobody knows whether it serves: it stays as it is.
            None if image.is_none() && is_said_ready(pod) && !pod::is_ready(pod) => is_reached(pod),
            None => true,
        };
        match stays == is_reached(pod) {
            true => Ok(()),
            false => {
                let namespace = pod.namespace().unwrap_or_default();
                let uid = pod.uid().unwrap_or_default();
                set(&namespace, &pod.name_any(), &uid, stays, writer).await
            }
        }
    };
    try_join_all(observed.pods.iter().map(update)).await.map(drop)
}

fn is_said_ready(pod: &Pod) -> bool {
    pod::container(pod).is_some_and(|it| it.ready)
}

/// Where other brokers reach it.
fn address(pod: &Pod) -> String {
    let address = pod.status.as_ref().and_then(|status| status.pod_ip.as_deref());
    ottla_client::address(
        address.unwrap_or_default(),
        u16::try_from(names::REPLICATION_PORT).unwrap_or_default(),
    )
}

/// Whether somebody is there: who refuses is.
async fn answers(address: &str) -> bool {
    match timeout(ANSWER, connect(address)).await {
        Ok(Err(error)) => error.kind() == ErrorKind::ConnectionRefused,
        Ok(Ok(_)) => true,
        Err(_) => false,
    }
}

/// Puts the pod with this very `uid` into its Services, or takes it out.
///
/// # Errors
/// When the API server refuses.
pub async fn set(
    namespace: &str,
    pod: &str,
    uid: &str,
    is_reached: bool,
    writer: &Writer,
) -> Result<(), WriteError> {
    let value = is_reached.then_some("true");
    writer.label::<Pod>(namespace, pod, uid, names::REACHED, value).await
}

/// Waits until the Service at `address`, whose pod has left it, refuses connections; for some seconds at the
/// most.
pub async fn until_refused(address: &str) {
    let connects = async || timeout(ANSWER, connect(address)).await.is_ok_and(|it| it.is_ok());
    let refused = async {
        while connects().await {
            sleep(AGAIN).await;
        }
    };
    if timeout(ENDPOINT_REMOVAL_TIMEOUT, refused).await.is_err() {
        tracing::info!(
            address,
            "Service still routes to a pod that was removed from its endpoints; restarting the pod anyway"
        );
    }
}

/// When it was, if it was: Kubernetes notes when its grace ends.
fn told_to_stop(pod: &Pod) -> Option<Timestamp> {
    let end = pod.metadata.deletion_timestamp.as_ref()?.0;
    let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or_default();
    end.checked_sub(SignedDuration::from_secs(grace)).ok()
}

fn is_reached(pod: &Pod) -> bool {
    pod.labels().contains_key(names::REACHED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket, TcpStream};

    #[tokio::test]
    async fn a_pod_that_has_left_its_services_is_waited_for_while_it_is_reached() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut refused = std::pin::pin!(until_refused(&address));
        assert!(timeout(AGAIN * 3, &mut refused).await.is_err(), "it is reached");
        drop(listener);
        timeout(ENDPOINT_REMOVAL_TIMEOUT / 2, refused).await.expect("nobody listens any more");
    }

    #[tokio::test]
    async fn who_refuses_is_there_and_who_says_nothing_is_not() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap();
        assert!(answers(&address.to_string()).await, "a refused connection counts as an answer");
        let _listener = socket.listen(1).unwrap();
        // Nobody takes them: once its queue is full the kernel drops what comes.
        let mut waiting = Vec::new();
        while let Ok(Ok(stream)) = timeout(AGAIN, TcpStream::connect(address)).await {
            waiting.push(stream);
        }
        assert!(!answers(&address.to_string()).await, "{} wait", waiting.len());
    }
}
