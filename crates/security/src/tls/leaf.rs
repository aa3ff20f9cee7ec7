//! The certificate that a node presents, and the checks before it replaces the previous one.

use std::collections::BTreeSet;

use ottla_config::ListenerTls;
use rustls::pki_types::UnixTime;
use x509_parser::certificate::Validity;

use super::TlsError;

/// The subject, subject alternative names and validity period of a leaf certificate.
pub struct LeafCertificate {
    subject: String,
    names: BTreeSet<String>,
    validity: Validity,
}

impl LeafCertificate {
    /// Parses a DER-encoded certificate.
    pub fn parse(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let names = certificate.subject_alternative_name().ok().flatten();
        let names = names
            .iter()
            .flat_map(|extension| &extension.value.general_names)
            .map(ToString::to_string)
            .collect();
        Some(Self {
            subject: certificate.subject().to_string(),
            names,
            validity: certificate.validity().clone(),
        })
    }

    /// The expiry time, in seconds since the Unix epoch.
    pub fn not_after(&self) -> i64 {
        self.validity.not_after.timestamp()
    }

    /// Rejects a certificate that is expired or not yet valid.
    pub fn check_validity(&self, now: UnixTime) -> Result<(), TlsError> {
        let Validity { not_before, not_after } = &self.validity;
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        if (not_before.timestamp()..=not_after.timestamp()).contains(&now) {
            return Ok(());
        }

        Err(TlsError::InvalidReplacement(format!(
            "is expired or not yet valid (valid from {not_before} to {not_after})"
        )))
    }

    /// Rejects a replacement certificate with a different subject or a missing alternative name, which
    /// clients might not accept, unless the settings allow it (KIP-978).
    pub fn check_can_replace(&self, previous: &Self, settings: &ListenerTls) -> Result<(), TlsError> {
        let old = &previous.subject;
        let new = &self.subject;
        if old != new && !settings.allows_dn_changes {
            return Err(TlsError::InvalidReplacement(format!(
                "has subject {new} instead of {old}, and ssl.allow.dn.changes is false"
            )));
        }

        match previous.names.difference(&self.names).next().filter(|_| !settings.allows_san_changes) {
            Some(name) => Err(TlsError::InvalidReplacement(format!(
                "lacks the subject alternative name {name}, and ssl.allow.san.changes is false"
            ))),
            None => Ok(()),
        }
    }
}
