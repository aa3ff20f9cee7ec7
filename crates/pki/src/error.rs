//! The error of all operations that create something.

/// A failure to create a key, a certificate or a keystore.
#[derive(Debug, thiserror::Error)]
pub enum PkiError {
    /// Generating or signing the certificate failed.
    #[error("failed to issue a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// Creating the PKCS12 file failed.
    #[error("failed to create a PKCS12 keystore: {0}")]
    Store(#[from] p12_keystore::error::Error),
}

pub(crate) const MALFORMED: rcgen::Error = rcgen::Error::CouldNotParseCertificate;
