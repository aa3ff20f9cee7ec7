//! The SASL logins and PLAIN users that exist only in the JAAS entries of the old nodes.

use std::collections::BTreeMap;

use ottla_config::jaas;
use ottla_properties::Charset;

use super::node::{SourceNode, USE_MIRRORMAKER};
use super::snapshot::SourceSnapshot;
use crate::error::{Result, fail_precondition};
use crate::findings::Findings;
use crate::json;
use crate::platform::{KafkaProperties, NodeCredentials, NodeEndpoint, Platform};

fn options(node: &SourceNode, listener: &str, mechanism: &str) -> Option<BTreeMap<String, String>> {
    let key = format!("listener.name.{listener}.{mechanism}.sasl.jaas.config").to_lowercase();
    Some(jaas::parse(node.static_config.get(&key).filter(|value| !value.contains("${"))?).ok()?.options)
}

/// The credentials with which a node authenticates to the other nodes.
pub(super) fn credentials(node: &SourceNode, listener: &str, mechanism_key: &str) -> Result<NodeCredentials> {
    let pod = json::name(&node.pod);
    let mechanism = node.get(mechanism_key).to_uppercase();
    if node.addresses("listeners").any(|address| node.protocol(&address.0).ends_with("SSL")) {
        return fail_precondition(format!(
            "pod {pod} uses TLS, and the chart keeps no CA key to renew it with: {USE_MIRRORMAKER}"
        ));
    }
    if node.protocol(listener) == "PLAINTEXT" {
        return Ok(NodeCredentials::Anonymous);
    }

    let mut options = options(node, listener, &mechanism).unwrap_or_default();
    match (options.remove("username"), options.remove("password")) {
        (Some(username), Some(password)) => Ok(NodeCredentials::Sasl { mechanism, username, password }),
        _ => fail_precondition(format!(
            "pod {pod} has no PLAIN or SCRAM login for listener {listener}: set {mechanism_key}=PLAIN"
        )),
    }
}

/// The properties that the operator adds to each node's security config until the migration is committed.
pub(super) fn security_properties(snapshot: &SourceSnapshot, findings: &mut Findings) -> String {
    let internal_listeners = [&snapshot.controller_listener.name, &snapshot.replication_listener.name];
    let mut properties = KafkaProperties::new();
    for node in &snapshot.nodes {
        let is_login = |key: &str| key.ends_with(".sasl.jaas.config") || key.starts_with("sasl.mechanism.");
        for (key, value) in node.static_config.iter().filter(|(key, _)| is_login(key)) {
            findings.warnings.extend(jaas::property_warnings(key, value));
            if properties.insert(key.clone(), value.clone()).is_some_and(|other| other != *value) {
                findings.blockers.insert(format!("{key} differs between nodes: restart them with one value"));
            }
        }

        for (name, ..) in
            node.addresses("listeners").filter(|address| internal_listeners.contains(&&address.0))
        {
            if node.protocol(&name) != "PLAINTEXT" {
                let mechanisms = node.get(&node.listener_key(&name, "sasl.enabled.mechanisms"));
                properties.insert(
                    format!("listener.name.{}.sasl.enabled.mechanisms", name.to_lowercase()),
                    mechanisms.to_owned(),
                );
            }
        }
    }

    let protocols = internal_listeners.map(|name| format!("{name}:{}", snapshot.broker.protocol(name)));
    properties.insert("listener.security.protocol.map".to_owned(), protocols.join(","));

    ottla_properties::render(properties, Charset::Utf8)
}

/// The passwords by user. After the commit, every SASL listener accepts all of them.
pub(super) fn plain_users(snapshot: &SourceSnapshot, findings: &mut Findings) -> BTreeMap<String, String> {
    let node = &snapshot.broker;
    let mut first_listener_users = None;
    for (name, _) in snapshot.client_listeners(node) {
        let has_plain = node
            .list(&node.listener_key(&name, "sasl.enabled.mechanisms"))
            .any(|mechanism| mechanism == "PLAIN");
        if !has_plain || node.protocol(&name) == "PLAINTEXT" {
            continue;
        }

        let user =
            |(key, password): (String, String)| Some((key.strip_prefix("user_")?.to_owned(), password));
        let users = options(node, &name, "plain")
            .map(|options| BTreeMap::from_iter(options.into_iter().filter_map(user)));
        if users.is_none() || *first_listener_users.get_or_insert_with(|| users.clone()) != users {
            findings
                .blockers
                .insert(format!("listener {name} has its own PLAIN users: list all in sasl.client.users"));
        }
    }

    first_listener_users.flatten().unwrap_or_default()
}

/// The commit gives each user one password for all mechanisms. The chart changes only the PLAIN password, so
/// the two can differ.
pub(super) fn check_scram_passwords(
    platform: &dyn Platform,
    snapshot: &SourceSnapshot,
    plain_users: &BTreeMap<String, String>,
    findings: &mut Findings,
) -> Result<()> {
    let node = &snapshot.broker;
    for (username, mechanism) in platform.scram_credentials(&node.endpoint(&snapshot.replication_listener))? {
        let offers = |name: &str| {
            let key = node.listener_key(name, "sasl.enabled.mechanisms");
            node.protocol(name) != "PLAINTEXT" && node.list(&key).any(|enabled| enabled == mechanism)
        };
        let listener = snapshot.client_listeners(node).into_iter().find(|listener| offers(&listener.0));
        let Some(((_, port), password)) = listener.zip(plain_users.get(&username).cloned()) else { continue };

        let problem = format!(
            "user {username} has different passwords for PLAIN and {mechanism}: make them equal, or delete \
             the unused credential with kafka-configs.sh"
        );
        let credentials = NodeCredentials::Sasl { mechanism, username, password };
        if !platform.can_authenticate(&NodeEndpoint {
            pod: json::name(&node.pod).to_owned(),
            port,
            credentials,
        })? {
            findings.blockers.insert(problem);
        }
    }
    Ok(())
}
