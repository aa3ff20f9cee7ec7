//! Selects the keystore entry to present in a TLS handshake. Java's choice depends on hash map order, which
//! is not reproduced here.

use std::sync::Arc;

use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::sign::CertifiedKey;

use super::rules::{self, PeerRole};
use super::{PkixError, normalized};
use crate::der;

/// A key of a keystore.
#[derive(Debug)]
pub struct KeyEntry {
    /// The entry's alias in the keystore. Empty for PEM files.
    pub alias: String,
    /// The private key.
    pub key: PrivateKeyDer<'static>,
    /// The key's certificate, followed by its issuers.
    pub chain: Vec<CertificateDer<'static>>,
}

/// The usable keys of a keystore, in order of preference: first by whether the certificate's key usage allows
/// the role, then by whether it is currently valid, then by keystore order.
#[derive(Debug)]
pub struct KeySelector {
    best: CandidateKey,
    others: Vec<CandidateKey>,
}

#[derive(Debug)]
struct CandidateKey {
    alias: String,
    subject: String,
    /// The sort key, lowest first: whether the key usage forbids the role, and whether the certificate is
    /// outside its validity period.
    rank: (bool, bool),
    certified: Arc<CertifiedKey>,
}

impl KeySelector {
    /// Orders the keys for `role`.
    ///
    /// # Errors
    /// No key is usable. Returns the first key's error.
    pub fn new(
        entries: Vec<KeyEntry>,
        role: PeerRole,
        provider: &CryptoProvider,
        now: UnixTime,
    ) -> Result<Self, PkixError> {
        let mut keys: Vec<_> =
            entries.into_iter().map(|entry| CandidateKey::new(entry, role, provider, now)).collect();
        keys.sort_by_key(|key| (key.is_err(), key.as_ref().ok().map(|key| key.rank)));
        let mut keys = keys.into_iter();
        Ok(Self { best: keys.next().ok_or(PkixError::NoKey)??, others: keys.flatten().collect() })
    }

    /// The key that a server presents.
    pub fn best(&self) -> &Arc<CertifiedKey> {
        &self.best.certified
    }

    /// Returns a warning if several keys tie for the best rank. The caller prepends the keystore's name.
    pub fn ambiguity(&self) -> Option<String> {
        let CandidateKey { alias, subject, rank, .. } = &self.best;
        let tied_aliases: Vec<_> =
            self.others.iter().filter(|key| key.rank == *rank).map(|key| &key.alias).collect();
        (!tied_aliases.is_empty()).then(|| {
            format!(
                "has several keys that fit: {alias:?} with subject {subject} is preferred to {tied_aliases:?}, and \
                 Java may choose another; remove unused keys with keytool -delete"
            )
        })
    }
}

/// As in Java, a client presents no certificate if the server asks only for other issuers.
impl ResolvesClientCert for KeySelector {
    fn resolve(&self, issuers: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let accepted_issuers: Vec<_> = issuers.iter().filter_map(|name| normalize_name(name)).collect();
        let mut keys = [&self.best].into_iter().chain(&self.others);
        keys.find(|key| accepted_issuers.is_empty() || key.matches_any_issuer(&accepted_issuers))
            .map(|key| Arc::clone(&key.certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl CandidateKey {
    /// Avoids `CertifiedKey::from_der`, which rejects X.509 v1 certificates.
    fn new(
        entry: KeyEntry,
        role: PeerRole,
        provider: &CryptoProvider,
        now: UnixTime,
    ) -> Result<Self, PkixError> {
        let KeyEntry { alias, key, chain } = entry;
        let leaf = chain.first().ok_or(PkixError::NoCertificate)?;
        let parsed = rules::parse_certificate(leaf)?;
        rules::check_key(&parsed)?;
        let subject = rules::name(&parsed);

        let key = provider.key_provider.load_private_key(key);
        let key = key.map_err(|_| PkixError::UnsupportedKey(subject.clone()))?;
        let probe = CertifiedKey::new(vec![normalized::key_only(leaf)?], key);
        probe.keys_match().map_err(|_| PkixError::KeyMismatch(subject.clone()))?;

        let period = parsed.validity().not_before.timestamp()..=parsed.validity().not_after.timestamp();
        let is_valid = i64::try_from(now.as_secs()).is_ok_and(|now| period.contains(&now));
        let rank = (rules::check_usage(&parsed, role).is_err(), !is_valid);
        Ok(Self { alias, subject, rank, certified: Arc::new(CertifiedKey::new(chain, probe.key)) })
    }

    /// Also matches subjects, because a truststore may list the client's own certificate.
    fn matches_any_issuer(&self, accepted_issuers: &[Vec<u8>]) -> bool {
        let is_accepted =
            |name: &[u8]| normalize_name(name).is_some_and(|name| accepted_issuers.contains(&name));
        let mut chain = self.certified.cert.iter().filter_map(|der| rules::parse_certificate(der).ok());
        chain.any(|certificate| {
            is_accepted(certificate.issuer().as_raw()) || is_accepted(certificate.subject().as_raw())
        })
    }
}

fn normalize_name(name: &[u8]) -> Option<Vec<u8>> {
    normalized::name(der::first(name)?.content)
}

#[cfg(test)]
mod tests {
    use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
    use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};
    use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};

    use super::*;
    use crate::stores::read_keystore;

    const VALID: (i32, i32) = (2000, 4000);

    fn params_with_name(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    }

    /// Writes the entries to a PKCS12 keystore and loads it. The issuer of the key `a` is `CN=a-ca`.
    fn keys(
        entries: &[(&str, ExtendedKeyUsagePurpose, (i32, i32))],
        role: PeerRole,
    ) -> Result<KeySelector, PkixError> {
        let mut store = KeyStore::new();
        for (alias, usage, (from, to)) in entries {
            let mut params = params_with_name(alias);
            let key = KeyPair::generate().unwrap();
            (params.not_before, params.not_after) = (date_time_ymd(*from, 1, 1), date_time_ymd(*to, 1, 1));
            params.extended_key_usages = vec![usage.clone()];
            let issuer = Issuer::new(params_with_name(&format!("{alias}-ca")), KeyPair::generate().unwrap());
            let chain = [Certificate::from_der(params.signed_by(&key, &issuer).unwrap().der()).unwrap()];
            let key = PrivateKey::from_der(&key.serialize_der()).unwrap();
            let entry = PrivateKeyChain::new(alias.as_bytes().to_vec(), key, chain);
            store.add_entry(alias, KeyStoreEntry::PrivateKeyChain(entry));
        }

        let file = store.writer("secret").encryption_iterations(1).mac_iterations(1).write().unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        KeySelector::new(
            read_keystore(&file, Some("secret"), None).unwrap(),
            role,
            &provider,
            UnixTime::now(),
        )
    }

    #[test]
    fn a_valid_key_for_the_role_is_preferred() {
        let entries = [
            ("a", ServerAuth, (2000, 2001)),
            ("b", ServerAuth, (3999, 4000)),
            ("c", ClientAuth, VALID),
            ("d", ServerAuth, VALID),
        ];

        for (count, role, alias) in
            [(4, PeerRole::Server, "d"), (4, PeerRole::Client, "c"), (1, PeerRole::Client, "a")]
        {
            let keys = keys(&entries[..count], role).unwrap();
            assert_eq!((keys.best.alias.as_str(), keys.ambiguity()), (alias, None));
        }
        assert!(matches!(keys(&[], PeerRole::Server), Err(PkixError::NoKey)));
    }

    #[test]
    fn a_client_presents_the_first_key_from_an_accepted_issuer() {
        let keys = keys(&[("a", ClientAuth, VALID), ("b", ClientAuth, VALID)], PeerRole::Client).unwrap();
        assert!(keys.ambiguity().unwrap().contains(r#""a" with subject "CN=a" is preferred to ["b"]"#));

        let presented_subject = |issuers: &[&str]| {
            let certificates: Vec<_> = issuers
                .iter()
                .map(|name| params_with_name(name).self_signed(&KeyPair::generate().unwrap()).unwrap())
                .collect();
            let parsed: Vec<_> = certificates
                .iter()
                .map(|certificate| rules::parse_certificate(certificate.der()).unwrap())
                .collect();
            let key = keys.resolve(
                &parsed.iter().map(|certificate| certificate.subject().as_raw()).collect::<Vec<_>>(),
                &[],
            )?;
            crate::pkix::subject::of_name(rules::parse_certificate(&key.cert[0]).unwrap().subject().as_raw())
        };

        for issuers in [&[][..], &["b-ca", "a-ca"]] {
            assert_eq!(presented_subject(issuers).as_deref(), Some("CN=a"));
        }
        for issuers in [&["other", "B-CA"][..], &["b"]] {
            assert_eq!(presented_subject(issuers).as_deref(), Some("CN=b"));
        }
        assert_eq!(presented_subject(&["other"]), None);
    }
}
