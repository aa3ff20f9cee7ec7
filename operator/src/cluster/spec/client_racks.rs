//! Turns `spec.rack.clients` into the dynamic broker properties that map client addresses to racks.

use super::{Invalid, ValidatedCluster};
use crate::{kafka::configs::MAX_VALUE_BYTES, kube_nodes::KubeNodes};
use ipnet::IpNet;
use ottla_api::{
    cluster::{ClientRacksSpec, Rack, TopologyKey},
    names,
};
use ottla_config::{CLIENT_RACK_LISTENERS, CLIENT_RACK_SUBNETS};
use std::collections::BTreeMap;

const FIELD: &str = "spec.rack.clients";

/// Adds the properties to the cluster's configuration. `kube_nodes` is `None` without permission to read
/// them.
///
/// # Errors
/// A listener or subnet is invalid, or `spec.config` sets the properties too.
pub fn apply(
    cluster: &mut ValidatedCluster,
    rack: Option<&Rack>,
    kube_nodes: Option<&KubeNodes>,
) -> Result<(), Invalid> {
    let Some((key, spec)) = rack.and_then(|rack| Some((rack.topology_key, rack.clients.as_ref()?))) else {
        return Ok(());
    };
    check(cluster, spec)?;

    let mut subnets = if spec.from_nodes { kube_node_subnets(kube_nodes, key) } else { BTreeMap::new() };
    if spec.from_nodes && subnets.is_empty() {
        let cause = match kube_nodes {
            Some(_) => format!("no Kubernetes node has both spec.podCIDRs and the label {}", key.as_str()),
            None => "the operator may not read Kubernetes nodes".to_owned(),
        };
        cluster.warnings.push(format!("{FIELD}.fromNodes has no effect: {cause}; use {FIELD}.subnets"));
    }

    let user_subnets = configured_subnets(spec)?;
    subnets.retain(|subnet, _| !user_subnets.contains_key(subnet));
    let (value, omitted) = join_within_limit(user_subnets.iter().chain(&subnets));
    if omitted > 0 {
        cluster.warnings.push(format!(
            "{FIELD}: {omitted} subnet(s) exceed the size limit and are ignored; give larger ones in \
             {FIELD}.subnets and unset fromNodes"
        ));
    }

    let listeners: Vec<_> = spec.listeners.iter().map(|name| names::kafka_listener(name)).collect();
    cluster.config.insert(CLIENT_RACK_LISTENERS.to_owned(), listeners.join(","));
    cluster.config.extend((!value.is_empty()).then(|| (CLIENT_RACK_SUBNETS.to_owned(), value)));
    Ok(())
}

fn invalid(field: &str, reason: String) -> Invalid {
    Invalid::Spec { field: format!("{FIELD}{field}"), reason }
}

fn check(cluster: &ValidatedCluster, spec: &ClientRacksSpec) -> Result<(), Invalid> {
    let keys = [CLIENT_RACK_LISTENERS, CLIENT_RACK_SUBNETS];
    if let Some(key) = keys.iter().find(|key| cluster.config.contains_key(**key)) {
        return Err(invalid("", format!("sets {key}; remove that property from spec.config")));
    }
    match spec.listeners.iter().find(|name| cluster.listeners.iter().all(|listener| listener.name != **name))
    {
        Some(name) => Err(invalid(".listeners", format!("{name:?} is not a name from spec.listeners"))),
        None => Ok(()),
    }
}

fn configured_subnets(spec: &ClientRacksSpec) -> Result<BTreeMap<IpNet, String>, Invalid> {
    let mut racks = BTreeMap::new();
    for (rack, subnets) in &spec.subnets {
        let invalid = |reason| invalid(&format!(".subnets[{rack}]"), reason);
        if rack.is_empty() || !rack.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
        {
            return Err(invalid("the key must be a value of the topology label".to_owned()));
        }

        for text in subnets {
            let subnet: IpNet = text
                .trim()
                .parse()
                .map_err(|_| invalid(format!("{text:?} is not a CIDR such as 10.0.0.0/19")))?;
            if let Some(other) =
                racks.insert(subnet.trunc(), rack.clone()).filter(|previous| previous != rack)
            {
                return Err(invalid(format!("{text} is also listed for {other}; remove one entry")));
            }
        }
    }

    Ok(racks)
}

/// The pod CIDRs of the Kubernetes nodes. Adjacent ones of a rack are merged.
fn kube_node_subnets(kube_nodes: Option<&KubeNodes>, key: TopologyKey) -> BTreeMap<IpNet, String> {
    let mut by_rack: BTreeMap<&str, Vec<IpNet>> = BTreeMap::new();
    for (rack, subnets) in kube_nodes.into_iter().flat_map(|nodes| nodes.pod_subnets(key)) {
        by_rack.entry(rack).or_default().extend(subnets);
    }
    let merged = by_rack.iter().flat_map(|(rack, subnets)| {
        IpNet::aggregate(subnets).into_iter().map(|subnet| (subnet, (*rack).to_owned()))
    });
    merged.collect()
}

/// The property's value, and the number of subnets that did not fit.
fn join_within_limit<'a>(subnets: impl Iterator<Item = (&'a IpNet, &'a String)>) -> (String, usize) {
    let mut pairs = Vec::new();
    let mut bytes = 0;
    let mut omitted = 0;
    for pair in subnets.map(|(subnet, rack)| format!("{subnet}={rack}")) {
        bytes += pair.len() + 1;
        if bytes <= MAX_VALUE_BYTES { pairs.push(pair) } else { omitted += 1 }
    }
    (pairs.join(","), omitted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::observe::Observed,
        fixtures::{cluster, validated},
    };
    use k8s_openapi::api::core::v1::Node;
    use serde_json::{Value, json};

    fn nodes(zones_and_subnets: impl IntoIterator<Item = (&'static str, String)>) -> Option<KubeNodes> {
        let node = |(zone, subnet): (&str, String)| -> Node {
            let metadata = json!({"name": subnet, "labels": {"topology.kubernetes.io/zone": zone}});
            serde_json::from_value(json!({"metadata": metadata, "spec": {"podCIDRs": [subnet]}})).unwrap()
        };
        Some(zones_and_subnets.into_iter().fold(KubeNodes::default(), |all, entry| all.with(&node(entry))))
    }

    fn applied(mut clients: Value, kube_nodes: Option<KubeNodes>) -> Result<ValidatedCluster, Invalid> {
        let resource = cluster(|spec| {
            if clients.get("listeners").is_none() {
                clients["listeners"] = json!([spec["listeners"][0]["name"]]);
            }
            spec["rack"] = json!({ "clients": clients });
        });
        validated(&resource, &Observed { kube_nodes, ..Observed::default() })
    }

    #[test]
    fn configured_subnets_take_precedence_over_node_subnets() {
        let all = [("a", 0), ("a", 1), ("b", 2), ("b", 4)].map(|(zone, n)| (zone, format!("10.0.{n}.0/24")));
        let clients = json!({"fromNodes": true, "subnets": {"c": ["10.0.4.1/24"]}});
        let cluster = applied(clients, nodes(all)).unwrap();
        assert_eq!(cluster.config[CLIENT_RACK_SUBNETS], "10.0.4.0/24=c,10.0.0.0/23=a,10.0.2.0/24=b");
        assert_eq!(cluster.config[CLIENT_RACK_LISTENERS], names::kafka_listener(&cluster.listeners[0].name));
    }

    #[test]
    fn deriving_client_racks_restarts_no_node() {
        let plain = validated(&cluster(|spec| spec["rack"] = json!({})), &Observed::default()).unwrap();
        let derived = applied(json!({"subnets": {"a": ["10.0.0.0/8"]}}), None).unwrap();
        assert_eq!(format!("{:?}", plain.nodes), format!("{:?}", derived.nodes));

        let file =
            |cluster: &ValidatedCluster| crate::cluster::build::properties::build(cluster, &cluster.nodes[0]);
        assert_eq!(file(&plain), file(&derived));
        assert!(file(&plain).contains("replica.selector.class=org.apache"));

        let off = cluster(|spec| {
            spec["rack"] = json!({});
            spec["config"] = json!({"replica.selector.class": ""});
        });
        assert!(!file(&validated(&off, &Observed::default()).unwrap()).contains("replica.selector"));
    }

    #[test]
    fn missing_and_excess_subnets_are_warnings() {
        let warnings =
            |kube_nodes| applied(json!({"fromNodes": true}), kube_nodes).unwrap().warnings.join("\n");
        assert!(warnings(None).contains("may not read Kubernetes nodes"));
        assert!(warnings(nodes([])).contains("no Kubernetes node has both"));
        let many =
            (0..1000).map(|n| ("a-zone-with-a-long-name", format!("10.{}.{}.0/24", n / 100, n % 100 * 2)));
        assert!(warnings(nodes(many)).contains("exceed the size limit"));
    }

    #[test]
    fn bad_input_names_the_field() {
        for (clients, expected) in [
            (json!({"listeners": ["missing"], "fromNodes": true}), "not a name from spec.listeners"),
            (json!({"subnets": {"a": ["10.0.0.0"]}}), "is not a CIDR"),
            (json!({"subnets": {"a,b": ["10.0.0.0/8"]}}), "value of the topology label"),
            (json!({"subnets": {"a": ["10.0.0.0/8"], "b": ["10.1.0.0/8"]}}), "also listed for a"),
        ] {
            let error = applied(clients, None).unwrap_err().to_string();
            assert!(error.contains(FIELD) && error.contains(expected), "{error}");
        }
    }
}
