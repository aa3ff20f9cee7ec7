//! Reads certificates and bundles.

use crate::{key::public_key, pem, validity::add_seconds};
use jiff::Timestamp;
use ottla_client::memo;
use std::{collections::BTreeSet, net::IpAddr};
use x509_parser::extensions::GeneralName;

/// The parsed fields of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateInfo {
    /// The start of the validity period.
    pub not_before: Timestamp,
    /// The end of the validity period.
    pub not_after: Timestamp,
    /// The subject alternative names: DNS names and IP addresses.
    pub names: BTreeSet<String>,
    /// The SubjectPublicKeyInfo, as DER.
    pub public_key: Vec<u8>,
    /// The subject's distinguished name.
    pub subject: String,
    /// The subject's distinguished name, as DER.
    pub raw_subject: Vec<u8>,
    /// The issuer's distinguished name.
    pub issuer: String,
    /// Whether this is a CA certificate.
    pub is_ca: bool,
    /// Whether the subject and the issuer are the same.
    pub is_root: bool,
    /// Whether it has a path length constraint.
    pub has_path_len_constraint: bool,
}

impl CertificateInfo {
    /// Reads the first certificate of a PEM text.
    pub fn read(text: &str) -> Option<Self> {
        memo::of(text, || Self::from_der(&pem::decode_first(text)?))
    }

    /// Parses a DER certificate.
    pub fn from_der(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let validity = certificate.validity();
        let at = |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).ok();
        let names = certificate.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|extension| &extension.value.general_names).filter_map(name);

        Some(Self {
            not_before: at(validity.not_before)?,
            not_after: at(validity.not_after)?,
            names: names.collect(),
            public_key: certificate.public_key().raw.to_vec(),
            subject: certificate.subject().to_string(),
            raw_subject: certificate.subject().as_raw().to_vec(),
            issuer: certificate.issuer().to_string(),
            is_ca: certificate.is_ca(),
            is_root: certificate.subject() == certificate.issuer(),
            has_path_len_constraint: certificate
                .basic_constraints()
                .ok()?
                .is_some_and(|constraints| constraints.value.path_len_constraint.is_some()),
        })
    }

    /// Whether `key` is the certificate's private key, as PEM.
    pub fn matches_key(&self, key: &str) -> bool {
        public_key(key).is_some_and(|public_key| public_key == self.public_key)
    }

    /// Whether the certificate passes host name verification for `host`.
    pub fn matches_host(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}")).unwrap_or_default();
        self.names.iter().any(|name| name.eq_ignore_ascii_case(host) || name.eq_ignore_ascii_case(&wildcard))
    }

    /// Whether the last sixth of the validity period has begun. The renewal was long before that, so a node
    /// that still presents this certificate has failed to reload.
    pub fn is_renewal_overdue(&self, now: Timestamp) -> bool {
        let from = self.not_before.as_second();
        let to = self.not_after.as_second();
        now >= add_seconds(self.not_after, to.saturating_sub(from) / -6)
    }

    /// The default renewal time: after two thirds of the validity period.
    pub fn renewal_time(&self) -> Timestamp {
        let from = self.not_before.as_second();
        let to = self.not_after.as_second();
        add_seconds(self.not_before, to.saturating_sub(from) / 3 * 2)
    }
}

/// Splits a PEM bundle into certificates, dropping everything else and normalizing line endings.
pub fn split_bundle(text: &str) -> impl Iterator<Item = (String, CertificateInfo)> {
    pem::certificate_blocks(text).filter_map(|block| CertificateInfo::read(&block).map(|info| (block, info)))
}

/// Whether the text has at least one PEM block, and each of them is a certificate.
pub fn is_bundle(text: &str) -> bool {
    split_bundle(text).count() == pem::count_blocks(text).max(1)
}

fn name(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let address = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = address.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|address| address.to_string())
        }
        _ => None,
    }
}
