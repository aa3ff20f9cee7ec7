//! The key material of one side of an admin connection. `admin` parses it and builds TLS settings from it.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::sign::CertifiedKey;

/// A certificate, its private key, and the trusted CA certificates.
#[derive(Clone, Debug)]
pub struct Identity {
    pub(crate) certified: Arc<CertifiedKey>,
    pub(crate) roots: Arc<RootCertStore>,
    pub(crate) ca_certificates: Vec<CertificateDer<'static>>,
}

/// Identities are equal if they present and trust the same certificates.
impl PartialEq for Identity {
    fn eq(&self, other: &Self) -> bool {
        self.certified.cert == other.certified.cert && self.ca_certificates == other.ca_certificates
    }
}
