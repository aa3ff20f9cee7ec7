//! Keeps the ports of a pre-migration Service with their listeners when those change.

use crate::cluster::spec::listener_changes::{OldListener, OldState};
use k8s_openapi::{
    api::core::v1::{Service, ServicePort},
    apimachinery::pkg::util::intstr::IntOrString,
};
use ottla_api::{cluster::Listener, names};

/// What becomes of a Service.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Kept,
    /// It leads from outside to nothing but removed listeners without authentication.
    Closed,
}

/// Points each port whose listener gives up its number to that listener's name, so that the Service never
/// leads to the next listener with that number. An external Service loses the ports of closed listeners.
pub(super) fn follow_listeners(service: &mut Service, current: &[Listener], old: &[OldListener]) -> Fate {
    let Some(spec) = &mut service.spec else { return Fate::Kept };
    let Some(ports) = spec.ports.as_mut().filter(|ports| !ports.is_empty()) else { return Fate::Kept };
    let is_external = matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"));

    ports.retain_mut(|port| {
        let Some(old) = old.iter().find(|old| leads_to(port, &old.listener)) else { return true };
        if old.state != OldState::Moved && current.iter().any(|new| is_renamed(&old.listener, new)) {
            port.target_port = Some(IntOrString::Int(old.listener.port));
            return true;
        }

        port.target_port = Some(IntOrString::String(names::container_port(&old.listener.name)));
        !(is_external && old.state == OldState::Closed)
    });
    if ports.is_empty() { Fate::Closed } else { Fate::Kept }
}

fn leads_to(port: &ServicePort, listener: &Listener) -> bool {
    match port.target_port.clone().unwrap_or(IntOrString::Int(port.port)) {
        IntOrString::Int(number) => number == listener.port,
        IntOrString::String(name) => name == names::container_port(&listener.name),
    }
}

/// Whether `new` takes over the addresses of `old`, with the same port and security.
fn is_renamed(old: &Listener, new: &Listener) -> bool {
    !old.advertised.is_empty()
        && new.advertised == old.advertised
        && (new.port, new.type_) == (old.port, old.type_)
        && (new.tls(), new.authentication()) == (old.tls(), old.authentication())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_api::ids::NodeId;
    use serde_json::{Value, json};

    fn listener(name: &str, host: &str) -> Listener {
        let advertised = json!([{"node": 0, "host": host}]);
        let listener = json!({"name": name, "port": 9094, "type": "loadbalancer", "advertised": advertised});
        serde_json::from_value(listener).unwrap()
    }

    /// The target ports after the change of the listener on 9094. `None` if the Service is closed.
    fn targets(type_: &str, before: Value, state: OldState, current: &[Listener]) -> Option<Value> {
        let ports = before.as_array().unwrap().iter().map(|target| json!({"port": 1, "targetPort": target}));
        let service = json!({"metadata": {}, "spec": {"type": type_, "ports": Vec::from_iter(ports)}});
        let mut service: Service = serde_json::from_value(service).unwrap();
        let old = OldListener { listener: listener("old", "a.example"), state, brokers: [NodeId(0)].into() };

        let fate = follow_listeners(&mut service, current, &[old]);
        let ports = service.spec.unwrap().ports.unwrap();
        (fate == Fate::Kept).then(|| ports.iter().map(|port| json!(port.target_port)).collect())
    }

    #[test]
    fn a_port_follows_its_listener_and_leads_to_no_other() {
        let other = [listener("new", "b.example")];
        for state in [OldState::Moved, OldState::Removed] {
            let after = targets("LoadBalancer", json!([9092, 9094]), state, &other);
            assert_eq!(after, Some(json!([9092, "old"])));
        }
    }

    #[test]
    fn a_renamed_listener_keeps_the_service_whose_address_it_advertises() {
        let renamed = [listener("new", "a.example")];
        for state in [OldState::Removed, OldState::Closed] {
            for target in [json!(9094), json!("old")] {
                assert_eq!(targets("LoadBalancer", json!([target]), state, &renamed), Some(json!([9094])));
            }
        }
    }

    #[test]
    fn a_closed_listener_loses_its_external_ports() {
        let closed = |type_, before| targets(type_, before, OldState::Closed, &[]);
        assert_eq!(closed("NodePort", json!([9094])), None);
        assert_eq!(closed("LoadBalancer", json!(["old"])), None);
        assert_eq!(closed("LoadBalancer", json!([9092, 9094])), Some(json!([9092])));
        assert_eq!(closed("ClusterIP", json!([9094])), Some(json!(["old"])));
    }
}
