//! Resolves and cross-checks a node's ID, roles, listeners and quorum settings.

use crate::listener::{self, ProtocolMap, check_ports, host_and_port, protocol_map};
use crate::reader::Reader;
use crate::{
    ConfigError, ConfigErrors, Listener, ListenerName, Origin, Roles, SecurityProtocol, Settings, Voter,
    value,
};

/// The node's identity, listeners and quorum membership.
pub(crate) struct NodeConfig {
    pub(crate) id: i32,
    pub(crate) roles: Roles,
    pub(crate) listeners: Vec<Listener>,
    pub(crate) advertised: Vec<Listener>,
    pub(crate) advertised_controllers: Vec<Listener>,
    pub(crate) controller_names: Vec<ListenerName>,
    pub(crate) inter_broker: ListenerName,
    pub(crate) protocols: ProtocolMap,
    pub(crate) voters: Vec<Voter>,
    pub(crate) bootstrap_servers: Vec<(String, u16)>,
}

const CONTROLLER: &str = "CONTROLLER";
const CONTROLLER_PORT: u16 = 9093;

/// The defaults that `apply_single_node_defaults` filled in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppliedDefaults {
    /// `process.roles` is set, so no defaults were applied.
    Nothing,
    /// The node runs as a single-node cluster.
    Node,
    /// As `Node`, and a controller listener was added too.
    NodeWithController,
}

/// Without `process.roles`, configures a single-node cluster: a combined broker and controller with its data
/// in `./data`. Explicit settings are kept.
pub(crate) fn apply_single_node_defaults(settings: &mut Settings) -> AppliedDefaults {
    if settings.is_set("process.roles") {
        return AppliedDefaults::Nothing;
    }

    if !settings.is_set("listeners") && !settings.is_set("advertised.listeners") {
        settings.set_default("advertised.listeners", "PLAINTEXT://localhost:9092");
    }
    settings.set_default("process.roles", "broker,controller");
    settings.set_default("node.id", "1");
    settings.set_default("broker.id", "1");
    if !settings.is_set("log.dir") {
        settings.set_default("log.dirs", "data");
    }
    // With Kafka's default of 3, consumer groups would not work on a single node.
    settings.set_default("offsets.topic.replication.factor", "1");

    apply_default_controller_listener(settings)
}

fn apply_default_controller_listener(settings: &mut Settings) -> AppliedDefaults {
    settings.set_default("controller.listener.names", CONTROLLER);
    let name = settings.text("controller.listener.names").unwrap_or(CONTROLLER);
    let name = name.split(',').next().unwrap_or(CONTROLLER).trim().to_uppercase();

    let listeners = settings.text("listeners").unwrap_or("PLAINTEXT://:9092").to_owned();
    let bind_address = listeners.split(',').find_map(|entry| {
        let (listener, address) = entry.trim().split_once("://")?;
        listener.eq_ignore_ascii_case(&name).then_some(address)
    });
    let servers = match bind_address.map(host_and_port) {
        None => format!("localhost:{}", free_port(&listeners)),
        Some(Some((host, port))) if !listener::is_wildcard(&host) && !host.contains(':') => {
            format!("{host}:{port}")
        }
        Some(address) => format!("localhost:{}", address.map_or(CONTROLLER_PORT, |(_, port)| port)),
    };

    let has_listener = bind_address.is_some();
    if !has_listener {
        extend(settings, "listeners", &listeners, &format!("{name}://{servers}"));
    }
    if !settings.is_set("controller.quorum.voters") {
        settings.set_default("controller.quorum.bootstrap.servers", &servers);
    }

    const MAP: &str = "listener.security.protocol.map";
    if let Some(protocols) = settings.text(MAP).map(str::to_owned).filter(|map| !maps_listener(map, &name)) {
        extend(settings, MAP, &protocols, &format!("{name}:PLAINTEXT"));
    }

    if has_listener { AppliedDefaults::Node } else { AppliedDefaults::NodeWithController }
}

/// The lowest port, starting at [`CONTROLLER_PORT`], that none of these listeners uses.
fn free_port(listeners: &str) -> u16 {
    let is_taken = |port: u16| listeners.split(',').any(|entry| entry.trim().ends_with(&format!(":{port}")));
    (CONTROLLER_PORT..u16::MAX).find(|port| !is_taken(*port)).unwrap_or(CONTROLLER_PORT)
}

/// Adds an element to a list. The setting keeps its origin.
fn extend(settings: &mut Settings, key: &str, list: &str, element: &str) {
    let origin = settings.get(key).map_or(Origin::SingleNode, |setting| setting.origin.clone());
    settings.set(key, &format!("{list},{element}"), origin);
}

fn maps_listener(map: &str, name: &str) -> bool {
    map.split(',')
        .any(|pair| pair.trim().rsplit_once(':').is_some_and(|(key, _)| key.eq_ignore_ascii_case(name)))
}

/// Reads and cross-checks the node's properties.
pub(crate) fn resolve(read: &Reader<'_>, host_name: &str) -> Result<NodeConfig, ConfigErrors> {
    let id = node_id(read)?;
    let roles = roles(read)?;

    if read.list("controller.listener.names").is_empty() {
        return Err(conflict(
            "controller.listener.names is required when process.roles is set: the usual value is CONTROLLER",
        )
        .into());
    }

    let controller_names: Vec<_> =
        read.list("controller.listener.names").iter().map(|name| ListenerName::new(name)).collect();
    let protocols = protocols(read, &controller_names)?;
    let listeners = parse_listeners(read, "listeners", &read.list("listeners"), &protocols)?;
    check_ports(&listeners).map_err(|reason| read.invalid("listeners", reason))?;

    let voters = voters(read)?;
    let local_voter = voters.iter().find(|voter| voter.id == id);
    let (advertised, advertised_controllers) =
        advertised(read, &listeners, &protocols, local_voter, host_name)?
            .into_iter()
            .partition(|listener| !controller_names.contains(&listener.name));

    let node = NodeConfig {
        id,
        roles,
        inter_broker: inter_broker(read)?,
        voters,
        bootstrap_servers: bootstrap_servers(read)?,
        listeners,
        advertised,
        advertised_controllers,
        controller_names,
        protocols,
    };

    check_controllers(read, &node)?;
    check_broker(read, &node)?;
    check_quorum(read, &node)?;
    Ok(node)
}

fn node_id(read: &Reader<'_>) -> Result<i32, ConfigError> {
    if !read.is_set("node.id") {
        return Err(conflict("node.id is required when process.roles is set"));
    }

    let id: i32 = read.number("node.id");
    if read.number::<i32>("broker.id") < 0 {
        return Err(
            read.invalid("broker.id", "must be at least 0: node IDs are not generated automatically".into())
        );
    }
    if read.number::<i32>("broker.id") != id {
        return Err(conflict(
            "node.id and broker.id are synonyms but have different values: remove broker.id",
        ));
    }

    Ok(id)
}

fn roles(read: &Reader<'_>) -> Result<Roles, ConfigError> {
    let list = read.list("process.roles");
    let has = |role: &str| list.iter().any(|name| name == role);
    let roles = Roles { broker: has("broker"), controller: has("controller") };
    if list.is_empty() {
        Err(conflict("process.roles must contain broker, controller or both"))
    } else {
        Ok(roles)
    }
}

/// Parses `listener.security.protocol.map`. If it is not set, controller listeners default to PLAINTEXT,
/// which [`super::safeguards`] rejects on a secured node.
fn protocols(read: &Reader<'_>, controllers: &[ListenerName]) -> Result<ProtocolMap, ConfigError> {
    const KEY: &str = "listener.security.protocol.map";
    let mut map = protocol_map(&read.text(KEY)).map_err(|reason| read.invalid(KEY, reason))?;
    if !read.is_set(KEY) {
        for name in controllers {
            map.entry(name.clone()).or_insert(SecurityProtocol::Plaintext);
        }
    }
    Ok(map)
}

fn parse_listeners(
    read: &Reader<'_>,
    key: &str,
    entries: &[String],
    protocols: &ProtocolMap,
) -> Result<Vec<Listener>, ConfigError> {
    listener::listeners(&entries.join(","), protocols).map_err(|reason| read.invalid(key, reason))
}

/// The addresses to advertise: `advertised.listeners`, or `listeners` if that is empty. Missing controller
/// listeners are added. An empty host becomes the local host name, except that a static voter's controller
/// listener uses its address from `controller.quorum.voters`.
fn advertised(
    read: &Reader<'_>,
    listeners: &[Listener],
    protocols: &ProtocolMap,
    local_voter: Option<&Voter>,
    host_name: &str,
) -> Result<Vec<Listener>, ConfigError> {
    const KEY: &str = "advertised.listeners";
    let explicit = parse_listeners(read, KEY, &read.list(KEY), protocols)?;
    for listener in &explicit {
        if !listeners.iter().any(|bound| bound.name == listener.name) {
            return Err(read.invalid(
                KEY,
                format!(
                    "{} is not defined in listeners: add it there, or do not advertise it",
                    listener.name
                ),
            ));
        }
        if listener.is_wildcard() && !listener.host.is_empty() {
            return Err(read.invalid(
                KEY,
                format!(
                    "clients cannot connect to {}: advertise a name or address that they can reach",
                    listener.host
                ),
            ));
        }
    }

    let derive_all = explicit.is_empty();
    let controllers = read.list("controller.listener.names");
    let is_controller =
        |listener: &Listener| controllers.iter().any(|name| ListenerName::new(name) == listener.name);
    let mut advertised_listeners = explicit;
    for bound in listeners.iter().filter(|bound| derive_all || is_controller(bound)) {
        if !advertised_listeners.iter().any(|listener| listener.name == bound.name) {
            advertised_listeners.push(derive_advertised(read, bound, is_controller(bound))?);
        }
    }

    let first_controller_name = controllers.first().map(|name| ListenerName::new(name));
    for listener in &mut advertised_listeners {
        if let Some(voter) = local_voter
            .filter(|_| listener.host.is_empty() && first_controller_name.as_ref() == Some(&listener.name))
        {
            voter.host.clone_into(&mut listener.host);
            listener.port = voter.port;
        }
        if listener.host.is_empty() {
            host_name.clone_into(&mut listener.host);
        }
    }

    Ok(advertised_listeners)
}

fn derive_advertised(
    read: &Reader<'_>,
    bound: &Listener,
    is_controller: bool,
) -> Result<Listener, ConfigError> {
    let mut listener = bound.clone();
    if listener.is_wildcard() && !listener.host.is_empty() {
        if !is_controller {
            let reason = format!(
                "clients cannot connect to {}: set advertised.listeners to a name or address that they \
                 can reach",
                bound.host
            );
            return Err(read.invalid("listeners", reason));
        }
        listener.host.clear();
    }
    Ok(listener)
}

fn inter_broker(read: &Reader<'_>) -> Result<ListenerName, ConfigError> {
    let name = read.optional_text("inter.broker.listener.name");
    if name.is_some() && read.is_set("security.inter.broker.protocol") {
        return Err(conflict(
            "inter.broker.listener.name and security.inter.broker.protocol are both set: set only one",
        ));
    }

    Ok(ListenerName::new(&name.unwrap_or_else(|| read.text("security.inter.broker.protocol"))))
}

fn voters(read: &Reader<'_>) -> Result<Vec<Voter>, ConfigError> {
    const KEY: &str = "controller.quorum.voters";
    let voter = |entry: &String| {
        let (id, address) = entry.split_once('@')?;
        let (host, port) = host_and_port(address)?;
        let id = id.parse().ok().filter(|id: &i32| *id >= 0)?;
        (!host.is_empty()).then_some(Voter { id, host, port })
    };

    let voters = value::distinct(read.list(KEY)).iter().map(voter).collect::<Option<Vec<_>>>();
    let voters = voters.ok_or_else(|| read.invalid(KEY, "must be a list of ID@HOST:PORT".into()))?;

    let duplicate =
        voters.iter().enumerate().find(|(i, voter)| voters.iter().take(*i).any(|other| other.id == voter.id));
    match duplicate {
        Some((_, voter)) => {
            Err(read.invalid(KEY, format!("node {} is listed twice, with different addresses", voter.id)))
        }
        None => Ok(voters),
    }
}

fn bootstrap_servers(read: &Reader<'_>) -> Result<Vec<(String, u16)>, ConfigError> {
    const KEY: &str = "controller.quorum.bootstrap.servers";
    let server = |entry: &String| host_and_port(entry).filter(|(host, _)| !host.is_empty());
    let servers = value::distinct(read.list(KEY)).iter().map(server).collect::<Option<Vec<_>>>();
    servers.ok_or_else(|| read.invalid(KEY, "must be a list of HOST:PORT".into()))
}

fn check_controllers(read: &Reader<'_>, node: &NodeConfig) -> Result<(), ConfigError> {
    const KEY: &str = "controller.listener.names";
    let is_bound = |name: &ListenerName| node.listeners.iter().any(|listener| listener.name == *name);
    if node.roles.controller {
        if let Some(name) = node.controller_names.iter().find(|name| !is_bound(name)) {
            let reason = format!(
                "{name} is not defined in listeners: add {name}://:9093 there, because this node is a controller"
            );
            return Err(read.invalid(KEY, reason));
        }
    } else if let Some(name) = node.controller_names.iter().find(|name| is_bound(name)) {
        return Err(read.invalid(
            KEY,
            format!("{name} must not be in listeners, because this node is not a controller"),
        ));
    }

    if node.controller_names.contains(&node.inter_broker) {
        return Err(read.invalid(
            KEY,
            format!(
                "{} is the inter-broker listener and cannot also be a controller listener",
                node.inter_broker
            ),
        ));
    }
    Ok(())
}

fn check_broker(read: &Reader<'_>, node: &NodeConfig) -> Result<(), ConfigError> {
    let broker_listener_count =
        node.listeners.iter().filter(|listener| !node.controller_names.contains(&listener.name)).count();
    if !node.roles.broker {
        return if broker_listener_count == 0 {
            Ok(())
        } else {
            Err(read.invalid("listeners", "a controller-only node can have only controller listeners".into()))
        };
    }

    if broker_listener_count == 0 {
        return Err(read.invalid(
            "listeners",
            "a broker needs at least one listener that is not in controller.listener.names".into(),
        ));
    }
    if !node.advertised.iter().any(|listener| listener.name == node.inter_broker) {
        let names: Vec<_> = node.advertised.iter().map(|listener| listener.name.as_str()).collect();
        return Err(conflict(&format!(
            "inter.broker.listener.name is {}, which is not advertised: set it to one of {}",
            node.inter_broker,
            names.join(", ")
        )));
    }
    Ok(())
}

fn check_quorum(read: &Reader<'_>, node: &NodeConfig) -> Result<(), ConfigError> {
    if node.voters.is_empty() {
        if node.bootstrap_servers.is_empty() {
            return Err(conflict(
                "controller.quorum.bootstrap.servers (or controller.quorum.voters) is required when process.roles is set",
            ));
        }
        return Ok(());
    }

    let is_voter = node.voters.iter().any(|voter| voter.id == node.id);
    if is_voter == node.roles.controller {
        return Ok(());
    }

    let reason = if is_voter {
        format!("node {} is listed as a voter, so process.roles must contain controller", node.id)
    } else {
        format!(
            "node {} is a controller but is not listed as a voter: the list must be the same on all \
             nodes, and a node added later must have process.roles=broker",
            node.id
        )
    };
    Err(read.invalid("controller.quorum.voters", reason))
}

fn conflict(text: &str) -> ConfigError {
    ConfigError::Conflict(text.to_owned())
}
