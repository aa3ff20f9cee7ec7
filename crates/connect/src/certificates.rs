//! The certificates of the REST API.
//!
//! Kafka Connect has no authorization, so each `KafkaConnect` has its own CA. The CA keeps its key and name
//! when it is renewed, so workers with the old and the new certificates trust each other during the rolling
//! restart.

use crate::json;
use jiff::{SignedDuration, Timestamp};
use ottla_api::names::{CA_FILE, CERTIFICATE_FILE, KEY_FILE};
use p12_keystore::{Certificate, KeyStore, KeyStoreEntry, PrivateKey, PrivateKeyChain};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData,
};
use serde_json::{Value, json};
use x509_parser::pem::parse_x509_pem;

/// In the workers' Secret: their key and certificate. Jetty cannot read PEM.
pub const KEYSTORE_FILE: &str = "keystore.p12";
/// In the workers' Secret: the CA.
pub const TRUSTSTORE_FILE: &str = "truststore.p12";
/// PKCS12 requires a password. It protects nothing, because it would have to be in the same Secret.
pub const STORE_PASSWORD: &str = "ottla-connect";

const CA_KEY_FILE: &str = "ca.key";
const DAY: i64 = 86_400;
const CA_VALIDITY: SignedDuration = SignedDuration::from_secs(3650 * DAY);
/// Longer than a leaf's validity, so that no leaf outlives its CA.
const CA_RENEWAL: SignedDuration = SignedDuration::from_secs(730 * DAY);
const LEAF_VALIDITY: SignedDuration = SignedDuration::from_secs(365 * DAY);
const LEAF_RENEWAL: SignedDuration = SignedDuration::from_secs(120 * DAY);
/// Allows for clock skew.
const BACKDATE: SignedDuration = SignedDuration::from_secs(300);

/// A failure to issue a certificate.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    #[error("failed to issue a certificate for the REST API: {0}")]
    Signing(#[from] rcgen::Error),
    #[error("failed to create a PKCS12 keystore for the REST API: {0}")]
    Store(#[from] p12_keystore::error::Error),
}

/// The holder of a leaf certificate.
#[derive(Clone, Copy, Debug)]
pub enum Holder<'a> {
    /// The workers behind the headless Service with this DNS name. They also call each other.
    Workers(&'a str),
    /// The operator, the kubectl plugin and the peers of `spec.allowFrom`.
    Client,
}

/// A CA certificate and its key.
pub struct RestAuthority {
    certificate: String,
    key: KeyPair,
}

impl RestAuthority {
    /// Reads the CA from its Secret. `None` if that is damaged or due for renewal.
    pub fn read(secret: &Value, now: Timestamp) -> Option<Self> {
        let certificate = json::secret_text(secret, CA_FILE)?;
        let key = read_key(secret, CA_KEY_FILE)?;
        is_usable(&certificate, &key, now.checked_add(CA_RENEWAL).ok()?).then_some(Self { certificate, key })
    }

    /// Issues a CA certificate, with the key in the `previous` Secret if that has one.
    pub fn issue(previous: Option<&Value>, now: Timestamp) -> Result<Self, CertificateError> {
        let key = match previous.and_then(|secret| read_key(secret, CA_KEY_FILE)) {
            Some(key) => key,
            None => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?,
        };

        let mut params = params("Kafka Connect CA", Vec::new(), now, CA_VALIDITY)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        Ok(Self { certificate: params.self_signed(&key)?.pem(), key })
    }

    /// The `data` of its Secret.
    pub fn data(&self) -> Value {
        json!({
            CA_FILE: json::secret_value(&self.certificate),
            CA_KEY_FILE: json::secret_value(self.key.serialize_pem()),
        })
    }

    /// Whether a leaf's Secret is complete, comes from this CA certificate, and is not due for renewal.
    pub fn is_current(&self, secret: &Value, holder: Holder<'_>, now: Timestamp) -> bool {
        let has_stores =
            [KEYSTORE_FILE, TRUSTSTORE_FILE].iter().all(|key| json::secret_bytes(secret, key).is_some());
        let leaf = json::secret_text(secret, CERTIFICATE_FILE).zip(read_key(secret, KEY_FILE));
        let until = now.checked_add(LEAF_RENEWAL).unwrap_or(Timestamp::MAX);

        json::secret_text(secret, CA_FILE).as_ref() == Some(&self.certificate)
            && (has_stores || matches!(holder, Holder::Client))
            && leaf.is_some_and(|(certificate, key)| is_usable(&certificate, &key, until))
    }

    /// Issues a leaf certificate, and returns the `data` of its Secret.
    pub fn issue_leaf(&self, holder: Holder<'_>, now: Timestamp) -> Result<Value, CertificateError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let issuer = Issuer::from_ca_cert_pem(&self.certificate, &self.key)?;
        let certificate = leaf_params(holder, now)?.signed_by(&key, &issuer)?;

        let mut data = json!({
            CA_FILE: json::secret_value(&self.certificate),
            CERTIFICATE_FILE: json::secret_value(certificate.pem()),
            KEY_FILE: json::secret_value(key.serialize_pem()),
        });
        if let Holder::Workers(_) = holder {
            let (_, ca) = parse_x509_pem(self.certificate.as_bytes())
                .map_err(|_| rcgen::Error::CouldNotParseCertificate)?;
            let private_key = PrivateKey::from_der(&key.serialize_der())?;
            let chain = PrivateKeyChain::new(
                b"worker".as_slice(),
                private_key,
                [Certificate::from_der(certificate.der())?],
            );
            let trusted = KeyStoreEntry::Certificate(Certificate::from_der(&ca.contents)?);

            json::set(&mut data, &[KEYSTORE_FILE], store("worker", KeyStoreEntry::PrivateKeyChain(chain))?);
            json::set(&mut data, &[TRUSTSTORE_FILE], store("ca", trusted)?);
        }
        Ok(data)
    }
}

/// A value that only readers of the CA's Secret know.
pub fn salt(ca_secret: &Value) -> String {
    json::digest(ca_secret.get("data").and_then(|data| data.get(CA_KEY_FILE)).unwrap_or(&Value::Null))
}

fn leaf_params(holder: Holder<'_>, now: Timestamp) -> Result<CertificateParams, rcgen::Error> {
    use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    let (subject, names, purposes) = match holder {
        Holder::Workers(host) => {
            ("worker", vec![host.to_owned(), format!("*.{host}")], vec![ServerAuth, ClientAuth])
        }
        Holder::Client => ("client", Vec::new(), vec![ClientAuth]),
    };

    let mut params = params(subject, names, now, LEAF_VALIDITY)?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = purposes;
    Ok(params)
}

fn params(
    subject: &str,
    names: Vec<String>,
    now: Timestamp,
    validity: SignedDuration,
) -> Result<CertificateParams, rcgen::Error> {
    let at = |offset: i64| {
        time::OffsetDateTime::from_unix_timestamp(now.as_second() + offset).map_err(|_| rcgen::Error::Time)
    };

    let mut params = CertificateParams::new(names)?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, subject);
    params.not_before = at(-BACKDATE.as_secs())?;
    params.not_after = at(validity.as_secs())?;
    Ok(params)
}

fn store(alias: &str, entry: KeyStoreEntry) -> Result<Value, CertificateError> {
    let mut store = KeyStore::new();
    store.add_entry(alias, entry);
    // The password is public, so more iterations would only block the operator's thread.
    Ok(json::secret_value(store.writer(STORE_PASSWORD).encryption_iterations(2).mac_iterations(2).write()?))
}

fn read_key(secret: &Value, key: &str) -> Option<KeyPair> {
    KeyPair::from_pem(&json::secret_text(secret, key)?).ok()
}

/// Whether the certificate belongs to `key` and is valid until then.
fn is_usable(certificate: &str, key: &KeyPair, until: Timestamp) -> bool {
    let Ok((_, pem)) = parse_x509_pem(certificate.as_bytes()) else { return false };
    pem.parse_x509().is_ok_and(|parsed| {
        parsed.public_key().raw == key.subject_public_key_info()
            && parsed.validity().not_after.timestamp() > until.as_second()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client::admin::{CertificatePurpose, Identity, UnixTime};
    use std::time::Duration;

    const WORKERS: Holder<'_> = Holder::Workers("pipes-connect.shop.svc");

    fn day(number: i64) -> Timestamp {
        Timestamp::from_second(1_900_000_000 + number * DAY).unwrap()
    }

    fn trusts(truster: &Value, leaf: &Value, on: i64) -> bool {
        let bytes = |secret, key| json::secret_bytes(secret, key).unwrap();
        let identity =
            Identity::read(&bytes(leaf, CERTIFICATE_FILE), &bytes(leaf, KEY_FILE), &bytes(truster, CA_FILE));
        let at = UnixTime::since_unix_epoch(Duration::from_secs(day(on).as_second().unsigned_abs()));
        identity.unwrap().check(CertificatePurpose::Both, at).is_ok()
    }

    #[test]
    fn a_leaf_is_renewed_four_months_before_it_expires_or_when_it_is_damaged() {
        let ca = RestAuthority::issue(None, day(0)).unwrap();
        let mut secret = json!({"data": ca.issue_leaf(WORKERS, day(0)).unwrap()});
        assert!(ca.is_current(&secret, WORKERS, day(244)) && !ca.is_current(&secret, WORKERS, day(246)));
        assert!(!RestAuthority::issue(None, day(0)).unwrap().is_current(&secret, WORKERS, day(1)));

        secret["data"][KEY_FILE] = json::secret_value(KeyPair::generate().unwrap().serialize_pem());
        assert!(!ca.is_current(&secret, WORKERS, day(1)));
    }

    #[test]
    fn keys_are_on_the_same_curve_as_those_of_a_kafka_cluster() {
        let ca = RestAuthority::issue(None, day(0)).unwrap();
        let leaf = json!({"data": ca.issue_leaf(WORKERS, day(0)).unwrap()});

        assert_eq!(read_key(&leaf, KEY_FILE).unwrap().algorithm(), &PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn workers_trust_each_other_across_a_renewal_of_the_ca_but_not_another_ca() {
        let old_ca = RestAuthority::issue(None, day(0)).unwrap();
        let stored = json!({"data": old_ca.data()});
        assert!(RestAuthority::read(&stored, day(2900)).is_some());
        assert!(RestAuthority::read(&stored, day(2930)).is_none());

        let leaf = |ca: &RestAuthority, on| json!({"data": ca.issue_leaf(WORKERS, day(on)).unwrap()});
        let old = leaf(&old_ca, 2900);
        let new = leaf(&RestAuthority::issue(Some(&stored), day(2930)).unwrap(), 2930);
        let foreign = leaf(&RestAuthority::issue(None, day(2930)).unwrap(), 2930);
        assert!(trusts(&old, &new, 2931) && trusts(&new, &old, 2931));
        assert!(!trusts(&new, &foreign, 2931));
    }
}
