//! Converts a Kafka resource and its pools into a KafkaCluster.

use serde_json::{Value, json};

use super::{convert_metadata, listeners, pools};
use crate::cluster::{Cluster, METRICS_MESSAGE, RELEASE_MESSAGE};
use crate::document::Document;
use crate::field::Field;
use crate::output::put;
use crate::property::STANDARD_AUTHORIZER;
use crate::{Options, config, names, pods};

pub const LOGGING: &str = "Ottla has other logger names and no Log4j: set spec.loggers";
pub const REBALANCING: &str = "the operator moves replicas when brokers are added or removed. To \
    balance by load, set spec.reassignment.balance. See docs/operations/balance.md";

pub fn convert(document: &Document, pools: Vec<&Document>, options: &Options) -> (Cluster, Value) {
    let root = document.root();
    let (name, metadata) = convert_metadata(document);
    let spec = root.at("spec");
    let kafka = root.at("spec.kafka").required();
    let mut cluster = Cluster {
        name: names::cluster(&root.at("metadata.name"), &name),
        namespace: options.namespace.as_deref().unwrap_or(document.namespace()).to_owned(),
        ..Cluster::default()
    };

    pools::convert(&root, pools, &mut cluster);
    listeners::convert(&kafka, &mut cluster);
    put(&mut cluster.spec, "authorization", authorization(&kafka.at("authorization")));
    put(&mut cluster.spec, "rack.topologyKey", rack(&kafka.at("rack")));
    put(&mut cluster.spec, "loggers.root", root_log_level(&kafka.at("logging")));

    for property in config::properties(&kafka.at("config")) {
        if is_ignored_by_strimzi(&property.key) {
            property.source.report_dropped("Strimzi ignores this property, so it was never in effect");
        } else {
            cluster.config.extend(config::broker(&property, &cluster));
        }
    }
    report_dropped(&spec);

    let mut converted = cluster.finish(&kafka, &kafka.at("config"));
    put(&mut converted, "metadata", metadata);
    (cluster, converted)
}

/// Security properties that Strimzi filters out. Copying them would put them into effect.
fn is_ignored_by_strimzi(key: &str) -> bool {
    let allowed = [
        "ssl.cipher.suites",
        "ssl.protocol",
        "ssl.enabled.protocols",
        "ssl.secure.random.implementation",
        "sasl.server.max.receive.size",
    ];
    let filtered = ["listener", "sasl.", "ssl.", "security.", "password.", "authorizer.", "super.user"];
    let is_connection_limit = [".connections.max.reauth.ms", ".max.connections", ".creation.rate"]
        .iter()
        .any(|suffix| key.ends_with(suffix));
    filtered.iter().any(|prefix| key.starts_with(prefix)) && !allowed.contains(&key) && !is_connection_limit
}

fn authorization(source: &Field<'_>) -> Option<Value> {
    if !source.exists() {
        return None;
    }

    let is_standard = source.at("authorizerClass").text().is_some_and(|class| class == STANDARD_AUTHORIZER);
    if is_standard {
        source.at("supportsAdminApi").report_dropped("ACLs can always be managed through the Admin API");
    }
    if source.at("type").required().text().is_some_and(|kind| kind != "simple") && !is_standard {
        source.report_unsupported(config::CUSTOM_AUTHORIZER);
    }

    let mut users = Vec::new();
    for user in source.at("superUsers").items() {
        match user.text() {
            Some(name) if name.starts_with("User:") => {
                user.report_dropped("matched no user, because Strimzi adds the prefix User: itself");
            }
            Some(name) if name.contains(';') => {
                user.report_invalid("must be a single user, without a semicolon");
            }
            name => users.extend(name),
        }
    }

    let mut authorization = json!({"type": "simple"});
    put(&mut authorization, "superUsers", users);
    Some(authorization)
}

fn rack(source: &Field<'_>) -> Option<String> {
    let key = source.at("topologyKey").text().unwrap_or_default();
    let key = key.replace("failure-domain.beta.", "topology.");
    if !["topology.kubernetes.io/zone", "topology.kubernetes.io/region"].contains(&key.as_str()) {
        source.report_dropped(
            "racks can only be zones or regions. Set spec.rack to spread replicas across those",
        );
        return None;
    }

    source.at("type").consume();
    source.report_changed(&format!("uses {key}. Before Kubernetes 1.35, the operator needs its ClusterRole"));
    Some(key)
}

fn root_log_level(logging: &Field<'_>) -> Option<String> {
    if logging.at("type").text().as_deref() != Some("inline") {
        logging.report_dropped(LOGGING);
        return None;
    }

    let mut root = None;
    for (name, field) in logging.at("loggers").entries() {
        let level = field.value.as_str().unwrap_or_default().to_ascii_uppercase();
        if ["rootLogger.level", "kafka.root.logger.level"].contains(&name)
            && ["TRACE", "DEBUG", "INFO", "WARN", "ERROR", "FATAL"].contains(&level.as_str())
        {
            field.consume();
            root = Some(level);
        } else {
            field.report_dropped(LOGGING);
        }
    }
    root
}

/// Reports the settings of the CAs, and of the components that Ottla lacks.
pub fn report_dropped(spec: &Field<'_>) {
    for key in ["clusterCa", "clientsCa"] {
        certificate_authority(&spec.at(key), key);
    }
    report_components(spec, &spec.at("kafka"));
}

fn certificate_authority(source: &Field<'_>, key: &str) {
    let generate = source.at("generateCertificateAuthority");
    if generate.flag() == Some(false) {
        generate.report_unsupported(&format!(
            "the operator would generate a new CA. Store yours in one Secret as tls.crt and tls.key, and set \
             spec.security.{key}.secretName in the output"
        ));
    }

    let validity = source.at("validityDays");
    if validity.number(1..=i64::MAX).is_some_and(|days| days < 365) {
        validity.report_unsupported(
            "certificates would be valid for longer. Provide your own CA, or set validityDays \
             on each KafkaUser",
        );
    } else {
        validity.report_dropped("the operator chooses the lifetime. See docs/operations/certificates.md");
    }

    let renewal = ["renewalDays", "certificateExpirationPolicy", "generateSecretOwnerReference"];
    source.report_all_dropped(
        &renewal,
        "the operator renews and retains its CAs. See docs/operations/certificates.md",
    );
}

fn report_components(spec: &Field<'_>, kafka: &Field<'_>) {
    kafka
        .report_all_dropped(&["version", "metadataVersion", "image", "brokerRackInitImage"], RELEASE_MESSAGE);
    kafka.report_all_dropped(&["livenessProbe", "readinessProbe"], pods::PROBES_MESSAGE);
    kafka.report_all_dropped(&["metricsConfig", "metrics", "jmxOptions"], METRICS_MESSAGE);
    kafka.at("jvmOptions").report_dropped(pods::JVM_MESSAGE);
    kafka.at("tieredStorage").report_unsupported(config::TIERED_STORAGE);
    kafka
        .at("quotas")
        .report_unsupported("set quotas on each KafkaUser, or default quotas with kafka-configs");
    kafka.at("template").report_all_dropped(
        &["podDisruptionBudget", "clusterCaCert", "initContainer"],
        "the operator manages its own",
    );

    spec.report_all_dropped(&["kafkaExporter", "jmxTrans"], METRICS_MESSAGE);
    spec.at("cruiseControl").report_dropped(REBALANCING);
    spec.at("maintenanceTimeWindows")
        .report_dropped("certificate renewal needs no restart. For other restarts, set spec.rollout.windows");
    spec.at("entityOperator.userOperator.secretPrefix")
        .report_dropped("a user's Secret has the name of its KafkaUser");
    spec.at("entityOperator").report_dropped("the operator itself manages topics and users");
}
