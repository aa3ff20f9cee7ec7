//! Reads user-provided certificates and CAs from Secrets in cert-manager's layout. Each is validated before
//! any node receives it.

use super::{
    CertificateAuthority, CertificateInfo, CertificateWithKey, DAY, DesiredCertificate, split_bundle, text,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use ottla_api::names::{CA_FILE, CERTIFICATE_FILE, KEY_FILE};
use ottla_client::admin::{CertificatePurpose, Identity};
use ottla_pki::{KeyPair, Signer, pem};
use std::collections::BTreeSet;

/// The reason for rejecting a Secret. Each message is appended to the Secret's name.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnusableSecret {
    /// The Secret does not exist.
    #[error("does not exist")]
    Missing,
    /// A key of the Secret is missing or is not PEM.
    #[error("has no valid PEM data in {0}")]
    MissingPem(&'static str),
    /// The private key does not match the certificate.
    #[error("has a tls.key that is encrypted or does not match the first certificate in tls.crt")]
    KeyMismatch,
    /// The certificate is outside its validity period.
    #[error("has a certificate that is expired or not yet valid (valid from {0} to {1})")]
    OutsideValidity(Timestamp, Timestamp),
    /// The certificate does not cover the advertised host.
    #[error("has a certificate that is not valid for host {0}")]
    HostMismatch(String),
    /// The certificate cannot be used as a CA.
    #[error("has no CA that can sign certificates for this cluster: {0}")]
    CannotSign(String),
}

/// Reads a value of a Secret, without a byte order mark or surrounding whitespace.
///
/// # Errors
/// Fails if the value is missing or empty.
pub fn required_text<'a>(secret: &'a Secret, key: &'static str) -> Result<&'a str, UnusableSecret> {
    let content = text(secret, key).map(|value| value.trim_start_matches('\u{feff}').trim());
    content.filter(|value| !value.is_empty()).ok_or(UnusableSecret::MissingPem(key))
}

/// The CA certificates in `ca.crt`.
///
/// # Errors
/// Fails if it contains no certificate.
pub fn read_trusted_cas(secret: &Secret) -> Result<String, UnusableSecret> {
    let bundle: String = split_bundle(required_text(secret, CA_FILE)?).map(|(pem, _)| pem).collect();
    if bundle.is_empty() { Err(UnusableSecret::MissingPem(CA_FILE)) } else { Ok(bundle) }
}

/// Reads the certificate for a listener that advertises `host`, with as much of its chain as the Secret
/// contains.
///
/// # Errors
/// Fails if clients would reject the certificate.
pub fn certificate(
    secret: &Secret,
    host: Option<&str>,
    now: Timestamp,
) -> Result<CertificateWithKey, UnusableSecret> {
    let (leaf, info, parents) = read(secret, now)?;
    match host.filter(|host| !info.matches_host(host)) {
        Some(host) => Err(UnusableSecret::HostMismatch(host.to_owned())),
        None => Ok(CertificateWithKey { certificate: leaf.certificate + &parents, ..leaf }),
    }
}

/// Reads a user-provided CA.
///
/// # Errors
/// Fails if nodes would reject a certificate that the CA signs for `names`.
pub fn read_ca(
    secret: &Secret,
    names: BTreeSet<String>,
    now: Timestamp,
) -> Result<CertificateAuthority, UnusableSecret> {
    let (ca, info, parents) = read(secret, now)?;
    if !info.is_ca {
        return Err(UnusableSecret::CannotSign("its certificate lacks CA:TRUE".to_owned()));
    }

    let authority = CertificateAuthority::user_provided(
        Signer::read(&ca.certificate, &ca.key).ok_or(UnusableSecret::KeyMismatch)?,
        parents,
    );

    // Issue a test certificate. It is discarded, so any key will do.
    let key = KeyPair::from_pem(&ca.key).map_err(|_| UnusableSecret::KeyMismatch)?;
    let desired = DesiredCertificate {
        subject: "sample".to_owned(),
        names,
        purpose: CertificatePurpose::Both,
        validity: DAY,
        organization: None,
        renew_before: None,
    };
    let sample = desired
        .issue(&authority.current, now, &key)
        .map_err(|error| UnusableSecret::CannotSign(error.to_string()))?;
    match desired.issue_reason(Some((&sample.certificate, &ca.key)), &authority.current, now) {
        Some(reason) => Err(UnusableSecret::CannotSign(reason.to_string())),
        None => Ok(authority),
    }
}

/// Returns the first certificate with its key, its parsed fields, and the rest of the chain.
fn read(
    secret: &Secret,
    now: Timestamp,
) -> Result<(CertificateWithKey, CertificateInfo, String), UnusableSecret> {
    let chain: Vec<_> = split_bundle(required_text(secret, CERTIFICATE_FILE)?).collect();
    let (certificate, info) = chain.first().cloned().ok_or(UnusableSecret::MissingPem(CERTIFICATE_FILE))?;
    let key = format!("{}\n", pem::skip_to_private_key(required_text(secret, KEY_FILE)?));

    Identity::read(certificate.as_bytes(), key.as_bytes(), certificate.as_bytes())
        .map_err(|_| UnusableSecret::KeyMismatch)?;
    if !(info.not_before..info.not_after).contains(&now) {
        return Err(UnusableSecret::OutsideValidity(info.not_before, info.not_after));
    }

    let roots =
        split_bundle(required_text(secret, CA_FILE).unwrap_or_default()).filter(|root| !chain.contains(root));
    let parents = chain.iter().skip(1).cloned().chain(roots).map(|(pem, _)| pem).collect();
    Ok((CertificateWithKey { certificate, key }, info, parents))
}
