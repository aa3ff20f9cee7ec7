//! Checks of a single certificate: CA flag, key usage, key type and signature digest.

use x509_parser::prelude::{FromDer as _, ParsedExtension, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

use super::{PkixError, subject};

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PeerRole {
    /// The side that opens the connection.
    Client,
    /// The side that accepts the connection.
    Server,
}

pub(super) fn parse_certificate(der: &[u8]) -> Result<X509Certificate<'_>, PkixError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(PkixError::Malformed),
    }
}

/// Formats the subject for error messages. It is quoted because the peer controls it.
pub(super) fn name(certificate: &X509Certificate<'_>) -> String {
    format!("{:?}", subject::of_name(certificate.subject().as_raw()).unwrap_or_default())
}

pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject().as_raw() == certificate.issuer().as_raw()
}

/// X.509 v1 has no CA flag. Only a self-signed v1 certificate is treated as a CA here, whereas the JDK
/// accepts any v1 truststore entry as an issuer.
pub(super) fn is_ca(certificate: &X509Certificate<'_>) -> bool {
    if certificate.version() != X509Version::V3 {
        return is_self_issued(certificate);
    }
    let may_sign = certificate
        .key_usage()
        .is_ok_and(|extension| extension.is_none_or(|usage| usage.value.key_cert_sign()));
    certificate.is_ca() && may_sign
}

pub(super) fn check_usage(leaf: &X509Certificate<'_>, role: PeerRole) -> Result<(), PkixError> {
    let missing_usage = |what| Err(PkixError::Usage(name(leaf), what));
    if leaf
        .key_usage()
        .map_err(|_| PkixError::Malformed)?
        .is_some_and(|usage| !usage.value.digital_signature())
    {
        return missing_usage("the key usage digitalSignature");
    }
    let extended = leaf.extended_key_usage().map_err(|_| PkixError::Malformed)?;
    match (extended.map(|extension| extension.value).filter(|usage| !usage.any), role) {
        (Some(usage), PeerRole::Client) if !usage.client_auth => {
            return missing_usage("the extended key usage clientAuth");
        }
        (Some(usage), PeerRole::Server) if !usage.server_auth => {
            return missing_usage("the extended key usage serverAuth");
        }
        _ => {}
    }
    leaf.extensions().iter().try_for_each(|extension| match (extension.parsed_extension(), role) {
        (ParsedExtension::NSCertType(kind), PeerRole::Client) if !kind.ssl_client() => {
            missing_usage("nsCertType client")
        }
        (ParsedExtension::NSCertType(kind), PeerRole::Server) if !kind.ssl_server() => {
            missing_usage("nsCertType server")
        }
        _ => Ok(()),
    })
}

/// Returns a specific error for keys that the signature library would reject without giving a reason.
pub(super) fn check_key(certificate: &X509Certificate<'_>) -> Result<(), PkixError> {
    match certificate.public_key().parsed() {
        Ok(PublicKey::RSA(key)) if key.modulus.len() < 256 => Err(PkixError::ShortKey(name(certificate))),
        Ok(PublicKey::DSA(_)) => Err(PkixError::UnsupportedKey(name(certificate))),
        _ => Ok(()),
    }
}

/// Returns a specific error for signature digests that the signature library would reject.
pub(super) fn check_digest(certificate: &X509Certificate<'_>) -> Result<(), PkixError> {
    let digest = match certificate.signature_algorithm.algorithm.to_id_string().as_str() {
        "1.2.840.113549.1.1.4" => "MD5",
        "1.2.840.113549.1.1.5" | "1.2.840.10045.4.1" | "1.3.14.3.2.29" => "SHA-1",
        "1.2.840.113549.1.1.14" | "1.2.840.10045.4.3.1" => "SHA-224",
        _ => return Ok(()),
    };
    Err(PkixError::WeakDigest(name(certificate), digest))
}
