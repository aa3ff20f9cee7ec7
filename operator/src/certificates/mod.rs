//! A cluster's CAs and their Secrets. `ottla_pki` issues the certificates. Renewal decisions depend only on
//! the existing certificates and the time, and the caller supplies new keys.
//!
//! A cluster has two CAs. The cluster CA signs the certificates of the nodes and the operator. The clients CA
//! signs user certificates, and nodes trust it only on client listeners.

pub mod authority;
pub mod revocation;
pub mod user_provided;

pub use authority::CertificateAuthority;
pub use ottla_pki::{
    BACKDATE_SECONDS, CertificateInfo, CertificateWithKey, DAY, DesiredCertificate, IssueReason, add_seconds,
    split_bundle,
};

use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::ResourceExt;
use ottla_api::names;
use ottla_pki::{PkiError, pem};

/// A failure to issue a certificate.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// Creating the key, the certificate or its keystore failed.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// A CA's Secret is damaged, or the user-provided CA cannot sign and there is no usable copy of it.
    #[error("{0}")]
    UnusableAuthority(String),
}

/// The public (Web PKI) root CAs whose subject matches the certificate's issuer, as PEM.
pub fn public_roots(certificate: &CertificateInfo) -> Vec<String> {
    let roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    let issuers = roots.filter(|root| {
        CertificateInfo::from_der(root).is_some_and(|info| info.subject == certificate.issuer)
    });
    issuers.map(|root| pem::encode_certificate(root)).collect()
}

/// Reads a value of a Secret as UTF-8.
pub fn text<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    std::str::from_utf8(&secret.data.as_ref()?.get(key)?.0).ok()
}

/// Converts text to a Secret value.
pub fn bytes(text: &str) -> ByteString {
    ByteString(text.as_bytes().to_vec())
}

/// Reads a cluster's clients CA. `None` before the cluster's first reconciliation, or if the CA has expired.
pub fn read_clients_ca(secret: Option<&Secret>, cluster: &str) -> Option<CertificateAuthority> {
    let secret =
        secret.filter(|secret| secret.labels().get(names::CLUSTER).is_some_and(|label| label == cluster));
    secret.and_then(CertificateAuthority::read).filter(|ca| crate::clock::now() < ca.current.info.not_after)
}

#[cfg(test)]
mod tests;
