//! PKCS12 keystores and truststores, for Java and other tools that do not read PEM.

use crate::{
    error::{MALFORMED, PkiError},
    leaf::CertificateWithKey,
    pem,
};
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rcgen::KeyPair;

/// The password of a store.
#[derive(Clone, Copy)]
pub enum StorePassword<'a> {
    /// Protected from guessing by a slow key derivation.
    Secret(&'a str),
    /// Known to everybody, so a slow key derivation would only block the thread.
    Public(&'a str),
}

/// Builds a truststore from a PEM bundle.
///
/// # Errors
/// Fails if a certificate cannot be parsed or the store cannot be encoded.
pub fn trust_store(certificates: &str, password: StorePassword<'_>) -> Result<Vec<u8>, PkiError> {
    let mut store = KeyStore::new();
    for (index, certificate) in read(certificates)?.into_iter().enumerate() {
        store.add_entry(&format!("ca-{index}"), KeyStoreEntry::Certificate(certificate));
    }
    write(&store, password)
}

/// Builds a keystore with a certificate and its key under `alias`.
///
/// # Errors
/// Fails if the certificate or key cannot be parsed, or the store cannot be encoded.
pub fn key_store(
    leaf: &CertificateWithKey,
    alias: &str,
    password: StorePassword<'_>,
) -> Result<Vec<u8>, PkiError> {
    let key = PrivateKey::from_der(&KeyPair::from_pem(&leaf.key)?.serialize_der())?;
    let chain = PrivateKeyChain::new(alias.as_bytes(), key, read(&leaf.certificate)?);
    let mut store = KeyStore::new();
    store.add_entry(alias, KeyStoreEntry::PrivateKeyChain(chain));
    write(&store, password)
}

fn read(certificates: &str) -> Result<Vec<Certificate>, PkiError> {
    pem::decode(certificates).map(|der| Ok(Certificate::from_der(&der.map_err(|_| MALFORMED)?)?)).collect()
}

fn write(store: &KeyStore, password: StorePassword<'_>) -> Result<Vec<u8>, PkiError> {
    let writer = match password {
        StorePassword::Secret(password) => store.writer(password),
        StorePassword::Public(password) => store.writer(password).encryption_iterations(2).mac_iterations(2),
    };
    Ok(writer.write()?)
}
