//! Short-lived client certificates for `kubectl ottla`.
//!
//! A signing request is an annotation on the `KafkaCluster` with a timestamp and a public key. The
//! certificate is returned in the ConfigMap `<cluster>.kubectl`. It expires an hour after that timestamp, so
//! a leftover annotation cannot renew it. It has no DNS name, so the admin port rejects it.

use crate::{
    certificates::{BACKDATE_SECONDS, CertificateAuthority, DesiredCertificate, add_seconds},
    clock,
    context::Context,
    triggers::ClusterKey,
    write::WriteError,
};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::ConfigMap, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::{Api, Resource, ResourceExt};
use ottla_api::{KafkaCluster, names};
use ottla_client::admin::CertificatePurpose;
use ottla_pki::SubjectPublicKeyInfo;
use std::collections::{BTreeMap, BTreeSet};

/// Followed by the ID of a request.
const ANNOTATION_PREFIX: &str = ottla_api::names::CERTIFICATE_REQUEST_PREFIX;
/// In seconds.
const LIFETIME: i64 = 3600;
const MAX_REQUESTS: usize = 64;

struct Request<'a> {
    id: &'a str,
    at: Timestamp,
    key: SubjectPublicKeyInfo,
}

/// Signs the pending requests. A failure is only logged, because the cluster does not depend on it.
pub async fn respond(cluster: &KafkaCluster, context: &Context) {
    let requests = requests(cluster, clock::now());
    if !requests.is_empty()
        && let Err(error) = write_responses(cluster, &requests, context).await
    {
        tracing::warn!(
            cluster = cluster.name_any(), %error,
            "failed to issue a short-lived certificate for kubectl ottla; if this persists, run the \
             plugin with --use-operator-key"
        );
    }
}

fn requests(cluster: &KafkaCluster, now: Timestamp) -> Vec<Request<'_>> {
    let parsed = cluster.annotations().iter().filter_map(|(name, value)| {
        let id = name
            .strip_prefix(ANNOTATION_PREFIX)
            .filter(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        let (at, key) = value.split_once('\n')?;
        Some(Request { id, at: at.parse().ok()?, key: SubjectPublicKeyInfo::from_pem(key).ok()? })
    });
    let is_current = |request: &Request<'_>| {
        request.at <= add_seconds(now, BACKDATE_SECONDS) && now < add_seconds(request.at, LIFETIME)
    };
    parsed.filter(is_current).take(MAX_REQUESTS).collect()
}

async fn write_responses(
    cluster: &KafkaCluster,
    requests: &[Request<'_>],
    context: &Context,
) -> Result<(), WriteError> {
    let key = ClusterKey::of(cluster);
    let client = context.writer.client();
    let name = format!("{}.kubectl", key.name);
    let existing = Api::<ConfigMap>::namespaced(client.clone(), &key.namespace).get_opt(&name).await;
    let failed =
        |source| WriteError::Api { kind: "ConfigMap".into(), name: name.clone(), source: Box::new(source) };
    let mut issued_certificates = existing.map_err(failed)?.and_then(|map| map.data).unwrap_or_default();
    if requests.iter().all(|request| issued_certificates.contains_key(request.id)) {
        return Ok(());
    }

    let secrets = super::stored::read(client, &key).await?;
    let ca = secrets.iter().find(|secret| secret.name_any() == names::cluster_ca_secret(&key.name));
    let Some(ca) = ca.and_then(CertificateAuthority::read) else { return Ok(()) };

    let mut data = BTreeMap::from([(names::CA_FILE.to_owned(), ca.node_trust_bundle())]);
    for request in requests {
        let certificate =
            issued_certificates.remove(request.id).map_or_else(|| sign(request, &ca, &key.name), Ok)?;
        data.insert(request.id.to_owned(), certificate);
    }

    // With the cluster label it would count as the configuration of a node.
    let mut labels = names::labels(&key.name);
    labels.remove(names::CLUSTER);
    let metadata = ObjectMeta {
        name: Some(name),
        namespace: cluster.namespace(),
        labels: Some(labels),
        owner_references: cluster.controller_owner_ref(&()).map(|owner| vec![owner]),
        ..ObjectMeta::default()
    };
    let map = ConfigMap { metadata, data: Some(data), ..ConfigMap::default() };
    context.writer.apply(&key.namespace, &[map], &[]).await.map(drop)
}

fn sign(request: &Request<'_>, ca: &CertificateAuthority, cluster: &str) -> Result<String, WriteError> {
    let subject = "kubectl-ottla".to_owned();
    let desired = DesiredCertificate {
        subject,
        names: BTreeSet::new(),
        purpose: CertificatePurpose::Client,
        validity: LIFETIME,
        organization: None,
        renew_before: None,
    };

    let certificate = desired.sign(&ca.current, request.at.min(clock::now()), &request.key);
    let certificate = certificate.map_err(|error| WriteError::Certificate(error.to_string()))?;
    tracing::info!(cluster, request = request.id, "issued a certificate for kubectl ottla");
    Ok(certificate)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        certificates::{CertificateInfo, text},
        cluster::{act::apply, observe::Observed},
        fixtures::{self, SecretStore},
    };
    use ottla_client::admin::{Identity, UnixTime};

    #[tokio::test]
    async fn only_a_current_request_gets_a_certificate_and_it_lasts_an_hour() {
        let store = SecretStore::default();
        let mut cluster = fixtures::cluster(|_| {});
        let observed = Observed::default();
        let context = store.context(Vec::new());
        apply::prerequisites(
            &fixtures::validated(&cluster, &observed).unwrap(),
            &observed,
            None,
            &mut Default::default(),
            &context,
        )
        .await
        .unwrap();
        let key = ottla_pki::generate_key().unwrap();
        let now = clock::now();
        let request = |seconds| format!("{}\n{}", add_seconds(now, seconds), key.public_key_pem());
        let all = [
            ("0a", request(-60)),
            ("0b", request(-LIFETIME)),
            ("0c", request(900)),
            ("0d", format!("{now}\nno key")),
            ("ca.crt", request(0)),
        ];
        cluster.annotations_mut().extend(all.map(|(id, value)| (format!("{ANNOTATION_PREFIX}{id}"), value)));
        respond(&cluster, &context).await;

        let data = store.take("configmaps/demo.kubectl").unwrap()["data"].take();
        let data: BTreeMap<String, String> = serde_json::from_value(data).unwrap();
        assert_eq!(data.keys().collect::<Vec<_>>(), ["0a", "ca.crt"]);
        assert_eq!(text(&store.get("demo-admin-operator"), "ca.crt"), Some(data["ca.crt"].as_str()));
        let info = CertificateInfo::read(&data["0a"]).unwrap();
        assert_eq!((info.not_after, info.names.len()), (add_seconds(now, LIFETIME - 60), 0));
        let identity =
            Identity::read(data["0a"].as_bytes(), key.serialize_pem().as_bytes(), data["ca.crt"].as_bytes());
        identity.unwrap().check(CertificatePurpose::Client, UnixTime::now()).unwrap();
    }
}
