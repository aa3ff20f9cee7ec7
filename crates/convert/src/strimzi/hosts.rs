//! Turns the host names of an `ingress`, `route` or `tlsroute` listener into a template, so that new brokers
//! need no edit.

use serde_json::{Value, json};

use super::listeners::ROUTED_PORT;
use crate::cluster::{Cluster, Listener};
use crate::field::Field;
use crate::names;
use crate::output::put;

const GATEWAY_API: &str = "gateway.networking.k8s.io";

/// Sets the listener's `hosts`, and drops the per-broker overrides that equal the template's result.
/// `listener` must already have each broker's address.
pub fn convert(source: &Field<'_>, kind: &str, cluster: &Cluster, listener: &mut Listener) {
    let type_ = source.at("type");
    let host = source.at("configuration.bootstrap.host");
    let bootstrap = host.text().filter(|_| source.at("tls").is_true());
    let Some(bootstrap) = bootstrap.map(|text| names::host(&host, &text).to_ascii_lowercase()) else {
        return type_.report_changed(&format!(
            "became cluster-ip. For external clients, set its tls and hosts, and create a TLS passthrough \
             {kind} for each of its Services (docs/operations/gateway.md)"
        ));
    };

    let broker_template = template(cluster, listener).unwrap_or_else(|| {
        let template = format!("b{{id}}-{bootstrap}");
        host.report_changed(&format!(
            "brokers without an entry in advertised get the host {template}: check hosts.broker"
        ));
        template
    });
    let port =
        listener.advertised.values().find_map(|fields| fields.get("port")?.as_i64()).unwrap_or(ROUTED_PORT);

    for (id, overrides) in &mut listener.advertised {
        let templated = json!({"host": broker_template.replace("{id}", &id.to_string()), "port": port});
        if let Value::Object(fields) = overrides {
            fields.retain(|key, value| templated.get(key) != Some(value));
        }
    }
    listener.advertised.retain(|_, entry| entry.as_object().is_some_and(|fields| !fields.is_empty()));

    put(
        &mut listener.spec,
        "hosts",
        json!({"bootstrap": bootstrap, "broker": broker_template, "port": port}),
    );
    if kind == "tlsroute" {
        let parents = source.at("configuration.parentRefs").required().items();
        put(&mut listener.spec, "parentRefs", parents.iter().map(parent).collect::<Value>());
        put(&mut listener.spec, "type", "gateway");
        type_.report_changed(
            "became gateway, which needs the Helm value gatewayRoutes: true. A Gateway keeps sending a host \
             name to Strimzi's TLSRoute for as long as that exists",
        );
    } else {
        type_.report_changed(&format!(
            "became cluster-ip with hosts. For external clients, create a TLS passthrough {kind} for each of \
             its Services (docs/operations/gateway.md)"
        ));
    }
}

/// Infers a host name template, if the brokers' hosts differ only in the node ID.
fn template(cluster: &Cluster, listener: &Listener) -> Option<String> {
    let host = |id: i64| Some((id, listener.advertised.get(&id)?.get("host")?.as_str()?));
    let hosts: Vec<_> = cluster.brokers().iter().map(|broker| host(broker.id)).collect::<Option<_>>()?;
    let (id, first) = hosts.first().map(|(id, host)| (id.to_string(), host))?;
    let with_placeholder =
        |(at, _): (usize, _)| Some(format!("{}{{id}}{}", first.get(..at)?, first.get(at + id.len()..)?));
    let matches_all_hosts =
        |template: &String| hosts.iter().all(|(id, host)| template.replace("{id}", &id.to_string()) == *host);
    first
        .match_indices(&id)
        .filter_map(with_placeholder)
        .find(matches_all_hosts)
        .map(|template| template.to_ascii_lowercase())
}

fn parent(source: &Field<'_>) -> Value {
    let mut parent = json!({"name": source.at("name").required().text()});
    for key in ["namespace", "sectionName", "kind"] {
        put(&mut parent, key, source.at(key).text());
    }
    put(&mut parent, "port", source.at("port").port());

    if source.at("group").text().is_some_and(|group| group != GATEWAY_API) {
        source
            .at("group")
            .report_unsupported(&format!("must be {GATEWAY_API}. Otherwise that group is used"));
    }
    parent
}
