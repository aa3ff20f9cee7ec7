//! Private keys.

use crate::error::PkiError;
use ottla_client::memo;
use rcgen::PublicKeyData;
pub use rcgen::{KeyPair, SubjectPublicKeyInfo};

/// Generates an ECDSA key on the curve P-256.
///
/// # Errors
/// The system has no source of randomness.
pub fn generate_key() -> Result<KeyPair, PkiError> {
    Ok(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?)
}

/// The SubjectPublicKeyInfo of a PEM private key, as DER.
pub(crate) fn public_key(key: &str) -> Option<Vec<u8>> {
    memo::of(key, || Some(KeyPair::from_pem(key).ok()?.subject_public_key_info()))
}
