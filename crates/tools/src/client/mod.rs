//! The admin client. It pools connections, routes each request to the right node, and retries until
//! `default.api.timeout.ms` expires.

mod configs;
mod error;
mod groups;
mod oauth;
mod offsets;
mod reassignments;
mod security;
mod shares;
mod topics;
mod transactions;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_client::{CallError, Connection, ConnectionOptions};
use ottla_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_wire::{ApiKey, Request, Str};
use tokio::time::{Instant, sleep, timeout_at};

use crate::properties::{Properties, PropertyError};
pub use configs::{ConfigChange, Resource, ResourceKind};
pub use error::{ClientError, Result, ServerError, check};
pub use groups::{CommittedOffset, Group, Member, decode_assignment, decode_versioned};
pub use offsets::{EARLIEST, LATEST};
pub use reassignments::{Reassignment, Replica, ReplicaLogDirs};
pub use shares::ShareStartOffset;
pub use topics::{Partition, Topic};
pub use transactions::AbortMarker;

/// Later versions identify topics by ID or batch several groups. Every Kafka 4 release supports these
/// versions.
const MAX_API_VERSIONS: [(ApiKey, i16); 6] = [
    (ApiKey::Produce, 12),
    (ApiKey::Fetch, 12),
    (ApiKey::OffsetCommit, 9),
    (ApiKey::FindCoordinator, 3),
    (ApiKey::DeleteTopics, 5),
    (ApiKey::ApiVersions, 4),
];
/// The first version of OffsetFetch with several groups.
pub const BATCHED_OFFSET_FETCH: i16 = 8;
const MAX_RESPONSE_BYTES: usize = 1 << 30;

/// A broker or a controller.
#[derive(Debug, Clone)]
pub struct Node {
    /// The node ID.
    pub id: i32,
    /// The advertised host.
    pub host: Str,
    /// The advertised port.
    pub port: i32,
    /// The rack, if configured.
    pub rack: Option<Str>,
    /// Whether the controller has fenced the broker.
    pub is_fenced: bool,
}

impl Node {
    /// `host:port`.
    pub fn address(&self) -> String {
        ottla_client::address(&self.host, u16::try_from(self.port).unwrap_or_default())
    }
}

/// A client for one cluster. Concurrent requests each use a separate connection.
pub struct Client {
    bootstrap: Vec<String>,
    /// Overrides for advertised addresses, for example to use a forwarded port.
    address_overrides: BTreeMap<String, String>,
    to_controllers: bool,
    options: ConnectionOptions,
    /// The time limit for a request, including retries.
    pub api_timeout: Duration,
    /// The delay between attempts.
    pub backoff: Duration,
    /// Whether to use [`BATCHED_OFFSET_FETCH`] where it is supported. Set it before the first request.
    pub batches_offset_fetches: bool,
    idle_connections: RefCell<Vec<(String, Connection)>>,
    nodes: RefCell<BTreeMap<i32, Node>>,
    /// Advances when a node does not respond, so that the next attempt uses another address.
    address_index: Cell<usize>,
    warned_at: Cell<Option<Instant>>,
}

fn parse_forwarded_addresses(properties: &Properties) -> Result<BTreeMap<String, String>, PropertyError> {
    const KEY: &str = "ottla.forwarded.addresses";
    let pair = |text: &str| {
        let (advertised, target) = text.split_once('=')?;
        Some((host_and_port(advertised)?, host_and_port(target)?))
    };
    let pairs: Option<_> = properties.list(KEY).map(pair).collect();
    pairs.ok_or_else(|| PropertyError::value(KEY, "must be a comma-separated list of HOST:PORT=HOST:PORT"))
}

impl Client {
    /// Creates a client, which connects on first use.
    pub fn new(properties: &Properties) -> Result<Self, PropertyError> {
        let to_controllers = properties.text("bootstrap.controllers").is_some();
        let key = if to_controllers { "bootstrap.controllers" } else { "bootstrap.servers" };
        let bootstrap: Option<Vec<_>> = properties.list(key).map(host_and_port).collect();
        let bootstrap = bootstrap.filter(|addresses| !addresses.is_empty());

        let options = ConnectionOptions {
            client_id: properties.text("client.id").unwrap_or("ottla-tools").into(),
            timeout: properties.millis("request.timeout.ms", 30_000)?,
            max_response_bytes: MAX_RESPONSE_BYTES,
            security: security::from_properties(properties)?,
        };

        Ok(Self {
            bootstrap: bootstrap
                .ok_or_else(|| PropertyError::value(key, "must be a comma-separated list of HOST:PORT"))?,
            address_overrides: parse_forwarded_addresses(properties)?,
            to_controllers,
            options,
            api_timeout: properties.millis("default.api.timeout.ms", 60_000)?,
            backoff: properties.millis("retry.backoff.ms", 100)?,
            batches_offset_fetches: false,
            idle_connections: RefCell::default(),
            nodes: RefCell::default(),
            address_index: Cell::default(),
            warned_at: Cell::default(),
        })
    }

    /// The value for a request's `timeout_ms` field.
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.options.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// Returns a connection for exclusive use, from the pool if possible.
    pub async fn connect(&self, address: &str) -> Result<Connection> {
        let index =
            self.idle_connections.borrow().iter().position(|(idle_address, _)| idle_address == address);
        if let Some(index) = index {
            return Ok(self.idle_connections.borrow_mut().swap_remove(index).1);
        }

        let target = self.address_overrides.get(address).map_or(address, String::as_str);
        let mut connection = Connection::open(target, self.options.clone()).await?;
        for (api, version) in MAX_API_VERSIONS.iter() {
            connection.limit_version(*api, *version);
        }
        let offset_fetch =
            if self.batches_offset_fetches { BATCHED_OFFSET_FETCH } else { BATCHED_OFFSET_FETCH - 1 };
        connection.limit_version(ApiKey::OffsetFetch, offset_fetch);
        Ok(connection)
    }

    /// Sends a request once. `wait` extends the timeout, for requests that the node may delay.
    pub async fn call<R: Request>(&self, address: &str, request: &R, wait: Duration) -> Result<R::Response> {
        let mut connection = self.connect(address).await?;
        connection.set_timeout(self.options.timeout + wait);

        let response = connection.send(request).await;
        if response.as_ref().err().is_none_or(CallError::is_connection_reusable) {
            self.idle_connections.borrow_mut().push((address.to_owned(), connection));
        }
        Ok(response?)
    }

    /// Whether a node supports this version of an API, or a later one.
    pub async fn supports(&self, address: &str, api: ApiKey, version: i16) -> Result<bool> {
        let connection = self.connect(address).await?;
        let is_supported =
            connection.versions().get(&api.code()).is_some_and(|(_, highest)| *highest >= version);
        self.idle_connections.borrow_mut().push((address.to_owned(), connection));
        Ok(is_supported)
    }

    /// Repeats `attempt` until it succeeds, fails with a non-retriable error, or times out.
    pub async fn retry<T>(&self, attempt: impl AsyncFn() -> Result<T>) -> Result<T> {
        let deadline = Instant::now() + self.api_timeout;
        let mut last_error = None;
        while let Ok(outcome) = timeout_at(deadline, attempt()).await {
            match outcome {
                Err(error) if error.is_retriable() => self.warn(last_error.insert(error)),
                outcome => return outcome,
            }
            if timeout_at(deadline, sleep(self.backoff)).await.is_err() {
                break;
            }
        }

        Err(ClientError::TimedOut(
            self.api_timeout,
            last_error.map_or("no response".to_owned(), |error| error.to_string()),
        ))
    }

    /// Warns about an unreachable node, at most every five seconds. Silent retries would look like a hang.
    pub fn warn(&self, error: &ClientError) {
        let is_due = self.warned_at.get().is_none_or(|at| at.elapsed() > Duration::from_secs(5));
        if is_due && matches!(error, ClientError::Call(_)) {
            stderrln!("WARN {error}; retrying");
            self.warned_at.set(Some(Instant::now()));
        }
    }

    /// Sends a request to any broker, which forwards controller requests. With `bootstrap.controllers`, sends
    /// it to the active controller.
    pub async fn send<R: Request>(&self, request: &R) -> Result<R::Response> {
        self.retry(async || self.send_once(request).await).await
    }

    async fn send_once<R: Request>(&self, request: &R) -> Result<R::Response> {
        if !self.to_controllers {
            return self.call_any(request).await;
        }

        let active = self.refresh_nodes(false).await?.controller_id;
        self.call(&self.address_of(active)?, request, Duration::ZERO).await
    }

    /// Sends a request to a specific node, with retries.
    pub async fn send_to_node<R: Request>(&self, id: i32, request: &R) -> Result<R::Response> {
        if self.address_of(id).is_err() {
            self.cluster(false).await?;
        }

        let address = self.address_of(id).map_err(|_| ClientError::NoSuchNode(id))?;
        self.retry(async || self.call(&address, request, Duration::ZERO).await).await
    }

    /// Returns the cluster ID and the nodes.
    pub async fn cluster(&self, with_fenced: bool) -> Result<(Str, Vec<Node>)> {
        let response = self.retry(async || self.refresh_nodes(with_fenced).await).await?;
        Ok((response.cluster_id, self.nodes.borrow().values().cloned().collect()))
    }

    /// Returns a node's address from the cached metadata.
    pub fn address_of(&self, id: i32) -> Result<String> {
        let unavailable = || ServerError::of(ottla_wire::ErrorCode::LeaderNotAvailable).into();
        self.nodes.borrow().get(&id).map(Node::address).ok_or_else(unavailable)
    }

    async fn refresh_nodes(&self, include_fenced_brokers: bool) -> Result<DescribeClusterResponse> {
        let endpoint_type = if self.to_controllers { 2 } else { 1 };
        let request = DescribeClusterRequest { endpoint_type, include_fenced_brokers, ..Default::default() };
        let mut response = self.call_any(&request).await?;
        check(response.error_code, response.error_message.as_ref())?;

        self.cache_nodes(response.brokers.drain(..).map(|broker| Node {
            id: broker.broker_id,
            host: broker.host,
            port: broker.port,
            rack: broker.rack,
            is_fenced: broker.is_fenced,
        }));
        Ok(response)
    }

    fn cache_nodes(&self, nodes: impl Iterator<Item = Node>) {
        *self.nodes.borrow_mut() = nodes.map(|node| (node.id, node)).collect();
    }

    /// Sends a request once, initially to the first bootstrap address. Failures rotate through the other
    /// bootstrap addresses, and then the nodes from the metadata.
    async fn call_any<R: Request>(&self, request: &R) -> Result<R::Response> {
        let node_addresses: Vec<_> = self.nodes.borrow().values().map(Node::address).collect();
        let address = self.bootstrap.iter().chain(&node_addresses).cycle().nth(self.address_index.get());

        let response = self.call(address.map_or("", String::as_str), request, Duration::ZERO).await;
        if response.as_ref().is_err_and(ClientError::is_retriable) {
            self.address_index
                .set((self.address_index.get() + 1) % (self.bootstrap.len() + node_addresses.len()));
        }
        response
    }
}

/// Kafka accepts `PLAINTEXT://host:9092`, and `:9092` for localhost.
fn host_and_port(text: &str) -> Option<String> {
    let (host, port) = text.rsplit("://").next()?.rsplit_once(':')?;
    let host = if host.is_empty() { "localhost" } else { host.trim_matches(['[', ']']) };
    Some(ottla_client::address(host, port.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_common_address_formats() {
        let parsed = ["a:1", "SSL://a:1", ":1", "[::1]:1", "a", "a:70000"].map(host_and_port);
        let expected = [Some("a:1"), Some("a:1"), Some("localhost:1"), Some("[::1]:1"), None, None];
        assert_eq!(parsed.each_ref().map(Option::as_deref), expected);
    }
}
