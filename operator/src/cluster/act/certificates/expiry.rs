//! Collects the expiry times of the certificates in a cluster's Secrets, for the certificate expiry metric.

use crate::{
    certificates::{CertificateInfo, split_bundle, text},
    cluster::build::security::SecurityFile,
    telemetry::Expiries,
};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use ottla_api::names;

/// The expiry times by certificate kind and name. If nodes differ, the earliest time is used.
pub fn of<'a>(cluster: &str, secrets: impl IntoIterator<Item = &'a Secret>) -> Expiries {
    let mut all = Expiries::new();
    for (kind, name, at) in secrets.into_iter().flat_map(|secret| in_secret(cluster, secret)) {
        let earliest = all.entry((kind, name)).or_insert(at);
        *earliest = at.min(*earliest);
    }
    all
}

fn in_secret(cluster: &str, secret: &Secret) -> Vec<(&'static str, String, i64)> {
    let name = secret.name_any();
    let (kind, key) = match &name {
        secret_name if *secret_name == names::cluster_ca_secret(cluster) => ("cluster-ca", names::CA_FILE),
        secret_name if *secret_name == names::clients_ca_secret(cluster) => ("clients-ca", names::CA_FILE),
        secret_name if *secret_name == names::operator_secret(cluster) => {
            ("operator", names::CERTIFICATE_FILE)
        }
        _ => ("node", names::CERTIFICATE_FILE),
    };

    let not_after = |pem: &str| Some(CertificateInfo::read(pem)?.not_after.as_second());
    let mut expiries = Vec::from_iter(text(secret, key).and_then(not_after).map(|at| (kind, name, at)));

    let file = SecurityFile::read(text(secret, names::SECURITY_FILE).unwrap_or_default());
    let clients_ca_pem = text(secret, names::CLIENTS_CA_FILE).unwrap_or_default();
    // A trust bundle is usable until its last CA expires. The clients CA is skipped, because it is reported
    // separately.
    let latest_expiry = |bundle: String| {
        split_bundle(&bundle)
            .filter(|(pem, _)| !clients_ca_pem.contains(pem))
            .map(|(_, info)| info.not_after.as_second())
            .max()
    };

    for listener in file.listeners() {
        let pem = |key| file.pem(&listener, key);
        let listener_expiries = [
            ("listener", pem("ssl.keystore.certificate.chain").and_then(|chain| not_after(&chain))),
            ("trusted-ca", pem("ssl.truststore.certificates").and_then(latest_expiry)),
            ("trusted-ca", pem("ottla.oauthbearer.truststore.certificates").and_then(latest_expiry)),
        ];
        expiries.extend(
            listener_expiries.into_iter().filter_map(|(kind, at)| Some((kind, listener.clone(), at?))),
        );
    }

    expiries
}
