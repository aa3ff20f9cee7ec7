//! Converts the chart's client listeners with their TLS, SASL and NetworkPolicy settings.

use serde_json::{Value, json};

use super::layout::Chart;
use super::{external, network_policy};
use crate::cluster::{Cluster, Listener};
use crate::field::Field;
use crate::output::{merge, put};
use crate::sensitive::is_plaintext;
use crate::{Outcome, pods};

const MECHANISMS: [&str; 3] = ["plain", "scram-sha-256", "scram-sha-512"];
const BETWEEN_NODES: &str =
    "the operator configures the connections between nodes, with mTLS if clients authenticate";
/// The last major version with releases in which `tls` also required client certificates.
const LAST_WITH_IMPLICIT_MTLS: u32 = 12;

pub fn convert(chart: &Chart<'_>, cluster: &mut Cluster) {
    cluster.listeners.push(client(chart, cluster));

    if chart.at("externalAccess.enabled").is_true() {
        let source =
            chart.versioned("listeners.external", &["auth.externalClientProtocol", "auth.clientProtocol"]);
        let mut listener = external::listener(chart, &name(chart, &source, "external"), cluster);
        merge(&mut listener.spec, security(chart, &source));
        cluster.listeners.push(listener);
    } else {
        chart.at("externalAccess").report_dropped("external access is disabled");
        chart
            .versioned("listeners.external", &["auth.externalClientProtocol"])
            .report_dropped("external access is disabled");
    }

    let extra = if chart.is_legacy { Vec::new() } else { chart.at("listeners.extraListeners").items() };
    for source in extra {
        let port = source.at("containerPort").required().port().unwrap_or(9092);
        let mut listener = cluster.new_listener(&source, &name(chart, &source, "extra"), "internal", port);
        merge(&mut listener.spec, security(chart, &source));
        cluster.listeners.push(listener);
    }

    for listener in &mut cluster.listeners {
        // The chart adds these to every Service. They can make a load balancer internal.
        let listener_spec = listener.spec.take();
        put(&mut listener.spec, "metadata.annotations", pods::labels(&chart.at("commonAnnotations")));
        merge(&mut listener.spec, listener_spec);
    }

    network_policy::convert(chart, cluster);
    certificates(&chart.versioned("tls", &["auth.tls"]), cluster);
    report_overrides(chart);
}

fn name(chart: &Chart<'_>, source: &Field<'_>, default: &str) -> String {
    let name = if chart.is_legacy { None } else { source.at("name").text() };
    name.unwrap_or_else(|| default.to_owned())
}

fn client(chart: &Chart<'_>, cluster: &Cluster) -> Listener {
    let source = chart.versioned("listeners.client", &["auth.clientProtocol"]);
    let service = chart.at("service");
    let port = chart
        .versioned("service.ports.client", &["service.ports.client", "service.port"])
        .port()
        .unwrap_or(9092);
    let container_port = chart.versioned("listeners.client.containerPort", &["containerPorts.client"]);
    if container_port.port().is_some_and(|number| number != port) {
        container_port.report_changed("pods listen on the port of the Service");
    }

    let mut listener = cluster.new_listener(&service, &name(chart, &source, "client"), "internal", port);
    if service.at("type").text().is_none_or(|kind| kind == "ClusterIP") {
        put(&mut listener.spec, "metadata", pods::metadata(&service));
    } else {
        let keys = ["type", "annotations", "loadBalancerSourceRanges"];
        service.report_all_dropped(
            &keys,
            "this listener advertises internal addresses, so its Service is a ClusterIP",
        );
    }

    merge(&mut listener.spec, security(chart, &source));
    listener
}

/// The `tls` and `authentication` of a listener. In older charts `source` is only the protocol.
fn security(chart: &Chart<'_>, source: &Field<'_>) -> Value {
    let protocol = if chart.is_legacy {
        source.one_of(&["plaintext", "tls", "mtls", "sasl", "sasl_tls"]).unwrap_or("plaintext")
    } else {
        source
            .at("protocol")
            .one_of(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
            .unwrap_or("SASL_PLAINTEXT")
    };

    let tls = protocol.ends_with("tls") || protocol.ends_with("SSL");
    let mut spec = if tls { json!({"tls": true}) } else { json!({}) };
    if protocol.to_ascii_lowercase().starts_with("sasl") {
        put(&mut spec, "authentication", sasl(chart));
    }

    if protocol == "mtls"
        || protocol == "tls" && has_legacy_mtls(chart)
        || !chart.is_legacy && requires_certificate(chart, source, protocol)
    {
        source.report_changed(
            "clients need a certificate from a KafkaUser of type tls, or from a CA in \
             authentication.trustSecret",
        );
        put(&mut spec, "authentication.type", "tls");
    } else if protocol == "tls" && chart.version.is_none_or(|major| major <= LAST_WITH_IMPLICIT_MTLS) {
        source.report_changed(
            "clients need no certificate, although charts from before February 2021 required one. To \
             require it, write mtls",
        );
    }
    spec
}

/// Older charts set `ssl.client.auth` broker-wide, so an `mtls` listener makes `tls` listeners require client
/// certificates too. `externalClientProtocol` has this effect even if external access is disabled.
fn has_legacy_mtls(chart: &Chart<'_>) -> bool {
    ["auth.clientProtocol", "auth.externalClientProtocol"].iter().any(|path| chart.at(path).value == "mtls")
}

/// As in Kafka, the chart-wide setting applies only to listeners without SASL.
fn requires_certificate(chart: &Chart<'_>, source: &Field<'_>, protocol: &str) -> bool {
    let listener_setting = source.at("sslClientAuth");
    let field =
        if protocol == "SSL" { listener_setting.or(chart.at("tls.sslClientAuth")) } else { listener_setting };
    match (protocol, field.one_of(&["none", "requested", "required"])) {
        (_, Some("none")) => {}
        ("SSL", Some("requested")) => {
            field.report_unsupported(
                "client certificates cannot be optional: choose none or required. Otherwise \
                 they are required",
            );
            return true;
        }
        ("SSL", _) => return true,
        ("SASL_SSL", Some("required")) => field.report_unsupported(
            "a listener checks either SASL or client certificates: use the protocol SSL, or only SASL",
        ),
        _ => field.report_dropped("does not restrict clients with this protocol"),
    }
    false
}

fn sasl(chart: &Chart<'_>) -> Value {
    let field = chart.renamed("sasl.enabledMechanisms", &["auth.sasl.mechanisms", "auth.saslMechanisms"]);
    let configured: Vec<_> = field.texts().iter().map(|name| name.to_ascii_lowercase()).collect();
    if configured.iter().any(|name| !MECHANISMS.contains(&name.as_str())) {
        field.report_unsupported(
            "only PLAIN and SCRAM are converted. For OAuth, add a listener as \
             docs/operations/tokens.md describes",
        );
    }

    let supported: Vec<_> = MECHANISMS
        .into_iter()
        .filter(|mechanism| configured.is_empty() || configured.iter().any(|name| name == mechanism))
        .collect();
    match supported.as_slice() {
        [] => json!({"type": "scram-sha-512"}),
        [scram] if *scram != "plain" => json!({"type": scram}),
        mechanisms => json!({"type": "sasl", "mechanisms": mechanisms}),
    }
}

fn certificates(source: &Field<'_>, cluster: &mut Cluster) {
    if cluster.listeners.iter().all(|listener| listener.spec.get("tls").is_none()) {
        return source.report_dropped("no client listener uses TLS");
    }

    let generated = source.at("autoGenerated");
    let has_engine = generated.value.is_object();
    let names = if has_engine { &generated } else { source }.at("customAltNames").texts();
    for listener in cluster.listeners.iter_mut().filter(|listener| listener.spec.get("tls").is_some()) {
        put(&mut listener.spec, "alternativeNames", names.clone());
    }

    let issuer = has_engine.then(|| generated.at("certManager.existingIssuer"));
    for user_certificates in ["existingSecret", "existingSecrets", "jksTruststoreSecret"]
        .map(|key| source.at(key))
        .into_iter()
        .chain(issuer)
    {
        user_certificates.report_unsupported(
            "your certificates would be replaced. Store them as PEM, and set certificateSecret and \
             authentication.trustSecret on the converted listeners (docs/operations/certificates.md)",
        );
    }

    source.report_changed("certificates come from a new cluster CA, which clients must trust");
    for (key, field) in source.entries() {
        let is_store = ["password", "Password", "jks", "pem"].iter().any(|word| key.contains(word))
            && key != "jksTruststoreSecret";
        if is_store || ["type", "enabled", "autoGenerated", "endpointIdentificationAlgorithm"].contains(&key)
        {
            field.report_dropped("the operator issues the certificates");
        }
    }

    let client_auth = source.at("sslClientAuth");
    if client_auth.is_set() {
        client_auth.report(Outcome::Changed, "applies only to SSL listeners without their own sslClientAuth");
    }
}

fn report_overrides(chart: &Chart<'_>) {
    const DERIVED: &str =
        "the operator derives it from spec.listeners: add further listeners and addresses there";
    let internal: &[&str] = if chart.is_legacy {
        &[
            "auth.interBrokerProtocol",
            "auth.controllerProtocol",
            "auth.sasl.interBrokerMechanism",
            "auth.saslInterBrokerMechanism",
            "auth.tlsEndpointIdentificationAlgorithm",
        ]
    } else {
        &[
            "listeners.controller",
            "listeners.interbroker",
            "sasl.interBrokerMechanism",
            "sasl.controllerMechanism",
            "sasl.interbroker",
            "sasl.controller",
        ]
    };
    chart.values.report_all_dropped(internal, BETWEEN_NODES);
    chart.versioned("listeners.advertisedListeners", &["advertisedListeners"]).report_dropped(DERIVED);

    let listeners = chart.versioned("listeners.overrideListeners", &["listeners"]);
    let protocols = chart.versioned("listeners.securityProtocolMap", &["listenerSecurityProtocolMap"]);
    let has_secure_protocol = ["SSL", "SASL"]
        .iter()
        .any(|protocol| listeners.value.to_string().to_ascii_uppercase().contains(protocol));
    let is_secured = !protocols.texts().iter().all(|entry| is_plaintext(entry));
    for (field, is_secured) in [(listeners, has_secure_protocol), (protocols, is_secured)] {
        if is_secured {
            field.report_unsupported(
                "it overrides the listeners' protocols: check tls and authentication of each \
                 converted listener",
            );
        } else {
            field.report_dropped(DERIVED);
        }
    }
}
