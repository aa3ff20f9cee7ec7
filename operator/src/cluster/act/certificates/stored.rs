//! Reads a cluster's shared Secrets and the operator's client certificate, without the spec.

use super::renewal::{common_secrets, operators};
use crate::{
    certificates::{Authority, text},
    names,
    triggers::ClusterKey,
    write::{self, WriteError},
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::{Client, ResourceExt};
use ottla_client::admin::Identity;
use rcgen::KeyPair;

/// The cluster's Secrets that are not those of a single node.
///
/// # Errors
/// The API server does not respond, or rejects a request.
pub async fn read(client: &Client, cluster: &ClusterKey) -> Result<Vec<Secret>, WriteError> {
    let mut found = super::read(client, &cluster.namespace, common_secrets(&cluster.name).into()).await?;
    found.retain(|secret| write::has_same_owner(secret.labels(), &names::labels(&cluster.name)));
    Ok(found)
}

/// The operator's client certificate. If the stored one is missing, damaged or due, the cluster CA signs one
/// that stays in memory: the Secret is only renewed after the checks that need the certificate.
pub fn identity(secrets: &[Secret], cluster: &str, now: Timestamp) -> Option<Identity> {
    let find = |name: String| secrets.iter().find(|secret| secret.name_any() == name);
    let own = find(names::operator_secret(cluster));
    let stored = own.and_then(super::identity);
    let Some(authority) = find(names::authority_secret(cluster)).and_then(Authority::read) else {
        return stored;
    };
    let present = own.and_then(|it| text(it, names::CERTIFICATE_FILE).zip(text(it, names::KEY_FILE)));
    if stored.is_some() && operators().due(present, &authority, now).is_none() {
        return stored;
    }
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).ok()?;
    let signed = operators().issue(&authority, now, &key).ok()?;
    Identity::read(signed.certificate.as_bytes(), signed.key.as_bytes(), authority.trusted().as_bytes()).ok()
}
