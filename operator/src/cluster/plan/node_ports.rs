//! Keeps a Service from asking for a node port that another Service of the cluster still has. Kubernetes
//! would refuse it, and the restarts that free the port would then wait for that Service.

use crate::cluster::observe::find_by_name;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;

/// If another of the `existing` Services has the node port that `rendered` asks for, leaves `rendered` with
/// its current or an assigned port. Returns the port and its holder.
pub fn yield_taken_port<'a>(rendered: &mut Service, existing: &'a [Service]) -> Option<(i32, &'a Service)> {
    let name = rendered.name_any();
    let port = rendered.spec.as_mut()?.ports.as_mut()?.first_mut()?;
    let wanted = port.node_port?;
    let holder = existing
        .iter()
        .find(|other| other.name_any() != name && node_ports(other).any(|taken| taken == wanted))?;

    port.node_port = find_by_name(existing, &name).and_then(|current| node_ports(current).next());
    Some((wanted, holder))
}

fn node_ports(service: &Service) -> impl Iterator<Item = i32> {
    service.spec.iter().flat_map(|spec| spec.ports.iter().flatten()).filter_map(|port| port.node_port)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn service(name: &str, node_port: i32) -> Service {
        let spec = json!({"ports": [{"port": 9094, "nodePort": node_port}]});
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).unwrap()
    }

    #[test]
    fn a_service_waits_for_a_port_that_another_one_has() {
        let existing = [service("a", 30_001), service("b", 30_002)];
        let plan = |mut rendered: Service| {
            let holder = yield_taken_port(&mut rendered, &existing).map(|(_, holder)| holder.name_any());
            (node_ports(&rendered).next(), holder)
        };

        assert_eq!(plan(service("a", 30_002)), (Some(30_001), Some("b".to_owned())));
        assert_eq!(plan(service("new", 30_002)), (None, Some("b".to_owned())));
        assert_eq!(plan(service("a", 30_001)), (Some(30_001), None));
        assert_eq!(plan(service("a", 30_003)), (Some(30_003), None));
    }
}
