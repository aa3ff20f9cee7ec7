//! Leaf certificates: when to issue one, and issuing it.

use crate::{
    certificate::CertificateInfo,
    error::PkiError,
    signer::{Signer, distinguished_name},
    validity::{add_seconds, set_validity},
};
use jiff::Timestamp;
use ottla_client::{
    admin::{CertificatePurpose, Identity, UnixTime},
    memo,
};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose};
use std::{collections::BTreeSet, fmt, mem::discriminant, time::Duration};

/// The desired properties of a leaf certificate.
#[derive(Clone, Debug)]
pub struct DesiredCertificate {
    /// The common name.
    pub subject: String,
    /// The organization in its subject.
    pub organization: Option<&'static str>,
    /// The subject alternative names: DNS names and IP addresses.
    pub names: BTreeSet<String>,
    /// Server authentication, client authentication, or both.
    pub purpose: CertificatePurpose,
    /// The validity period in seconds, capped at the CA's expiry.
    pub validity: i64,
    /// How many seconds before expiry to renew. Default: after two thirds of the validity period.
    pub renew_before: Option<i64>,
}

/// A certificate and its key, both PEM, the key as PKCS#8.
#[derive(Clone, PartialEq, Eq)]
pub struct CertificateWithKey {
    /// The certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// The reason for issuing a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IssueReason {
    /// No certificate exists.
    Missing,
    /// The certificate is unusable or was not signed by the CA.
    Invalid(String),
    /// The certificate expires soon.
    Expiring,
    /// A required name is missing. Contains the names that the certificate has.
    Names(BTreeSet<String>),
}

impl fmt::Display for IssueReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("no certificate exists yet"),
            Self::Invalid(reason) => f.write_str(reason),
            Self::Expiring => f.write_str("the certificate is due for renewal"),
            Self::Names(_) => f.write_str("the host names or addresses have changed"),
        }
    }
}

impl DesiredCertificate {
    /// Returns why a certificate must be issued, or `None` if `existing` (certificate and key, as PEM) is
    /// still good.
    pub fn issue_reason(
        &self,
        existing: Option<(&str, &str)>,
        signer: &Signer,
        now: Timestamp,
    ) -> Option<IssueReason> {
        let Some((certificate, key)) = existing else { return Some(IssueReason::Missing) };
        let info = CertificateInfo::read(certificate);
        if let Err(reason) = self.verify((certificate, key), info.as_ref(), signer, now) {
            return Some(IssueReason::Invalid(reason));
        }
        let Some(info) = info else {
            return Some(IssueReason::Invalid("the certificate cannot be parsed".to_owned()));
        };

        // Renewal is pointless if the certificate already expires with its CA.
        if now >= self.renewal_time(&info) && info.not_after < signer.info.not_after {
            return Some(IssueReason::Expiring);
        }

        (!info.names.is_superset(&self.names)).then_some(IssueReason::Names(info.names))
    }

    /// The time from which a certificate is due for renewal.
    pub fn renewal_time(&self, certificate: &CertificateInfo) -> Timestamp {
        match self.renew_before {
            Some(renewal) => add_seconds(certificate.not_after, -renewal),
            None => certificate.renewal_time(),
        }
    }

    /// Checks the key, the signature, the purpose and the validity period.
    fn verify(
        &self,
        (certificate, key): (&str, &str),
        certificate_info: Option<&CertificateInfo>,
        signer: &Signer,
        now: Timestamp,
    ) -> Result<(), String> {
        let ca = &signer.certificate;
        // The result is the same throughout the validity period.
        let is_current =
            certificate_info.is_some_and(|info| (info.not_before..info.not_after).contains(&now));
        memo::of((certificate, key, ca, discriminant(&self.purpose), (!is_current).then_some(now)), || {
            let at = UnixTime::since_unix_epoch(Duration::from_secs(now.as_second().try_into().unwrap_or(0)));
            let identity = Identity::read(certificate.as_bytes(), key.as_bytes(), ca.as_bytes());
            identity.and_then(|identity| identity.check(self.purpose, at)).map_err(|error| error.to_string())
        })
    }

    /// Issues a certificate for `key`.
    ///
    /// # Errors
    /// Fails if the certificate cannot be signed.
    pub fn issue(
        &self,
        signer: &Signer,
        now: Timestamp,
        key: &KeyPair,
    ) -> Result<CertificateWithKey, PkiError> {
        Ok(CertificateWithKey { certificate: self.sign(signer, now, key)?, key: key.serialize_pem() })
    }

    /// Signs a certificate for a public key, and returns it as PEM.
    ///
    /// # Errors
    /// Fails if a name is invalid or the CA cannot sign.
    pub fn sign(
        &self,
        signer: &Signer,
        now: Timestamp,
        key: &impl rcgen::PublicKeyData,
    ) -> Result<String, PkiError> {
        let mut params = CertificateParams::new(self.names.iter().cloned().collect::<Vec<_>>())?;
        params.distinguished_name = distinguished_name(self.organization, &self.subject);

        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = match self.purpose {
            CertificatePurpose::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            CertificatePurpose::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            CertificatePurpose::Both => {
                vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            }
        };
        set_validity(&mut params, now, add_seconds(now, self.validity).min(signer.info.not_after));

        signer.sign(&params, None, key)
    }
}
