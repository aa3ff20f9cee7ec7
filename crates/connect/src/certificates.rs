//! The certificates of the REST API.
//!
//! Kafka Connect has no authorization, so each `KafkaConnect` has its own CA. The CA keeps its key and name
//! when it is renewed, so workers with the old and the new certificates trust each other during the rolling
//! restart.

use crate::json;
use jiff::Timestamp;
use ottla_api::names::{CA_FILE, CERTIFICATE_FILE, KEY_FILE};
use ottla_client::admin::CertificatePurpose;
use ottla_pki::{
    CaProfile, CaScope, CertificateInfo, DAY, DesiredCertificate, KeyPair, PkiError, Signer, StorePassword,
    add_seconds, generate_key, key_store, trust_store,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// In the workers' Secret: their key and certificate. Jetty cannot read PEM.
pub const KEYSTORE_FILE: &str = "keystore.p12";
/// In the workers' Secret: the CA.
pub const TRUSTSTORE_FILE: &str = "truststore.p12";
/// PKCS12 requires a password. It protects nothing, because it would have to be in the same Secret.
pub const STORE_PASSWORD: &str = "ottla-connect";

const CA_KEY_FILE: &str = "ca.key";
const CA_PROFILE: CaProfile<'_> = CaProfile {
    common_name: "Kafka Connect CA",
    organization: None,
    scope: CaScope::Leaves,
    validity: 3650 * DAY,
};
/// Longer than a leaf's validity, so that no leaf is cut short by the expiry of its CA.
const CA_RENEWAL: i64 = 730 * DAY;
const LEAF_VALIDITY: i64 = 365 * DAY;
const LEAF_RENEWAL: i64 = 120 * DAY;

/// A failure to issue a certificate.
#[derive(Debug, thiserror::Error)]
#[error("cannot secure the REST API: {0}")]
pub struct CertificateError(#[from] PkiError);

/// The holder of a leaf certificate.
#[derive(Clone, Copy, Debug)]
pub enum Holder<'a> {
    /// The workers behind the headless Service with this DNS name. They also call each other.
    Workers(&'a str),
    /// The operator, the kubectl plugin and the peers of `spec.allowFrom`.
    Client,
}

impl Holder<'_> {
    fn desired_certificate(self) -> DesiredCertificate {
        let (subject, names, purpose) = match self {
            Self::Workers(host) => {
                ("worker", [host.to_owned(), format!("*.{host}")].into(), CertificatePurpose::Both)
            }
            Self::Client => ("client", BTreeSet::new(), CertificatePurpose::Client),
        };
        DesiredCertificate {
            subject: subject.to_owned(),
            organization: None,
            names,
            purpose,
            validity: LEAF_VALIDITY,
            renew_before: Some(LEAF_RENEWAL),
        }
    }
}

/// The CA of one `KafkaConnect`.
pub struct RestAuthority(Signer);

impl RestAuthority {
    /// Reads the CA from its Secret. `None` if that is damaged or due for renewal.
    pub fn read(secret: &Value, now: Timestamp) -> Option<Self> {
        let signer =
            Signer::read(&json::secret_text(secret, CA_FILE)?, &json::secret_text(secret, CA_KEY_FILE)?)?;
        (add_seconds(now, CA_RENEWAL) < signer.info.not_after).then_some(Self(signer))
    }

    /// Issues a CA certificate, with the key in the `previous` Secret if that has one.
    pub fn issue(previous: Option<&Value>, now: Timestamp) -> Result<Self, CertificateError> {
        let key = match previous.and_then(|secret| read_key(secret, CA_KEY_FILE)) {
            Some(key) => key,
            None => generate_key()?,
        };
        Ok(Self(Signer::self_signed(&CA_PROFILE, now, &key)?))
    }

    /// The `data` of its Secret.
    pub fn data(&self) -> Value {
        json!({
            CA_FILE: json::secret_value(&self.0.certificate),
            CA_KEY_FILE: json::secret_value(&self.0.key),
        })
    }

    /// Whether a leaf's Secret is complete, comes from this CA certificate, and is not due for renewal.
    pub fn is_current(&self, secret: &Value, holder: Holder<'_>, now: Timestamp) -> bool {
        let has_stores =
            [KEYSTORE_FILE, TRUSTSTORE_FILE].iter().all(|key| json::secret_bytes(secret, key).is_some());

        json::secret_text(secret, CA_FILE).as_ref() == Some(&self.0.certificate)
            && (has_stores || matches!(holder, Holder::Client))
            && read_leaf(secret).is_some_and(|leaf| now < holder.desired_certificate().renewal_time(&leaf))
    }

    /// Issues a leaf certificate, and returns the `data` of its Secret.
    pub fn issue_leaf(&self, holder: Holder<'_>, now: Timestamp) -> Result<Value, CertificateError> {
        let desired = holder.desired_certificate();
        let leaf = desired.issue(&self.0, now, &generate_key()?)?;

        let mut data = json!({
            CA_FILE: json::secret_value(&self.0.certificate),
            CERTIFICATE_FILE: json::secret_value(&leaf.certificate),
            KEY_FILE: json::secret_value(&leaf.key),
        });
        if let Holder::Workers(_) = holder {
            let password = StorePassword::Public(STORE_PASSWORD);
            let keystore = key_store(&leaf, &desired.subject, password)?;
            let truststore = trust_store(&self.0.certificate, password)?;
            json::set(&mut data, &[KEYSTORE_FILE], json::secret_value(keystore));
            json::set(&mut data, &[TRUSTSTORE_FILE], json::secret_value(truststore));
        }
        Ok(data)
    }
}

/// A value that only readers of the CA's Secret know.
pub fn salt(ca_secret: &Value) -> String {
    json::digest(ca_secret.get("data").and_then(|data| data.get(CA_KEY_FILE)).unwrap_or(&Value::Null))
}

fn read_key(secret: &Value, key: &str) -> Option<KeyPair> {
    KeyPair::from_pem(&json::secret_text(secret, key)?).ok()
}

/// `None` unless the Secret has a certificate and its key.
fn read_leaf(secret: &Value) -> Option<CertificateInfo> {
    let key = json::secret_text(secret, KEY_FILE)?;
    CertificateInfo::read(&json::secret_text(secret, CERTIFICATE_FILE)?).filter(|leaf| leaf.matches_key(&key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::released;
    use ottla_client::admin::{Identity, UnixTime};
    use std::{collections::BTreeMap, time::Duration};
    use x509_parser::{oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME, pem::parse_x509_pem};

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

    /// The fields and the extensions. The order of the host names has no meaning, so they are a set.
    fn contents(certificate: &str) -> (CertificateInfo, BTreeMap<String, (bool, Vec<u8>)>) {
        let (_, block) = parse_x509_pem(certificate.as_bytes()).unwrap();
        let mut extensions = BTreeMap::new();
        for extension in block.parse_x509().unwrap().extensions() {
            if extension.oid != OID_X509_EXT_SUBJECT_ALT_NAME {
                extensions.insert(extension.oid.to_string(), (extension.critical, extension.value.to_vec()));
            }
        }
        (CertificateInfo::read(certificate).unwrap(), extensions)
    }

    #[test]
    fn the_certificates_of_the_first_release_are_kept_and_new_ones_have_the_same_contents() {
        let issued_at = "2027-01-09T14:15:48Z".parse().unwrap();
        let stored_ca = released("Secret", "files-connect-ca");
        let ca = RestAuthority::read(&stored_ca, issued_at).unwrap();
        assert_eq!(ca.data(), stored_ca["data"]);

        let new_ca = RestAuthority::issue(Some(&stored_ca), issued_at).unwrap();
        assert_eq!(contents(&new_ca.0.certificate), contents(&ca.0.certificate));
        assert_eq!(new_ca.0.key, ca.0.key);

        let host = ottla_api::connect::names::service_host("files", "shop");
        for (name, holder) in
            [("files-connect-tls", Holder::Workers(&host)), ("files-connect-client", Holder::Client)]
        {
            let stored = released("Secret", name);
            assert!(ca.is_current(&stored, holder, issued_at), "{name}");

            let key = read_key(&stored, KEY_FILE).unwrap();
            let new = holder.desired_certificate().sign(&ca.0, issued_at, &key).unwrap();
            assert_eq!(contents(&new), contents(&json::secret_text(&stored, CERTIFICATE_FILE).unwrap()));
        }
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

        assert_eq!(
            read_key(&leaf, KEY_FILE).unwrap().algorithm(),
            read_key(&released("Secret", "demo-admin-ca"), CA_KEY_FILE).unwrap().algorithm()
        );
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
