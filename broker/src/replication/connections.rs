//! Connections to other brokers over the inter-broker listener.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::{CallError, Connection, ConnectionOptions, ConnectionSecurity, address};
use ottla_common::peer::{Connect, Peer, PeerError};
use ottla_quorum::MetadataImage;
use ottla_security::connect_to_node;
use ottla_wire::{Request, Str};

/// Effectively unlimited, because a response's first batch may exceed the requested size.
const MAX_RESPONSE_BYTES: usize = i32::MAX as usize;

/// Returns the current metadata image.
type ImageSource = Arc<dyn Fn() -> Arc<MetadataImage> + Send + Sync>;

/// Creates connections to other brokers.
#[derive(Clone)]
pub struct Connections {
    image: ImageSource,
    listener: Str,
    options: ConnectionOptions,
}

impl Connections {
    /// Connects to the brokers' `listener` addresses in the latest `image`. Requests time out after
    /// `timeout` (`replica.socket.timeout.ms`).
    pub fn new(
        image: ImageSource,
        listener: Str,
        client_id: Str,
        timeout: Duration,
        security: ConnectionSecurity,
    ) -> Self {
        let options =
            ConnectionOptions { client_id, timeout, max_response_bytes: MAX_RESPONSE_BYTES, security };
        Self { image, listener, options }
    }

    /// Caps the request timeout at `deadline`.
    #[must_use]
    pub fn with_max_timeout(mut self, deadline: Duration) -> Self {
        self.options.timeout = deadline.min(self.options.timeout);
        self
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connections").field("listener", &self.listener).finish_non_exhaustive()
    }
}

impl Connect for Connections {
    type Peer = Broker;

    fn peer(&self, node: i32) -> Broker {
        Broker { node, connections: self.clone(), connection: None }
    }
}

/// A lazily opened connection to one broker.
#[derive(Debug)]
pub struct Broker {
    node: i32,
    connections: Connections,
    connection: Option<Connection>,
}

impl Broker {
    fn address(&self) -> Result<String, PeerError> {
        let image = (self.connections.image)();
        let listener = &self.connections.listener;
        let broker = image.broker(self.node);
        let endpoint =
            broker.and_then(|broker| broker.endpoints.iter().find(|endpoint| endpoint.name == *listener));
        let address = endpoint.map(|endpoint| address(&endpoint.host, endpoint.port));
        address.ok_or_else(|| {
            PeerError(format!(
                "broker {} is not registered, or advertises no address for the inter-broker listener \
                 {listener}",
                self.node
            ))
        })
    }
}

impl Peer for Broker {
    async fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        let to_peer_error = |error: CallError| PeerError(error.to_string());
        // Take the connection for the call, so that a canceled call drops it instead of leaving it half read.
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let options = self.connections.options.clone();
                connect_to_node(&self.address()?, options).await.map_err(to_peer_error)?
            }
        };

        let result = connection.send_for(build).await;
        if result.as_ref().err().is_none_or(CallError::is_connection_reusable) {
            self.connection = Some(connection);
        }
        result.map_err(to_peer_error)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use ottla_client::testing::{broker, framed};
    use ottla_quorum::MetadataRecord;
    use ottla_wire::messages::{MetadataRequest, MetadataResponse};
    use ottla_wire::records::metadata::RegisterBrokerRecord;
    use ottla_wire::records::metadata::register_broker_record::BrokerEndpoint;
    use parking_lot::Mutex;

    use super::*;
    use crate::config::Config;

    /// Metadata in which broker 1 is at the address.
    fn image(address: &str) -> Arc<MetadataImage> {
        let (host, port) = address.rsplit_once(':').expect("host:port");
        let endpoint = BrokerEndpoint {
            name: Str::from_static("INTERNAL"),
            host: Str::from(host),
            port: port.parse().expect("a port"),
            ..Default::default()
        };
        let record = RegisterBrokerRecord { broker_id: 1, end_points: vec![endpoint], ..Default::default() };
        let mut image = MetadataImage::empty("cluster".into());
        image.apply(&MetadataRecord::RegisterBroker(record)).expect("a valid record");
        Arc::new(image)
    }

    fn connections(current_image: &Arc<Mutex<Arc<MetadataImage>>>) -> Connections {
        let current_image = Arc::clone(current_image);
        let timeout = Duration::from_secs(10);
        Connections::new(
            Arc::new(move || current_image.lock().clone()),
            "INTERNAL".into(),
            "broker-2".into(),
            timeout,
            ConnectionSecurity::default(),
        )
    }

    /// A broker that closes the connection at every third request.
    async fn flaky_broker() -> (String, Arc<AtomicUsize>) {
        let requests = AtomicUsize::new(0);
        let respond = move |key, version, id| {
            let third = requests.fetch_add(1, Ordering::SeqCst) % 3 == 2;
            (!third).then(|| framed(&MetadataResponse::default(), key, version, id))
        };
        broker(4, Arc::new(respond)).await
    }

    #[tokio::test]
    async fn reuses_a_connection_until_it_fails_then_uses_the_current_address() {
        let first = flaky_broker().await;
        let second = flaky_broker().await;
        let current_image = Arc::new(Mutex::new(image(&first.0)));
        let mut peer = connections(&current_image).peer(1);

        let mut succeeded = Vec::new();
        for _ in 0..3 {
            succeeded.push(peer.call(|_| MetadataRequest::default()).await.is_ok());
            *current_image.lock() = image(&second.0);
        }
        assert_eq!(succeeded, [true, true, false]);
        assert_eq!((first.1.load(Ordering::SeqCst), second.1.load(Ordering::SeqCst)), (1, 0));

        peer.call(|_| MetadataRequest::default()).await.expect("the broker is found at its new address");
        assert_eq!(second.1.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn builds_the_request_for_the_negotiated_version() {
        let (address, _) = flaky_broker().await;
        let mut peer = connections(&Arc::new(Mutex::new(image(&address)))).peer(1);
        let mut negotiated = None;
        let request = |version| {
            negotiated = Some(version);
            MetadataRequest::default()
        };

        peer.call(request).await.expect("a response");
        assert_eq!(negotiated, Some(4));
    }

    #[tokio::test]
    async fn the_error_names_an_unregistered_broker() {
        let mut peer = connections(&Arc::new(Mutex::new(image("127.0.0.1:1")))).peer(7);
        let error = peer.call(|_| MetadataRequest::default()).await.expect_err("unknown broker");
        assert_eq!(
            error.to_string(),
            "broker 7 is not registered, or advertises no address for the inter-broker listener INTERNAL"
        );
    }

    #[tokio::test]
    async fn a_request_times_out_after_the_socket_timeout() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = silent.local_addr().expect("a local address").to_string();
        let short = [("replica.socket.timeout.ms", "50"), ("replica.fetch.wait.max.ms", "50")];
        for (overrides, times_out) in [(&short[..], true), (&[], false)] {
            let deadline = Config::from_overrides(overrides).expect("valid").replication.socket_timeout;
            let current_image = image(&address);
            let connections = Connections::new(
                Arc::new(move || Arc::clone(&current_image)),
                "INTERNAL".into(),
                "2".into(),
                deadline,
                ConnectionSecurity::default(),
            );

            let mut peer = connections.peer(1);
            let call = peer.call(|_| MetadataRequest::default());
            let ended = tokio::time::timeout(Duration::from_millis(500), call).await;
            assert_eq!(ended.is_ok_and(|result| result.is_err()), times_out);
        }
    }
}
