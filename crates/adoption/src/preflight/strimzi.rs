//! Preflight for a Strimzi cluster: pod sets, CAs and the entity operator.

use std::net::IpAddr;

use ottla_api::names;
use ottla_convert::{live, tls};
use serde_json::{Value, json};
use x509_parser::extensions::GeneralName;
use x509_parser::pem::parse_x509_pem;

use super::node::{SourceNode, USE_IMPORT, USE_MIRRORMAKER};
use super::snapshot::SourceSnapshot;
use crate::error::{Result, fail_precondition};
use crate::findings::Findings;
use crate::json;
use crate::kinds::{
    DEPLOYMENTS, SECRETS, STRIMZI_KAFKAS, STRIMZI_POD_SETS, STRIMZI_POOLS, STRIMZI_TOPICS, STRIMZI_USERS,
};
use crate::plan::{
    ADOPTED_BY, AdoptionPlan, PAUSE_ANNOTATION, ReversibleChange, SourceCluster, SourceKind, operator_labels,
};
use crate::platform::{NodeCredentials, Platform};

const CONFIG_FILE: &str = "/tmp/strimzi.properties";
/// Minimum remaining certificate validity. Strimzi does not renew certificates while it is paused.
const MIN_VALIDITY_DAYS: i64 = 30;
/// Maximum combined length of the cluster and pool names, so that per-broker Service names stay valid.
const MAX_NAMES_LENGTH: usize = 37;

pub(super) fn sources(platform: &dyn Platform) -> Result<Vec<SourceCluster>> {
    let source =
        |kafka: &Value| SourceCluster { kind: SourceKind::Strimzi, name: json::name(kafka).to_owned() };
    Ok(platform.list(STRIMZI_KAFKAS, "")?.iter().map(source).collect())
}

pub(super) fn read_snapshot(
    platform: &dyn Platform,
    source: &SourceCluster,
    name: &str,
) -> Result<SourceSnapshot> {
    let cluster = &source.name;
    let Some(kafka) = platform.get(STRIMZI_KAFKAS, cluster)? else {
        return fail_precondition(format!(
            "{STRIMZI_KAFKAS}/{cluster} does not exist: check the name and --namespace"
        ));
    };
    if !matches!(json::text(&kafka, "/status/kafkaMetadataState"), "" | "KRaft") {
        return fail_precondition(format!(
            "Kafka {cluster} uses ZooKeeper: migrate to KRaft first, or {USE_IMPORT}"
        ));
    }
    if !json::is_condition_true(&kafka, "Ready") || !json::is_generation_observed(&kafka) {
        return fail_precondition(format!(
            "Kafka {cluster} is not Ready: unpause it, and wait until Strimzi has reconciled it"
        ));
    }

    let sets =
        platform.list(STRIMZI_POD_SETS, &format!("{},strimzi.io/name={cluster}-kafka", source.selector()))?;
    let mut nodes = Vec::new();
    for set in &sets {
        let pool = json::label(set, "strimzi.io/pool-name").unwrap_or("kafka");
        let pool: String = pool.chars().take(MAX_NAMES_LENGTH.saturating_sub(name.len())).collect();
        for manifest in json::items(set, "/spec/pods") {
            let node = read_node(platform, cluster, manifest)?;
            nodes.push(SourceNode {
                workload: json::name(set).to_owned(),
                pool: pool.trim_end_matches('-').to_owned(),
                ..node
            });
        }
    }

    let read_pem = |suffix: &str, key| read_secret_key(platform, &format!("{cluster}-{suffix}"), key);
    let keystore = [
        read_pem("cluster-operator-certs", "cluster-operator.key")?,
        read_pem("cluster-operator-certs", "cluster-operator.crt")?,
    ];
    let tls = NodeCredentials::Tls {
        keystore: keystore.join("\n"),
        truststore: read_pem("cluster-ca-cert", "ca.crt")?,
    };
    let credentials = |node: &SourceNode, listener: &str, _: &str| {
        if node.protocol(listener) == "SSL" {
            Ok(tls.clone())
        } else {
            fail_precondition(format!(
                "listener {listener} does not use mTLS: restore Strimzi's default between nodes"
            ))
        }
    };

    Ok(SourceSnapshot { kafka, ..SourceSnapshot::read(platform, name, (sets, nodes), &credentials)? })
}

fn read_node(platform: &dyn Platform, cluster: &str, manifest: &Value) -> Result<SourceNode> {
    let pod = json::name(manifest);
    let revision = "strimzi.io/revision";
    let node = SourceNode::read(platform, pod, CONFIG_FILE)?;
    if json::annotation(&node.pod, revision) != json::annotation(manifest, revision) {
        return fail_precondition(format!(
            "pod {pod} has an outdated template: wait for Strimzi's rolling restart"
        ));
    }

    // Before Strimzi 0.46, all nodes shared one Secret.
    let key = format!("{pod}.crt");
    let pem = read_secret_key(platform, pod, &key)
        .or_else(|_| read_secret_key(platform, &format!("{cluster}-kafka-brokers"), &key))?;
    Ok(SourceNode { certificate_names: validate_certificate(platform, &format!("pod {pod}"), &pem)?, ..node })
}

/// Adds the source objects to the plan: the patches to apply, the objects to write-protect during the
/// migration, and the objects to delete when it is committed (finalized).
pub(super) fn extend_plan(
    platform: &dyn Platform,
    snapshot: &SourceSnapshot,
    plan: &mut AdoptionPlan,
    findings: &mut Findings,
) -> Result<()> {
    let cluster = plan.source.name.clone();
    let kafka = &snapshot.kafka;
    check_tls(snapshot, findings);

    let manifests: Vec<_> =
        snapshot.workloads.iter().flat_map(|workload| json::items(workload, "/spec/pods")).collect();
    for node in &mut plan.nodes {
        node.manifest = json!(manifests.iter().find(|manifest| json::name(manifest) == node.old_pod));
    }
    plan.temporary_patches.push(ReversibleChange::new(
        STRIMZI_KAFKAS,
        kafka,
        json!({"metadata": {"annotations": {PAUSE_ANNOTATION: "true"}}}),
    ));

    let cluster_selector = format!("strimzi.io/cluster={cluster}");
    plan.strimzi_users.add(&platform.list(STRIMZI_USERS, &cluster_selector)?);
    let pools = platform.list(STRIMZI_POOLS, &cluster_selector)?;
    findings.warnings.extend(
        live::dropped_settings(kafka, &pools).iter().map(|setting| format!("dropped from {setting}")),
    );

    let deployments = platform.list(DEPLOYMENTS, &plan.source.selector())?;
    for deployment in &deployments {
        plan.ownership_patches.push(ReversibleChange::new(
            DEPLOYMENTS,
            deployment,
            json!({"spec": {"replicas": 0}}),
        ));
        findings
            .warnings
            .insert(format!("Deployment {} is stopped, and the commit deletes it", json::name(deployment)));
    }
    for (kind, objects) in [
        (DEPLOYMENTS, deployments),
        (STRIMZI_KAFKAS, vec![kafka.clone()]),
        (STRIMZI_POOLS, pools),
        (STRIMZI_POD_SETS, snapshot.workloads.clone()),
    ] {
        plan.objects_to_delete
            .extend(objects.iter().map(|object| (kind.to_owned(), json::name(object).to_owned())));
    }
    plan.write_protected_objects.extend(plan.objects_to_delete.clone());

    for (kind, field) in [(STRIMZI_TOPICS, "topicOperator"), (STRIMZI_USERS, "userOperator")] {
        let operator = json::at(kafka, &format!("/spec/entityOperator/{field}"));
        let is_standalone = operator.is_null()
            && platform
                .list(kind, &cluster_selector)?
                .iter()
                .any(|member| json::is_condition_true(member, "Ready"));
        if is_standalone || !["", plan.namespace()].contains(&json::text(operator, "/watchedNamespace")) {
            findings.blockers.insert(format!(
                "{kind} must be in this namespace and managed by spec.entityOperator.{field}: move them first"
            ));
        }
    }
    import_cas(platform, kafka, plan, findings)
}

/// Checks the TLS protocols and cipher suites. Strimzi also sets them dynamically, which overrides the spec,
/// so they must be fixed in the source cluster.
fn check_tls(snapshot: &SourceSnapshot, findings: &mut Findings) {
    for node in &snapshot.nodes {
        let protocols = node.get("ssl.enabled.protocols");
        let serves_tls12 = node.is_broker() && (protocols.is_empty() || protocols.contains("TLSv1.2"));
        for key in node.keys() {
            if tls::excludes_tls13(key, node.get(key)) {
                findings.blockers.insert(format!(
                    "pod {} does not allow TLS 1.3, which Ottla uses between nodes: allow it in ssl.protocol, \
                     ssl.enabled.protocols and ssl.cipher.suites",
                    json::name(&node.pod)
                ));
            }

            let problem = cipher_problem(key, node.get(key)).filter(|_| serves_tls12);
            findings.blockers.extend(problem.map(|problem| format!("in spec.kafka.config, {problem}")));
        }
    }

    findings.warnings.insert(
        "the nodes' RSA keys become ECDSA keys: TLS 1.2 clients must offer an ECDHE_ECDSA cipher suite with \
         GCM or ChaCha20"
            .to_owned(),
    );
}

/// Why a property would lock out the TLS 1.2 clients that it admits under Strimzi, whose nodes have RSA keys.
pub(crate) fn cipher_problem(key: &str, value: &str) -> Option<String> {
    let fix = match tls::with_ecdsa_suites(key, value) {
        Some(suites) => format!("set it to {suites}"),
        None if tls::loses_tls12(key, value) => "add TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384".to_owned(),
        None => return None,
    };
    Some(format!("{key} lacks the suites that TLS 1.2 clients need for Ottla's ECDSA keys: {fix}"))
}

/// Copies the cluster CA and the clients CA into the operator's CA Secrets.
fn import_cas(
    platform: &dyn Platform,
    kafka: &Value,
    plan: &mut AdoptionPlan,
    findings: &mut Findings,
) -> Result<()> {
    let name = plan.name().to_owned();
    let labels = operator_labels(plan.name());
    for (field, old, new) in [
        ("clusterCa", "cluster-ca", names::cluster_ca_secret(&name)),
        ("clientsCa", "clients-ca", names::clients_ca_secret(&name)),
    ] {
        if json::at(kafka, &format!("/spec/{field}/generateCertificateAuthority")) == false {
            findings
                .blockers
                .insert(format!("spec.{field} is your own CA, which cannot be adopted: {USE_MIRRORMAKER}"));
            continue;
        }

        let key_secret = format!("{}-{old}", json::name(kafka));
        let cert_secret = format!("{}-{old}-cert", json::name(kafka));
        let key = read_secret_key(platform, &key_secret, "ca.key")?;
        let certificate = read_secret_key(platform, &cert_secret, "ca.crt")?;
        validate_certificate(platform, &format!("Secret {cert_secret}"), &certificate)?;

        let secret = platform.get(SECRETS, &cert_secret)?.unwrap_or_default();
        let files = json::entries(&secret, "/data");
        let previous = files.keys().filter(|file| file.ends_with(".crt") && *file != "ca.crt");
        let previous: String = previous.filter_map(|file| json::secret_text(&secret, file)).collect();
        let mut data = vec![("ca.crt", &*certificate), ("ca.key", &key), ("origin", "adopted")];
        data.extend((!previous.is_empty()).then_some(("old.crt", &*previous)));
        plan.secrets.push(json::secret(&new, &labels, &data));

        if field == "clusterCa" {
            plan.ownership_patches.push(ReversibleChange::new(
                SECRETS,
                &secret,
                json!({"metadata": {"annotations": {ADOPTED_BY: name}}}),
            ));
        }
        plan.write_protected_objects.extend([key_secret, cert_secret].map(|name| (SECRETS.to_owned(), name)));
    }
    Ok(())
}

fn read_secret_key(platform: &dyn Platform, secret: &str, key: &str) -> Result<String> {
    match platform.get(SECRETS, secret)?.and_then(|secret| json::secret_text(&secret, key)) {
        Some(value) => Ok(value),
        None => {
            fail_precondition(format!("Secret {secret} has no {key}: adoption supports Strimzi 0.45 to 1.2"))
        }
    }
}

/// Checks a certificate's remaining validity, and returns its subject alternative names.
fn validate_certificate(platform: &dyn Platform, owner: &str, pem: &str) -> Result<Vec<String>> {
    let pem = parse_x509_pem(pem.as_bytes()).ok();
    let certificate = pem.as_ref().and_then(|(_, pem)| pem.parse_x509().ok());
    let needed_until = platform.now() + MIN_VALIDITY_DAYS * 86_400;
    let Some(certificate) = certificate.filter(|cert| cert.validity().not_after.timestamp() > needed_until)
    else {
        return fail_precondition(format!(
            "the certificate of {owner} is not valid for {MIN_VALIDITY_DAYS} more days: let Strimzi renew it"
        ));
    };

    let name = |name: &GeneralName<'_>| match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    };
    let names = certificate.subject_alternative_name().ok().flatten();
    Ok(names.iter().flat_map(|extension| &extension.value.general_names).filter_map(name).collect())
}
