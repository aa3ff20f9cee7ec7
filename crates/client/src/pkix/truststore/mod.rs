//! Verifies certificate chains against a truststore. Only CAs are trust anchors, but a leaf certificate that
//! is itself in the truststore is trusted directly.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::{CertificateError, DistinguishedName, OtherError};
use webpki::{EndEntityCert, KeyUsage};

use super::rules::{self, PeerRole};
use super::{PkixError, hostname, normalized};

/// Trusted certificates.
#[derive(Debug, Default)]
pub struct Truststore {
    entries: Vec<CertificateDer<'static>>,
    /// The CA entries, with normalized names.
    anchors: Vec<TrustAnchor<'static>>,
    /// The entries' subjects, sent to clients as the acceptable issuers.
    pub(super) hints: Vec<DistinguishedName>,
}

impl Truststore {
    /// Creates a truststore, skipping entries that cannot be parsed.
    ///
    /// # Errors
    /// No entry can be parsed.
    pub fn new(entries: Vec<CertificateDer<'static>>) -> Result<Self, PkixError> {
        let mut store = Self::default();
        for entry in entries {
            let Ok(parsed) = rules::parse_certificate(&entry) else { continue };
            store.hints.push(parsed.subject().as_raw().to_vec().into());
            if let Some(normalized_ca) = normalized::issuer(&entry).filter(|_| rules::is_ca(&parsed)) {
                store
                    .anchors
                    .extend(webpki::anchor_from_trusted_cert(&normalized_ca).map(|anchor| anchor.to_owned()));
            }
            store.entries.push(entry);
        }

        if store.entries.is_empty() { Err(PkixError::Malformed) } else { Ok(store) }
    }

    /// Trusts a list of public CAs.
    pub fn of_anchors(anchors: &[TrustAnchor<'static>]) -> Self {
        let normalize = |anchor: &TrustAnchor<'static>| {
            Some(TrustAnchor { subject: normalized::name(&anchor.subject)?.into(), ..anchor.clone() })
        };
        Self { anchors: anchors.iter().filter_map(normalize).collect(), ..Self::default() }
    }

    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        (role, host): (PeerRole, Option<&ServerName<'_>>),
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let parsed = rules::parse_certificate(leaf)?;
        rules::check_key(&parsed)?;

        // As in the JDK, a truststore entry is trusted regardless of its validity period and key usage.
        if !self.entries.contains(leaf) {
            let is_constrained = |der: &CertificateDer<'_>| {
                let has_constraints =
                    rules::parse_certificate(der).is_ok_and(|ca| ca.name_constraints() != Ok(None));
                has_constraints && !self.entries.contains(der)
            };
            let checks_common_name =
                matches!(host, Some(ServerName::DnsName(_))) || intermediates.iter().any(is_constrained);
            let normalized_leaf = normalized::leaf(
                leaf,
                hostname::fallback(&parsed).filter(|_| checks_common_name).as_deref(),
            )?;

            if let Err(error) = self.find_path(&normalized_leaf, intermediates, now) {
                self.diagnose_chain(leaf, intermediates)?;
                return Err(certificate_error(error, rules::name(&parsed)).into());
            }
            rules::check_usage(&parsed, role)?;
        }

        Ok(host.map_or(Ok(()), |host| hostname::check(&parsed, host))?)
    }

    fn find_path(
        &self,
        normalized_leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let issuers = intermediates
            .iter()
            .filter(|der| rules::parse_certificate(der).is_ok_and(|certificate| rules::is_ca(&certificate)));
        let issuers: Vec<_> = issuers.filter_map(|der| normalized::issuer(der)).collect();
        // Normalized certificates have no extended key usage, so either purpose passes.
        let leaf = EndEntityCert::try_from(normalized_leaf)?;
        let usage = KeyUsage::client_auth();
        leaf.verify_for_usage(&normalized::ALGORITHMS, &self.anchors, &issuers, now, usage, None, None)
            .map(drop)
    }

    /// Follows the issuers' names to find a more useful reason than "unknown issuer" or "bad signature".
    fn diagnose_chain(&self, leaf: &[u8], intermediates: &[CertificateDer<'_>]) -> Result<(), PkixError> {
        let mut current = rules::parse_certificate(leaf)?;
        let mut others: Vec<_> =
            intermediates.iter().filter_map(|der| rules::parse_certificate(der).ok()).collect();

        while !rules::is_self_issued(&current) {
            rules::check_digest(&current)?;
            let name = current.issuer().as_raw();
            let entry = self.hints.iter().zip(&self.entries).find(|(subject, _)| subject.as_ref() == name);
            let issuer =
                match (entry, others.iter().position(|candidate| candidate.subject().as_raw() == name)) {
                    (Some((_, entry)), _) => rules::parse_certificate(entry)?,
                    (None, Some(index)) => others.swap_remove(index),
                    (None, None) => break,
                };

            rules::check_key(&issuer)?;
            if !rules::is_ca(&issuer) {
                return Err(PkixError::NotCa(rules::name(&issuer)));
            }
            if entry.is_some() {
                break;
            }
            current = issuer;
        }
        Ok(())
    }
}

/// Converts a `webpki` error. The variant determines the TLS alert sent to the peer.
fn certificate_error(error: webpki::Error, subject: String) -> CertificateError {
    match error {
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        webpki::Error::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        other => CertificateError::Other(OtherError(Arc::new(PkixError::Chain(
            subject,
            describe_chain_error(&other),
        )))),
    }
}

/// Returns a readable message, because `webpki` displays its errors as debug output.
fn describe_chain_error(error: &webpki::Error) -> String {
    use webpki::Error as E;
    let message = match error {
        E::InvalidCertValidity => "has a certificate that expired before its validity began: reissue it",
        E::UnsupportedCriticalExtension => {
            "has an unsupported critical extension: reissue it without that extension"
        }
        E::NameConstraintViolation => {
            "has a name that the name constraints of its CA forbid: reissue it with permitted names"
        }
        E::PathLenConstraintViolated => "has more intermediate CAs than a CA's path length constraint allows",
        E::UnsupportedSignatureAlgorithmContext(_)
        | E::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "has an unsupported signature algorithm: reissue it with SHA-256, and for RSA-PSS with a salt as \
             long as the digest (openssl -sigopt rsa_pss_saltlen:digest)"
        }
        E::MaximumPathDepthExceeded
        | E::MaximumPathBuildCallsExceeded
        | E::MaximumSignatureChecksExceeded
        | E::MaximumNameConstraintComparisonsExceeded => "is too long or too complex to validate",
        other => return format!("has a malformed certificate ({other})"),
    };
    message.to_owned()
}

/// Not `InvalidCertificate`, which would print the variant instead of the message.
impl From<PkixError> for rustls::Error {
    fn from(error: PkixError) -> Self {
        Self::Other(OtherError(Arc::new(error)))
    }
}

#[cfg(test)]
mod tests;
