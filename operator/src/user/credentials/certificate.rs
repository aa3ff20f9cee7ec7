//! A user's client certificate. It is signed by the clients CA, and renewed before it expires.

use super::secret::text;
use crate::certificates::{
    CertificateAuthority, CertificateInfo, CertificateWithKey, DAY, DesiredCertificate, IssueError,
    IssueReason,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use ottla_api::user::Authentication;
use ottla_client::admin::CertificatePurpose;
use ottla_pki::{StorePassword, generate_key, key_store};
use std::collections::BTreeSet;

/// The Secret key of the certificate. This and the following keys match Strimzi's.
pub const CERTIFICATE: &str = "user.crt";
/// The private key, PKCS#8.
pub const KEY: &str = "user.key";
/// The certificate and private key as a PKCS#12 key store, for Java clients.
pub const KEYSTORE: &str = "user.p12";
/// The password of the key store.
pub const KEYSTORE_PASSWORD: &str = "user.password";

/// Defaults of `validityDays` and `renewalDays`.
const DEFAULT_VALIDITY_DAYS: i32 = 365;
const DEFAULT_RENEWAL_DAYS: i32 = 30;

/// A client certificate with its private key, key store and CA certificates.
pub struct UserCertificate {
    /// The certificate and its key.
    pub leaf: CertificateWithKey,
    /// The certificate and its key as a PKCS#12 key store.
    pub keystore: Vec<u8>,
    /// The password of the key store.
    pub keystore_password: String,
    /// The trusted clients CA certificates, as PEM.
    pub ca_bundle: String,
}

/// The desired properties of the certificate of user `name`.
pub fn desired_certificate(name: &str, authentication: &Authentication) -> DesiredCertificate {
    let days = |days: i32| i64::from(days) * DAY;
    DesiredCertificate {
        subject: name.to_owned(),
        names: BTreeSet::new(),
        purpose: CertificatePurpose::Client,
        validity: days(authentication.validity_days.unwrap_or(DEFAULT_VALIDITY_DAYS)),
        organization: None,
        renew_before: Some(days(authentication.renewal_days.unwrap_or(DEFAULT_RENEWAL_DAYS))),
    }
}

impl UserCertificate {
    /// Reads the certificate from the user's Secret.
    ///
    /// # Errors
    /// Returns the reason why a new certificate must be issued.
    pub fn read(
        secret: Option<&Secret>,
        desired: &DesiredCertificate,
        ca: &CertificateAuthority,
        now: Timestamp,
    ) -> Result<Self, IssueReason> {
        let part = |key| secret.and_then(|secret| text(secret, key)).map(str::to_owned);
        let leaf = part(CERTIFICATE).zip(part(KEY));
        let existing = leaf.as_ref().map(|(certificate, key)| (certificate.as_str(), key.as_str()));
        if let Some(reason) = desired.issue_reason(existing, &ca.current, now) {
            return Err(reason);
        }

        let keystore =
            secret.and_then(|secret| secret.data.as_ref()?.get(KEYSTORE)).map(|bytes| bytes.0.clone());
        let ((certificate, key), keystore, keystore_password) = leaf
            .zip(keystore)
            .zip(part(KEYSTORE_PASSWORD))
            .map(|((a, b), c)| (a, b, c))
            .ok_or(IssueReason::Missing)?;
        let leaf = CertificateWithKey { certificate, key };
        Ok(Self { leaf, keystore, keystore_password, ca_bundle: ca.trust_bundle() })
    }

    /// Issues a certificate with a new private key.
    ///
    /// # Errors
    /// Fails if key generation, signing or building the key store fails.
    pub fn issue(
        desired: &DesiredCertificate,
        ca: &CertificateAuthority,
        now: Timestamp,
        keystore_password: String,
    ) -> Result<Self, IssueError> {
        let leaf = desired.issue(&ca.current, now, &generate_key()?)?;
        let keystore = key_store(&leaf, &desired.subject, StorePassword::Secret(&keystore_password))?;
        Ok(Self { leaf, keystore, keystore_password, ca_bundle: ca.trust_bundle() })
    }

    /// The expiry time.
    pub fn not_after(&self) -> Option<Timestamp> {
        Some(CertificateInfo::read(&self.leaf.certificate)?.not_after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        certificates::authority::{DesiredCa, apply_ca_step},
        fixtures::user,
        user::credentials::{
            client_listeners::ClientListeners,
            secret::{self, UserCredential},
        },
    };
    use serde_json::json;

    const NOW: i64 = 1_790_000_000;

    fn at(days: i64) -> Timestamp {
        Timestamp::from_second(NOW + days * DAY).unwrap()
    }

    fn new_ca() -> CertificateAuthority {
        apply_ca_step(None, &DesiredCa::default(), ("Clients", "demo"), at(0), &mut generate_key).unwrap()
    }

    #[test]
    fn a_certificate_is_reused_until_renewal_or_until_its_ca_is_replaced() {
        let ada = user(
            "ada",
            0,
            &json!({"authentication": {"type": "tls", "validityDays": 90, "renewalDays": 20}}),
        );
        let desired = desired_certificate("ada", ada.spec.authentication.as_ref().unwrap());
        let ca = new_ca();

        let first = UserCertificate::issue(&desired, &ca, at(0), "p".to_owned()).unwrap();
        assert_eq!(first.not_after(), Some(at(90)));
        let mut stored = secret::secret(
            &ada,
            secret::data("ada", &UserCredential::Certificate(&first), &ClientListeners::default()),
        );

        let read = |secret: &Secret, day, issuer: &CertificateAuthority| {
            UserCertificate::read(Some(secret), &desired, issuer, at(day))
        };
        let reused = read(&stored, 69, &ca).ok().unwrap();
        assert!(reused.leaf == first.leaf && reused.keystore == first.keystore);
        assert_eq!(read(&stored, 70, &ca).err(), Some(IssueReason::Expiring));
        assert!(matches!(read(&stored, 1, &self::new_ca()).err(), Some(IssueReason::Invalid(_))));
        assert_eq!(UserCertificate::read(None, &desired, &ca, at(1)).err(), Some(IssueReason::Missing));

        stored.data.as_mut().unwrap().remove(KEYSTORE);
        assert_eq!(read(&stored, 1, &ca).err(), Some(IssueReason::Missing));
    }
}
