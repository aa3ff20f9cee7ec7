//! Converts the chart's NetworkPolicy into the `allowFrom` of the listeners.

use ottla_api::json;
use ottla_api::names::CLUSTER;
use serde_json::{Value, json};

use super::layout::Chart;
use crate::cluster::Cluster;
use crate::field::Field;
use crate::output::put;
use crate::{Outcome, pods};

/// The chart version that enabled the policy by default, with one rule for all ports.
const FIRST_WITH_SHARED_RULE: u32 = 28;

pub fn convert(chart: &Chart<'_>, cluster: &mut Cluster) {
    let source = chart.at("networkPolicy");
    let has_shared_rule = chart.version.map_or(!chart.is_legacy, |major| major >= FIRST_WITH_SHARED_RULE);
    let is_enabled_by_default = has_shared_rule || chart.version.is_none() && source.is_set();
    if !source.at("enabled").flag().unwrap_or(is_enabled_by_default) {
        return source.report(
            Outcome::Changed,
            "not enabled, so the operator restricts only the ports between nodes. To disable that, set \
             spec.networkPolicies",
        );
    }

    if chart.version.is_none() && source.is_set() {
        source.report_changed(
            "its default and its rules changed in chart 28: pass --chart-version, or check allowFrom",
        );
    }

    if has_shared_rule {
        for key in ["externalAccess.from", "explicitNamespacesSelector"] {
            source.at(key).report_unsupported(
                "charts from version 28 ignore it. For an older one, pass --chart-version",
            );
        }
        shared_rule(&source, cluster);
    } else {
        rule_per_port(&source, cluster);
    }
}

fn rule_per_port(source: &Field<'_>, cluster: &mut Cluster) {
    let namespaces = source.at("explicitNamespacesSelector");
    let external = source.at("externalAccess.from");
    let nodes = select(json!({CLUSTER: cluster.name}));

    let mut clients = Vec::new();
    if source.at("allowExternal").flag() == Some(false) {
        let mut labeled = labeled_clients(source, cluster);
        put(&mut labeled, "namespaceSelector", namespaces.copy());
        clients = vec![nodes.clone(), labeled];
    } else {
        namespaces.report_dropped("has no effect while allowExternal is true");
    }

    if external.value.to_string().contains("{{") {
        external.report_invalid("contains a template: replace it with its result");
    }
    let peers: Vec<_> = external.items().iter().map(Field::copy).collect();

    let Some((client, others)) = cluster.listeners.split_first_mut() else { return };
    put(&mut client.spec, "allowFrom", clients);
    for listener in others {
        if json::text(&listener.spec, "/type") == "internal" {
            source.report_changed(&format!(
                "has no rule for the listener {}: add its clients to allowFrom",
                listener.name
            ));
            put(&mut listener.spec, "allowFrom", json!([nodes]));
        } else {
            put(&mut listener.spec, "allowFrom", peers.clone());
        }
    }
}

fn shared_rule(source: &Field<'_>, cluster: &mut Cluster) {
    let egress = source.at("allowExternalEgress");
    if egress.flag() == Some(false) {
        egress.report_unsupported(
            "the operator does not restrict egress: write a NetworkPolicy (docs/operations/network.md)",
        );
    }
    source.report_all_dropped(
        &["extraIngress", "extraEgress"],
        "put these rules into a NetworkPolicy of your own",
    );

    let selectors = ["ingressPodMatchLabels", "ingressNSMatchLabels", "ingressNSPodMatchLabels"];
    if source.at("allowExternal").flag() != Some(false) {
        let unused = [&selectors[..], &["addExternalClientAccess"]].concat();
        return source.report_all_dropped(&unused, "has no effect while allowExternal is true");
    }

    let mut peers = vec![select(json!({CLUSTER: cluster.name}))];
    if source.at("addExternalClientAccess").flag() != Some(false) {
        peers.push(labeled_clients(source, cluster));
    }
    let [local, namespaces, remote] = selectors.map(|key| pods::selector_labels(&source.at(key)));
    if !local.is_empty() {
        peers.push(select(local.into()));
    }
    if !namespaces.is_empty() {
        peers.push(
            json!({"namespaceSelector": {"matchLabels": namespaces}, "podSelector": {"matchLabels": remote}}),
        );
    }

    for listener in &mut cluster.listeners {
        put(&mut listener.spec, "allowFrom", peers.clone());
    }
}

fn labeled_clients(source: &Field<'_>, cluster: &Cluster) -> Value {
    let label = format!("{}-client", cluster.name);
    source
        .at("allowExternal")
        .report_changed(&format!("became allowFrom, which admits pods with the label {label}=true"));
    select(json!({label: "true"}))
}

fn select(labels: Value) -> Value {
    let mut peer = Value::Null;
    put(&mut peer, "podSelector.matchLabels", labels);
    peer
}
