//! Certificate validation by the JDK's rules, which are Kafka's (`docs/decisions/0028`).
//!
//! `webpki` builds and validates paths and verifies signatures. It applies the rules of the public web, so it
//! gets `normalized` copies of the certificates, and `rules` adds what only the JDK checks.

mod hostname;
mod normalized;
mod rules;
pub mod subject;
mod truststore;
mod verifier;

use rustls::crypto::CryptoProvider;
use rustls::sign::CertifiedKey;

pub use truststore::Truststore;
pub use verifier::{ClientVerifier, ServerVerifier};

use crate::stores::Keystore;

/// Why a certificate or its key is refused. The first field is the certificate's subject.
#[derive(Debug, thiserror::Error)]
pub enum PkixError {
    /// The keystore has only a key.
    #[error("the private key has no certificate: add it to the keystore")]
    NoCertificate,
    /// It cannot be parsed.
    #[error("the certificate is not valid X.509")]
    Malformed,
    /// Stricter than the JDK.
    #[error("certificate {0} has an RSA key below 2048 bits, which Ottla refuses: reissue it with a new key")]
    ShortKey(String),
    /// Stricter than the JDK.
    #[error("certificate {0} is signed with {1}, which Ottla refuses: reissue it with SHA-256")]
    WeakDigest(String, &'static str),
    /// Stricter than the JDK.
    #[error("certificate {0} has an unsupported key: use RSA, Ed25519, or ECDSA with P-256, P-384 or P-521")]
    UnsupportedKey(String),
    /// The keystore has the key of another certificate.
    #[error("the private key does not go with certificate {0}: put the key's own certificate first")]
    KeyMismatch(String),
    /// An extension forbids this use.
    #[error("certificate {0} lacks {1}: reissue it")]
    Usage(String, &'static str),
    /// It has signed another certificate.
    #[error("certificate {0} is not a CA: add the certificate that it signed to the truststore, or use a CA")]
    NotCa(String),
}

/// A key with its chain, for rustls. `CertifiedKey::from_der` would refuse an X.509 v1 certificate.
///
/// # Errors
/// The key is not supported, or is not the first certificate's.
pub fn certified_key(keystore: Keystore, provider: &CryptoProvider) -> Result<CertifiedKey, PkixError> {
    let Keystore { key, chain } = keystore;
    let leaf = chain.first().ok_or(PkixError::NoCertificate)?;
    let parsed = rules::parse(leaf)?;
    rules::check_key(&parsed)?;
    let key = provider.key_provider.load_private_key(key);
    let key = key.map_err(|_| PkixError::UnsupportedKey(rules::name(&parsed)))?;
    let probe = CertifiedKey::new(vec![normalized::key_only(leaf)?], key);
    probe.keys_match().map_err(|_| PkixError::KeyMismatch(rules::name(&parsed)))?;
    Ok(CertifiedKey::new(chain, probe.key))
}
