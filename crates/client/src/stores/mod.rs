//! Keystores and truststores in PEM, PKCS12 or JKS. The first bytes decide the format, not the file's name or
//! `ssl.*.type`: Java opens PKCS12 and JKS under either type.

mod jks;
mod pem;

use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use rustls::pki_types::PrivatePkcs8KeyDer;

pub use crate::pkix::KeyEntry;
use crate::pkix::Truststore;

/// An error in reading a keystore or truststore. The caller prepends the store's name to the message.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// The format is not known.
    #[error("is neither PEM nor PKCS12 nor JKS")]
    Unknown,
    /// JCEKS is unsupported, although the JDK reads it.
    #[error(
        "is a JCEKS file, which Ottla cannot read: convert it with keytool -importkeystore -deststoretype PKCS12"
    )]
    Jceks,
    /// No password is set, and the empty password does not open the store.
    #[error(
        "is password-protected, but no password is set (ssl.keystore.password, ssl.key.password, ssl.truststore.password)"
    )]
    NoPassword,
    /// Decryption or the integrity check failed.
    #[error("cannot be read, possibly because of a wrong password: {0}")]
    Unreadable(String),
    /// The file is corrupt, regardless of the password.
    #[error("is damaged: {0}")]
    Corrupt(String),
    /// The key's cipher is not supported.
    #[error("has a key with an unsupported encryption: convert it with openssl pkcs8 -topk8 -v2 aes-256-cbc")]
    KeyEncryption,
    /// The keystore has no private key.
    #[error("has no key with a certificate: add a private key and its certificate")]
    NoKey,
    /// The truststore has no certificate.
    #[error("has no trusted certificate: use a PEM file, or add one with keytool -importcert")]
    NoCertificate,
}

impl StoreError {
    fn corrupt(reason: impl ToString) -> Self {
        Self::Corrupt(reason.to_string())
    }

    fn password_error(password: Option<&str>, reason: impl ToString) -> Self {
        password.map_or(Self::NoPassword, |_| Self::Unreadable(reason.to_string()))
    }
}

enum StoreFormat {
    Jks,
    Pkcs12,
    Pem,
}

/// Reads the keys of a keystore, in file order for JKS and sorted by alias for PKCS12. For these two formats
/// the result may be empty. `key_password` defaults to the store's password.
///
/// # Errors
/// The store cannot be read, or is a PEM file without a key.
pub fn read_keystore(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Vec<KeyEntry>, StoreError> {
    match format(bytes)? {
        StoreFormat::Jks => jks::keystore(bytes, password, key_password.or(password)),
        StoreFormat::Pem => Ok(vec![pem::keystore(bytes, key_password.or(password))?]),
        StoreFormat::Pkcs12 => {
            let store = pkcs12(bytes, password)?;
            let keys = store.entries().filter_map(|(alias, entry)| match entry {
                KeyStoreEntry::PrivateKeyChain(entry) => Some(KeyEntry {
                    alias: alias.clone(),
                    key: PrivatePkcs8KeyDer::from(entry.key().as_der().to_vec()).into(),
                    chain: entry
                        .certs()
                        .iter()
                        .map(|certificate| certificate.as_der().to_vec().into())
                        .collect(),
                }),
                _ => None,
            });
            Ok(keys.collect())
        }
    }
}

/// Reads a truststore. As in Java, a key entry contributes its own certificate, but not its issuers.
///
/// # Errors
/// The store cannot be read, or has no certificate.
pub fn read_truststore(bytes: &[u8], password: Option<&str>) -> Result<Truststore, StoreError> {
    let entries = match format(bytes)? {
        StoreFormat::Jks => jks::certificates(bytes, password)?,
        StoreFormat::Pem => pem::certificates(bytes)?,
        StoreFormat::Pkcs12 => {
            let store = pkcs12(bytes, password)?;
            let trusted = store.entries().filter_map(|(_, entry)| match entry {
                KeyStoreEntry::PrivateKeyChain(key) => key.certs().first(),
                KeyStoreEntry::Certificate(certificate) => Some(certificate),
                KeyStoreEntry::Secret(_) => None,
            });
            trusted.map(|certificate| certificate.as_der().to_vec().into()).collect()
        }
    };
    Truststore::new(entries).map_err(|_| StoreError::NoCertificate)
}

fn format(bytes: &[u8]) -> Result<StoreFormat, StoreError> {
    match bytes {
        [0xFE, 0xED, 0xFE, 0xED, ..] => Ok(StoreFormat::Jks),
        [0xCE, 0xCE, 0xCE, 0xCE, ..] => Err(StoreError::Jceks),
        _ if bytes.windows(11).any(|window| window == b"-----BEGIN ") => Ok(StoreFormat::Pem),
        [0x30, ..] => Ok(StoreFormat::Pkcs12),
        _ => Err(StoreError::Unknown),
    }
}

fn pkcs12(bytes: &[u8], password: Option<&str>) -> Result<KeyStore, StoreError> {
    KeyStore::from_pkcs12(bytes, password.unwrap_or_default(), Pkcs12ImportPolicy::Strict)
        .map_err(|error| StoreError::password_error(password, error))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// `openssl pkcs8 -topk8 -passout pass:secret`
    const WITH_PASSWORD: &str = "\
-----BEGIN ENCRYPTED PRIVATE KEY-----
MIHsMFcGCSqGSIb3DQEFDTBKMCkGCSqGSIb3DQEFDDAcBAhdWpnHL29jhQICCAAw
DAYIKoZIhvcNAgkFADAdBglghkgBZQMEASoEEGw7mOZU1aUknhOjN82wKFsEgZDV
K6LfEZ5yMH6V1H+UfQDjf2e9E3gX3fBu5zujG3nrNkzRffQteyqcsEmVTd/JZiGp
kB2gnoQltZxbsFg74rML4RcQxDl/q/dqV+7pp76BUXi8xJh1NRBWw9Aqg4iiToOk
qO1WQWWC9JVKdx0SiJYQtmiMu7elDyHcvkZyCZbk0O5KzC3L/EM87C63qnmt8Rg=
-----END ENCRYPTED PRIVATE KEY-----
";

    #[test]
    fn a_pem_key_may_have_a_password() {
        let key = |password, key_password| {
            read_keystore(WITH_PASSWORD.as_bytes(), password, key_password).map(|mut keys| keys.remove(0).key)
        };
        let decrypted_key = key(Some("secret"), None).unwrap();
        assert_eq!(
            key(Some("of the file"), Some("secret")).unwrap(),
            decrypted_key,
            "ssl.key.password takes precedence"
        );
        rustls::crypto::aws_lc_rs::sign::any_supported_type(&decrypted_key).unwrap();
        assert_eq!(key(None, None), Err(StoreError::NoPassword));
        assert!(matches!(key(Some("wrong"), None), Err(StoreError::Unreadable(_))));
    }

    #[test]
    fn pem_parsing_tolerates_a_bom_indentation_and_missing_line_breaks() {
        let key = |text: &str| read_keystore(text.as_bytes(), Some("secret"), None).unwrap().remove(0).key;
        for (start, line_end) in [("", ""), ("", " "), ("\u{feff}", "\r\n"), ("  ", "\n  ")] {
            assert_eq!(key(&format!("{start}{}", WITH_PASSWORD.replace('\n', line_end))), key(WITH_PASSWORD));
        }
    }

    #[test]
    fn a_jceks_file_is_rejected_with_a_conversion_hint() {
        assert_eq!(read_keystore(&[0xCE; 40], None, None).unwrap_err(), StoreError::Jceks);
    }

    #[test]
    fn openssl_trusted_certificates_are_loaded_unless_they_list_a_rejected_use() {
        use base64::prelude::*;
        let certificate = rcgen::generate_simple_self_signed([]).unwrap().cert.der().clone();
        let read = |label: &str, settings: &[u8]| {
            let body = BASE64_STANDARD.encode([&certificate[..], settings].concat());
            pem::certificates(format!("-----BEGIN {label}-----\n{body}\n-----END {label}-----\n").as_bytes())
        };
        let client_auth = |list| [0x30, 12, list, 10, 6, 8, 0x2B, 6, 1, 5, 5, 7, 3, 2];

        let expected = Ok(vec![certificate.clone()]);
        assert_eq!(read("TRUSTED CERTIFICATE", &client_auth(0x30)), expected);
        assert_eq!(read("X509 CERTIFICATE", &[]), expected);
        assert_eq!(read("TRUSTED CERTIFICATE", &client_auth(0xA0)), Ok(Vec::new()));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_rejected_without_a_panic(
            start in prop::sample::select(vec![&[0xFE, 0xED, 0xFE, 0xED, 0, 0, 0, 2][..], &[0x30, 0x82], b"-----BEGIN ", b""]),
            rest in prop::collection::vec(any::<u8>(), 0..200),
            password in prop::option::of("[a-z]{0,3}"),
        ) {
            let bytes = [start, &rest].concat();
            prop_assert!(read_keystore(&bytes, password.as_deref(), None).is_err());
            prop_assert!(read_truststore(&bytes, password.as_deref()).is_err());
        }
    }
}
