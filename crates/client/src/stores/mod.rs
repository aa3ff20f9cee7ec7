//! Keys and certificates out of files as people have them: PEM, PKCS12 or JKS. What a file is its first bytes
//! say, and never its name: Java opens each kind under any name, so files are called anything.

mod any_name;
mod jks;

use p12_keystore::{KeyStore, KeyStoreEntry, Pkcs12ImportPolicy};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::pem::Pem;

pub use any_name::AnyName;

/// What a store has.
#[derive(Debug, Default)]
pub struct Contents {
    /// The private key.
    pub key: Option<PrivateKeyDer<'static>>,
    /// The key's certificate and those between it and an authority.
    pub chain: Vec<CertificateDer<'static>>,
    /// Certificates without a key: authorities.
    pub trusted: Vec<CertificateDer<'static>>,
}

/// Why a store cannot be read.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// No kind that is known.
    #[error("is neither PEM nor PKCS12 nor JKS")]
    Unknown,
    /// A kind with a password, and there is none.
    #[error(
        "has a password, and none is set (ssl.keystore.password, ssl.key.password, ssl.truststore.password)"
    )]
    NoPassword,
    /// Something in it cannot be read, mostly for a wrong password.
    #[error("cannot be read, maybe for a wrong password: {0}")]
    Unreadable(String),
}

/// Reads a store. The key may have a password of its own.
///
/// # Errors
/// It cannot be read.
pub fn read(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Contents, StoreError> {
    let of_key = key_password.or(password);
    match bytes {
        [0xFE, 0xED, 0xFE, 0xED, ..] => jks::read(bytes, password, of_key),
        [0x30, ..] => pkcs12(bytes, password.ok_or(StoreError::NoPassword)?),
        _ if bytes.windows(11).any(|window| window == b"-----BEGIN ") => {
            pem(in_lines(bytes).as_bytes(), of_key)
        }
        _ => Err(StoreError::Unknown),
    }
}

/// PEM with its line breaks. A value in `server.properties` has lost them, and a file may begin with a BOM.
fn in_lines(pem: &[u8]) -> String {
    let part = |part: &str| match part.starts_with("BEGIN ") || part.starts_with("END ") {
        true => format!("-----{part}-----\n"),
        false => part.split_whitespace().flat_map(|word| [word, "\n"]).collect(),
    };
    String::from_utf8_lossy(pem).split("-----").map(part).collect()
}

/// A PEM file has either a key with its certificates, or authorities.
fn pem(bytes: &[u8], password: Option<&str>) -> Result<Contents, StoreError> {
    let unreadable = |error: rustls::pki_types::pem::Error| StoreError::Unreadable(error.to_string());
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes).collect();
    let certificates = certificates.map_err(unreadable)?;
    if let Some(key) = Pem::iter_from_buffer(bytes).flatten().find(|it| it.label == "ENCRYPTED PRIVATE KEY") {
        let key = decrypted(&key.contents, password.ok_or(StoreError::NoPassword)?)?;
        return Ok(Contents { key: Some(key), chain: certificates, trusted: Vec::new() });
    }
    match PrivateKeyDer::from_pem_slice(bytes) {
        Ok(key) => Ok(Contents { key: Some(key), chain: certificates, trusted: Vec::new() }),
        Err(rustls::pki_types::pem::Error::NoItemsFound) => {
            Ok(Contents { trusted: certificates, ..Contents::default() })
        }
        Err(error) => Err(unreadable(error)),
    }
}

fn decrypted(key: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, StoreError> {
    let key = EncryptedPrivateKeyInfoRef::try_from(key).and_then(|key| key.decrypt(password));
    let key = key.map_err(|error| StoreError::Unreadable(error.to_string()))?;
    Ok(PrivatePkcs8KeyDer::from(key.as_bytes().to_vec()).into())
}

fn pkcs12(bytes: &[u8], password: &str) -> Result<Contents, StoreError> {
    // Truststores of other makers than Java do not mark what is trusted.
    let store = KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed)
        .map_err(|error| StoreError::Unreadable(error.to_string()))?;
    let mut contents = Contents::default();
    for (_, entry) in store.entries() {
        match entry {
            KeyStoreEntry::PrivateKeyChain(found) if contents.key.is_none() => {
                let key = PrivatePkcs8KeyDer::from(found.key().as_der().to_vec());
                contents.key = Some(key.into());
                contents.chain = found.certs().iter().map(|it| it.as_der().to_vec().into()).collect();
            }
            KeyStoreEntry::Certificate(trusted) => contents.trusted.push(trusted.as_der().to_vec().into()),
            _ => {}
        }
    }
    Ok(contents)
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
        let key = |password, own| read(WITH_PASSWORD.as_bytes(), password, own).map(|it| it.key.unwrap());
        let opened = key(Some("secret"), None).unwrap();
        assert_eq!(key(Some("of the file"), Some("secret")).unwrap(), opened, "ssl.key.password is stronger");
        rustls::crypto::aws_lc_rs::sign::any_supported_type(&opened).unwrap();
        assert_eq!(key(None, None), Err(StoreError::NoPassword));
        assert!(matches!(key(Some("wrong"), None), Err(StoreError::Unreadable(_))));
    }

    #[test]
    fn pem_is_read_as_people_save_and_paste_it() {
        let key = |text: &str| read(text.as_bytes(), Some("secret"), None).unwrap().key.unwrap();
        for (start, line_end) in [("", ""), ("", " "), ("\u{feff}", "\r\n"), ("  ", "\n  ")] {
            assert_eq!(key(&format!("{start}{}", WITH_PASSWORD.replace('\n', line_end))), key(WITH_PASSWORD));
        }
    }

    proptest! {
        #[test]
        fn whatever_a_file_holds_it_is_read_or_refused(
            start in prop::sample::select(vec![&[0xFE, 0xED, 0xFE, 0xED, 0, 0, 0, 2][..], &[0x30, 0x82], b"-----BEGIN ", b""]),
            rest in prop::collection::vec(any::<u8>(), 0..200),
            password in prop::option::of("[a-z]{0,3}"),
        ) {
            let bytes = [start, &rest].concat();
            let found = read(&bytes, password.as_deref(), None);
            prop_assert!(found.is_err() || found.is_ok_and(|contents| contents.key.is_none()));
        }
    }
}
