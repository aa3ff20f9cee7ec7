//! Checks the host names of listeners behind a proxy, which depend on the node IDs.

use super::{Invalid, Node};
use ottla_api::cluster::{Listener, ListenerType};
use std::collections::BTreeMap;

/// # Errors
/// The first name that is not a valid DNS name, or is used twice with the same port.
pub fn check(listeners: &[Listener], nodes: &[Node]) -> Result<(), Invalid> {
    let mut used = BTreeMap::new();
    for (listener, hosts) in
        listeners.iter().filter_map(|listener| Some((listener, listener.hosts.as_ref()?)))
    {
        let field = |part: &str| format!("spec.listeners[{}].{part}", listener.name);
        let mut addresses = vec![(field("hosts.bootstrap"), hosts.bootstrap.clone(), hosts.port)];
        for node in nodes.iter().filter(|node| node.is_broker()) {
            let overrides = listener.broker_overrides(node.id);
            let port = overrides.and_then(|advertised| advertised.port).unwrap_or(hosts.port);
            match overrides.and_then(|advertised| advertised.host.clone()) {
                // The user's own proxy may route by port.
                Some(_) if listener.type_ != ListenerType::Gateway => {}
                Some(host) => addresses.push((field(&format!("advertised[{}].host", node.id)), host, port)),
                None => addresses.push((field("hosts.broker"), hosts.broker_host(node.id), port)),
            }
        }

        for (field, host, port) in addresses {
            let reason = match used.insert((host.clone(), port), field.clone()) {
                Some(other) => format!("{host}:{port} is also the address of {other}; use another name"),
                None if is_dns_name(&host) => continue,
                None => format!("{host} is not a lower-case DNS name, which routing by SNI needs"),
            };
            return Err(Invalid::Spec { field, reason });
        }
    }

    Ok(())
}

fn is_dns_name(host: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    };
    let is_numeric =
        host.rsplit('.').next().is_some_and(|label| label.bytes().all(|byte| byte.is_ascii_digit()));
    host.len() <= 253 && host.split('.').all(is_label) && !is_numeric
}

#[cfg(test)]
mod tests {
    use crate::fixtures::{cluster, validated};
    use serde_json::json;

    #[test]
    fn every_host_must_be_a_unique_dns_name() {
        for (bootstrap, broker, problem) in [
            ("kafka.example.org", "b{id}.example.org", ""),
            ("b0.example.org", "b{id}.example.org", "is also the address of"),
            ("192.0.2.1", "b{id}.example.org", "hosts.bootstrap: 192.0.2.1 is not"),
            ("kafka.example.org", "b{id}-{pod}.example.org", "hosts.broker: b0-{pod}.example.org is not"),
            ("kafka.example.org", "b{id}..org", "is not a lower-case DNS name"),
        ] {
            let resource = cluster(|spec| {
                spec["listeners"][1]["type"] = json!("cluster-ip");
                spec["listeners"][1]["hosts"] = json!({"bootstrap": bootstrap, "broker": broker});
            });

            let message = validated(&resource, &Default::default())
                .err()
                .map(|error| error.to_string())
                .unwrap_or_default();
            assert!(
                message.contains(problem) && message.is_empty() == problem.is_empty(),
                "{broker}: {message}"
            );
        }
    }
}
