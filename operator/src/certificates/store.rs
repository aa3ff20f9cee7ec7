//! PKCS12 keystores and truststores, for Java and other tools that do not read PEM.

use super::{IssueError, leaf::CertificateWithKey};
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rcgen::KeyPair;

/// Builds a truststore from a PEM bundle.
///
/// # Errors
/// Fails if a certificate cannot be parsed or the store cannot be encoded.
pub fn trust_store(certificates: &str, password: &str) -> Result<Vec<u8>, IssueError> {
    let mut store = KeyStore::new();
    for (index, certificate) in read(certificates)?.into_iter().enumerate() {
        store.add_entry(&format!("ca-{index}"), KeyStoreEntry::Certificate(certificate));
    }
    Ok(store.writer(password).write()?)
}

/// Builds a keystore with a certificate and its key under `alias`.
///
/// # Errors
/// Fails if the certificate or key cannot be parsed, or the store cannot be encoded.
pub fn key_store(leaf: &CertificateWithKey, alias: &str, password: &str) -> Result<Vec<u8>, IssueError> {
    let key = PrivateKey::from_der(&KeyPair::from_pem(&leaf.key)?.serialize_der())?;
    let chain = PrivateKeyChain::new(alias.as_bytes(), key, read(&leaf.certificate)?);
    let mut store = KeyStore::new();
    store.add_entry(alias, KeyStoreEntry::PrivateKeyChain(chain));
    Ok(store.writer(password).write()?)
}

fn read(pem: &str) -> Result<Vec<Certificate>, IssueError> {
    let parts = x509_parser::pem::Pem::iter_from_buffer(pem.as_bytes());
    parts
        .map(|part| {
            let part = part.map_err(|_| rcgen::Error::CouldNotParseCertificate)?;
            Ok(Certificate::from_der(&part.contents)?)
        })
        .collect()
}
