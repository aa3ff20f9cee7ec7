//! The operator's connections to Kafka nodes: routed through Services, with real TLS over in-memory streams.
//! NetworkPolicies and the traffic between nodes are not modeled.

use super::{Kafka, admin_port, node::unix_time, requests};
use crate::simulation::{
    api::{Key, SERVICES, items},
    kubelet::Sandbox,
    world::{SharedWorld, World},
};
use ottla_api::names;
use ottla_client::{admin::Identity, environment::Stream};
use std::{
    io::{self, Cursor, ErrorKind},
    sync::Arc,
    time::Duration,
};
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ClientConnection, Connection, ServerConnection,
        pki_types::{CertificateDer, ServerName},
    },
};

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

/// The node at the other end of a connection.
#[derive(Clone)]
pub struct Peer {
    pub world: SharedWorld,
    pub cluster: String,
    pub id: i32,
}

impl Peer {
    pub fn with<T>(&self, action: impl FnOnce(&mut Kafka) -> T) -> T {
        action(self.world.lock().clusters.get_mut(&self.cluster).unwrap())
    }

    /// Delays a message, for as long as the operator is partitioned from the nodes.
    pub async fn network_delay(&self) {
        network_delay(&self.world).await;
    }
}

async fn network_delay(world: &SharedWorld) {
    let delay = {
        let mut world = world.lock();
        world.faults.partitioned_until.saturating_sub(world.now) + world.random(1, 4)
    };
    tokio::time::sleep(Duration::from_millis(delay)).await;
    world.hang_if_operator_crashed().await;
}

pub async fn connect(world: SharedWorld, address: String) -> io::Result<Box<dyn Stream>> {
    let (peer, is_admin) = resolve(world, &address).await?;
    Ok(open(&peer.clone(), move |stream| async move { accept(&peer, is_admin, stream).await }))
}

/// Every request to an admin port has its own connection, and their handshakes would take most of the time.
/// So a successful one is not repeated while both identities and the hour stay the same.
pub async fn connect_admin(
    world: SharedWorld,
    address: String,
    name: ServerName<'static>,
    client: Identity,
) -> io::Result<(Box<dyn Stream>, Option<CertificateDer<'static>>)> {
    let (peer, _) = resolve(world, &address).await?;
    let server = peer.with(|kafka| kafka.nodes[&peer.id].identity.clone()).ok_or(ErrorKind::NotFound)?.0;

    let attempt = Handshake { client, server, name, hour: unix_time().as_secs() / 3600 };
    let last = peer.with(|kafka| kafka.nodes[&peer.id].last_handshake.clone());
    let server_cert = match last.filter(|cached| cached.0 == attempt) {
        Some(last) => Some(last.1.clone()),
        None => attempt.perform().inspect(|server_cert| {
            let last = Some(Arc::new((attempt, server_cert.clone())));
            peer.with(|kafka| kafka.nodes.get_mut(&peer.id).unwrap().last_handshake = last);
        }),
    };

    let is_authenticated = server_cert.is_some();
    let stream = open(&peer.clone(), move |stream| async move {
        if is_authenticated {
            admin_port::serve(&peer, Box::new(stream)).await
        } else {
            accept(&peer, true, stream).await
        }
    });
    Ok((stream, server_cert))
}

/// The inputs that determine whether a TLS handshake with an admin port succeeds.
#[derive(PartialEq)]
pub struct Handshake {
    client: Identity,
    server: Identity,
    name: ServerName<'static>,
    hour: u64,
}

impl Handshake {
    /// The server's certificate, if each side accepts the other.
    fn perform(&self) -> Option<CertificateDer<'static>> {
        let client =
            ClientConnection::new(Arc::new(self.client.client_config().ok()?), self.name.clone()).ok()?;
        let server =
            ServerConnection::new(Arc::new(self.server.admin_server_config(unix_time()).ok()?)).ok()?;
        let mut client = Connection::from(client);
        let mut server = Connection::from(server);

        while client.is_handshaking() || server.is_handshaking() {
            deliver(&mut client, &mut server)?;
            deliver(&mut server, &mut client)?;
        }
        client.peer_certificates()?.first().cloned()
    }
}

fn deliver(from: &mut Connection, to: &mut Connection) -> Option<()> {
    let mut bytes = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut bytes).ok()?;
    }

    let mut rest = bytes.as_slice();
    while !rest.is_empty() {
        to.read_tls(&mut rest).ok()?;
        to.process_new_packets().ok()?;
    }
    Some(())
}

/// The node at an address, and whether that is its admin port.
async fn resolve(world: SharedWorld, address: &str) -> io::Result<(Peer, bool)> {
    network_delay(&world).await;
    let (host, port) = address.rsplit_once(':').unwrap();
    let port = port.parse().unwrap();
    let (cluster, id) = world.lock().route(host, port).ok_or(ErrorKind::ConnectionRefused)?;
    Ok((Peer { world, cluster, id }, i32::from(port) == names::ADMIN_PORT))
}

/// Opens a connection that `serve` handles until the node exits.
fn open<Serving>(peer: &Peer, serve: impl FnOnce(DuplexStream) -> Serving) -> Box<dyn Stream>
where
    Serving: Future<Output = io::Result<()>> + Send + 'static,
{
    let (client, server) = tokio::io::duplex(1 << 16);
    let exited = peer.with(|kafka| kafka.nodes[&peer.id].exited.clone());
    let serving = Box::pin(serve(server));

    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = exited.cancelled() => {}
            _ = serving => {}
        }
    });
    Box::new(client)
}

async fn accept(peer: &Peer, is_admin: bool, mut stream: DuplexStream) -> io::Result<()> {
    let first = stream.read_u8().await?;
    let (read, write) = tokio::io::split(stream);
    let stream = tokio::io::join(Cursor::new([first]).chain(read), write);
    if first != TLS_HANDSHAKE {
        return if is_admin { Ok(()) } else { requests::serve(peer, Box::new(stream), false).await };
    }

    let (identity, _) =
        peer.with(|kafka| kafka.nodes[&peer.id].identity.clone()).ok_or(ErrorKind::NotFound)?;
    let mut config =
        if is_admin { identity.admin_server_config(unix_time()) } else { identity.listener_config() }
            .unwrap();
    config.send_tls13_tickets = 0;
    let stream = Box::new(TlsAcceptor::from(Arc::new(config)).accept(stream).await?);
    if is_admin { admin_port::serve(peer, stream).await } else { requests::serve(peer, stream, true).await }
}

impl World {
    /// The process behind a Service's DNS name or a pod's IP address.
    fn route(&mut self, host: &str, mut port: u16) -> Option<(String, i32)> {
        let endpoints: Vec<&Sandbox> = match host.split('.').collect::<Vec<_>>()[..] {
            // The pre-migration DNS alias of a node. Its EndpointSlice has the name of the target Service.
            [hostname, _, namespace, "svc"] => {
                let slices = self.kube.list("endpointslices", namespace);
                let alias = slices.iter().find(|slice| slice["endpoints"][0]["hostname"] == hostname)?;
                return self.route(&format!("{}.{namespace}.svc", alias.key.name), port);
            }
            [name, namespace, "svc"] => {
                let service = self.kube.get(&Key::new(SERVICES, namespace, name))?;
                let spec = &service["spec"];
                let target = &items(&spec["ports"]).iter().find(|entry| entry["port"] == port)?["targetPort"];
                port = target.as_u64().map_or(port, |number| number.try_into().unwrap());
                let selects = |sandbox: &&Sandbox| {
                    let mut selector = spec["selector"].as_object().unwrap().iter();
                    selector.all(|(key, value)| sandbox.pod["metadata"]["labels"][key] == *value)
                        && (spec["publishNotReadyAddresses"] == true
                            || (sandbox.pod.is_ready() && !sandbox.pod.is_terminating()))
                };
                self.sandboxes
                    .values()
                    .filter(|sandbox| sandbox.pod.key.namespace == namespace)
                    .filter(selects)
                    .collect()
            }
            _ => self.sandboxes.values().filter(|sandbox| sandbox.pod["status"]["podIP"] == host).collect(),
        };

        let sandbox = endpoints.get(self.rng.below(endpoints.len()))?;
        self.node(sandbox).filter(|node| node.listens_on(port)).and(sandbox.node.clone())
    }
}
