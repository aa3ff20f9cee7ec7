//! Certificates and their CAs. Renewal decisions depend only on the existing certificates and the time, and
//! the caller supplies new keys.
//!
//! A cluster has two CAs. The cluster CA signs the certificates of the nodes and the operator. The clients CA
//! signs user certificates, and nodes trust it only on client listeners.

pub mod authority;
mod leaf;
mod raw_names;
pub mod revocation;
mod signer;
mod store;
pub mod user_provided;

pub use authority::CertificateAuthority;
pub use leaf::{CertificateWithKey, DesiredCertificate, IssueReason};
pub use store::{key_store, trust_store};

use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::ResourceExt;
use ottla_api::names;
use std::{collections::BTreeSet, net::IpAddr};
use x509_parser::extensions::GeneralName;

/// A day, in seconds.
pub const DAY: i64 = 86_400;
/// Certificates are backdated by this many seconds to allow for clock skew.
pub const BACKDATE_SECONDS: i64 = 300;

/// A failure to issue a certificate.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// Generating or signing the certificate failed.
    #[error("failed to issue a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// Creating the PKCS12 file failed.
    #[error("failed to create a PKCS12 keystore: {0}")]
    Store(#[from] p12_keystore::error::Error),
    /// A CA's Secret is damaged, or the user-provided CA cannot sign and there is no usable copy of it.
    #[error("{0}")]
    UnusableAuthority(String),
}

/// The parsed fields of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The start of the validity period.
    pub not_before: Timestamp,
    /// The end of the validity period.
    pub not_after: Timestamp,
    /// The subject alternative names: DNS names and IP addresses.
    pub names: BTreeSet<String>,
    /// The SubjectPublicKeyInfo, as DER.
    pub public_key: Vec<u8>,
    /// The subject's distinguished name.
    pub subject: String,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// Whether this is a CA certificate.
    pub is_ca: bool,
    /// Whether the subject and the issuer are the same.
    pub is_root: bool,
    /// Whether it has a path length constraint.
    pub has_path_len_constraint: bool,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM text.
    pub fn read(pem: &str) -> Option<Self> {
        crate::memo::of(pem, || {
            Self::from_der(&x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?.1.contents)
        })
    }

    /// Parses a DER certificate.
    pub fn from_der(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let validity = certificate.validity();
        let at = |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).ok();
        let names = certificate.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|extension| &extension.value.general_names).filter_map(name);

        Some(Self {
            not_before: at(validity.not_before)?,
            not_after: at(validity.not_after)?,
            names: names.collect(),
            public_key: certificate.public_key().raw.to_vec(),
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            is_ca: certificate.is_ca(),
            is_root: certificate.subject() == certificate.issuer(),
            has_path_len_constraint: certificate
                .basic_constraints()
                .ok()?
                .is_some_and(|constraints| constraints.value.path_len_constraint.is_some()),
        })
    }

    /// Whether the certificate passes host name verification for `host`.
    pub fn matches_host(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}")).unwrap_or_default();
        self.names.iter().any(|name| name.eq_ignore_ascii_case(host) || name.eq_ignore_ascii_case(&wildcard))
    }

    /// Whether the last sixth of the validity period has begun. The renewal was long before that, so a node
    /// that still presents this certificate has failed to reload.
    pub fn is_renewal_overdue(&self, now: Timestamp) -> bool {
        let from = self.not_before.as_second();
        let to = self.not_after.as_second();
        now >= add_seconds(self.not_after, to.saturating_sub(from) / -6)
    }

    /// The default renewal time: after two thirds of the validity period.
    pub fn renewal_time(&self) -> Timestamp {
        let from = self.not_before.as_second();
        let to = self.not_after.as_second();
        add_seconds(self.not_before, to.saturating_sub(from) / 3 * 2)
    }
}

/// Splits a PEM bundle into certificates, dropping surrounding text and normalizing line endings.
pub fn split_bundle(text: &str) -> impl Iterator<Item = (String, CertificateInfo)> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";

    text.split(BEGIN).skip(1).filter_map(|part| {
        let lines: Vec<_> = part.split_once(END)?.0.split_whitespace().collect();
        let pem = format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"));
        CertificateInfo::read(&pem).map(|info| (pem, info))
    })
}

/// The public (Web PKI) root CAs whose subject matches the certificate's issuer, as PEM.
pub fn public_roots(certificate: &CertificateInfo) -> Vec<String> {
    let roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    let issuers = roots.filter(|root| {
        CertificateInfo::from_der(root).is_some_and(|info| info.subject == certificate.issuer)
    });
    issuers.map(|root| pem(root)).collect()
}

/// Converts a DER certificate to PEM.
pub fn pem(certificate: &[u8]) -> String {
    // `ByteString` serializes as Base64.
    let encoded = serde_json::json!(ByteString(certificate.to_vec()));
    let lines = encoded.as_str().unwrap_or_default().as_bytes().chunks(64).map(String::from_utf8_lossy);
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", Vec::from_iter(lines).join("\n"))
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}

/// Adds `seconds` to a timestamp.
pub fn add_seconds(from: Timestamp, seconds: i64) -> Timestamp {
    Timestamp::from_second(from.as_second().saturating_add(seconds)).unwrap_or(Timestamp::MAX)
}

fn date(at: Timestamp) -> time::OffsetDateTime {
    // Both types support the years -9999 to 9999.
    time::OffsetDateTime::from_unix_timestamp(at.as_second()).unwrap_or(time::OffsetDateTime::UNIX_EPOCH)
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
