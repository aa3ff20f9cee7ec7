//! Reads a cluster's Secrets, and renews the certificates of nodes and operator, without the spec.

use super::{
    expiry,
    renewal::{
        Data, STRIMZI, VALIDITY_SECONDS, common_secrets, node_secret_data, operator_certificate_spec,
        tls_secret_data,
    },
    revocation,
};
use crate::{
    certificates::{CertificateAuthority, CertificateInfo, DesiredCertificate, text},
    clock,
    cluster::{build::security::SecurityFile, observe::Observed},
    context::Context,
    triggers::ClusterKey,
    write::{self, WriteError},
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::{Client, ResourceExt};
use ottla_api::names;
use ottla_client::admin::{CertificatePurpose, Identity};
use ottla_pki::generate_key;
use serde_json::json;

/// Reads the cluster-wide Secrets.
///
/// # Errors
/// The API server does not respond, or rejects a request.
pub async fn read(client: &Client, cluster: &ClusterKey) -> Result<Vec<Secret>, WriteError> {
    let mut secrets = super::read(client, &cluster.namespace, common_secrets(&cluster.name).into()).await?;
    secrets.retain(|secret| write::has_same_owner(secret.labels(), &names::labels(&cluster.name)));
    Ok(secrets)
}

/// The operator's client certificate. If the stored one is missing, corrupt or due for renewal, a temporary
/// one is issued in memory, because the spec checks need it before the Secret is renewed.
pub fn identity(secrets: &[Secret], cluster: &str, now: Timestamp) -> Option<Identity> {
    let find = |name: String| secrets.iter().find(|secret| secret.name_any() == name);
    let operator_secret = find(names::operator_secret(cluster));
    let stored = operator_secret.and_then(super::identity);
    let Some(authority) = find(names::cluster_ca_secret(cluster)).and_then(CertificateAuthority::read) else {
        return stored;
    };

    let existing = operator_secret
        .and_then(|secret| text(secret, names::CERTIFICATE_FILE).zip(text(secret, names::KEY_FILE)));
    if stored.is_some()
        && operator_certificate_spec().issue_reason(existing, &authority.current, now).is_none()
    {
        return stored;
    }

    let key = generate_key().ok()?;
    let signed = operator_certificate_spec().issue(&authority.current, now, &key).ok()?;
    let trusted = authority.node_trust_bundle();
    Identity::read(signed.certificate.as_bytes(), signed.key.as_bytes(), trusted.as_bytes()).ok()
}

/// Renews the certificates that are due, with their names and the nodes' security settings unchanged, and
/// distributes the revocation list. Returns the operator's certificate.
///
/// # Errors
/// The API server does not respond, or rejects a request.
pub async fn renew(
    cluster: &ClusterKey,
    observed: &Observed,
    context: &Context,
) -> Result<Option<Identity>, WriteError> {
    if observed.stateful_sets.is_empty() {
        return Ok(None);
    }

    let nodes = observed.stateful_sets.iter().map(|set| names::node_secret(&set.name_any()));
    let all = nodes.chain(common_secrets(&cluster.name)).collect();
    let mut secrets = super::read(context.writer.client(), &cluster.namespace, all).await?;
    secrets.retain(|secret| write::has_same_owner(secret.labels(), &names::labels(&cluster.name)));
    context.metrics.certificates.set(&cluster.namespace, &cluster.name, expiry::of(&cluster.name, &secrets));

    let now = clock::now();
    for secret in &secrets {
        let Some(data) = renewed(secret, &secrets, &cluster.name, now) else { continue };
        let metadata = json!({"uid": secret.uid(), "resourceVersion": secret.resource_version()});
        let name = secret.name_any();
        let patch = json!({"metadata": metadata, "data": data});
        context.writer.patch_if_exists::<Secret>(&cluster.namespace, &name, &patch).await?;
        tracing::info!(cluster = cluster.name, secret = name, "renewed certificate");
    }

    revocation::distribute(cluster, (&secrets, &[]), observed, context).await?;
    let operator_secret =
        secrets.iter().find(|secret| secret.name_any() == names::operator_secret(&cluster.name));
    Ok(operator_secret.and_then(|_| identity(&secrets, &cluster.name, now)))
}

/// The new data of a Secret whose certificate is due.
fn renewed(secret: &Secret, all: &[Secret], cluster: &str, now: Timestamp) -> Option<Data> {
    let read_valid_ca = |name: String| {
        all.iter()
            .find(|secret| secret.name_any() == name && CertificateAuthority::corruption(secret).is_none())
            .and_then(CertificateAuthority::read)
    };
    let info = CertificateInfo::read(text(secret, names::CERTIFICATE_FILE)?)
        .filter(|info| now >= info.renewal_time())?;
    let cluster_ca = read_valid_ca(names::cluster_ca_secret(cluster));
    let cluster_ca = cluster_ca.filter(|ca| now.max(info.not_after) < ca.current.info.not_after)?;

    let desired = match names::pool_and_id(secret) {
        None => operator_certificate_spec(),
        Some((pool, id)) => {
            let strimzi = info.subject.strip_prefix(&format!("O={STRIMZI}, CN="));
            let subject = strimzi.map_or_else(|| names::node(cluster, &pool, id), str::to_owned);
            DesiredCertificate {
                subject,
                names: info.names,
                purpose: CertificatePurpose::Both,
                validity: VALIDITY_SECONDS,
                organization: strimzi.map(|_| STRIMZI),
                renew_before: None,
            }
        }
    };

    let key = generate_key().ok()?;
    let signed = desired.issue(&cluster_ca.current, now, &key).ok()?;
    let Some(file) = text(secret, names::SECURITY_FILE) else {
        return Some(tls_secret_data(&signed, &cluster_ca));
    };

    // A damaged clients CA must not let the nodes' certificates expire.
    let clients_bundle = read_valid_ca(names::clients_ca_secret(cluster)).map(|ca| ca.trust_bundle());
    let clients_bundle =
        clients_bundle.or_else(|| text(secret, names::CLIENTS_CA_FILE).map(str::to_owned))?;
    Some(node_secret_data(&signed, &SecurityFile::read(file), &cluster_ca, &clients_bundle).0)
}
