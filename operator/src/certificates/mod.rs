//! Certificates and the authorities that sign them: what is due follows from what is there and from the time
//! ([`authority::step`], [`Wanted::due`]), and is made with keys that the caller gives.
//!
//! A cluster has two authorities. One signs its nodes' certificates, which clients check, and the operator's.
//! The other signs users' certificates. Nodes trust it on listeners of clients alone.

pub mod authority;
mod leaf;
mod raw_names;
pub mod revocation;
mod signer;
mod store;
pub mod user_provided;

pub use authority::CertificateAuthority;
pub use leaf::{Due, Signed, Wanted};
pub use store::{key_store, trust_store};

use jiff::Timestamp;
use k8s_openapi::{ByteString, api::core::v1::Secret};
use kube::ResourceExt;
use ottla_api::names;
use std::{collections::BTreeSet, net::IpAddr};
use x509_parser::extensions::GeneralName;

/// A day, in seconds.
pub const DAY: i64 = 86_400;
/// Certificates count from so long before they are made, in seconds: clocks differ.
pub const BACKDATED: i64 = 300;

/// A certificate could not be made.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// The certificate itself.
    #[error("failed to issue a certificate: {0}")]
    Certificate(#[from] rcgen::Error),
    /// The file for Java.
    #[error("failed to create a PKCS12 keystore: {0}")]
    Store(#[from] p12_keystore::error::Error),
    /// A CA's Secret is damaged, or the user-provided CA cannot sign and there is no usable copy of it.
    #[error("{0}")]
    UnusableAuthority(String),
}

/// What a certificate says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// It counts from here on.
    pub not_before: Timestamp,
    /// Until here.
    pub not_after: Timestamp,
    /// The DNS names and addresses that it is for.
    pub names: BTreeSet<String>,
    /// The key that it is for, as SubjectPublicKeyInfo in DER.
    pub public_key: Vec<u8>,
    /// Whose it is.
    pub subject: String,
    /// Who signed it.
    pub issuer: String,
    /// It may sign others.
    pub is_authority: bool,
    /// It is its own issuer.
    pub is_root: bool,
    /// It limits the number of authorities below it.
    pub limits_paths: bool,
}

impl Facts {
    /// Reads the first certificate of a PEM text.
    pub fn read(pem: &str) -> Option<Self> {
        crate::memo::of(pem, || Self::of(&x509_parser::pem::parse_x509_pem(pem.as_bytes()).ok()?.1.contents))
    }

    /// Reads a certificate, DER.
    pub fn of(certificate: &[u8]) -> Option<Self> {
        let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
        let validity = certificate.validity();
        let at = |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).ok();
        let names = certificate.subject_alternative_name().ok()?;
        let names = names.iter().flat_map(|found| &found.value.general_names).filter_map(name);
        Some(Self {
            not_before: at(validity.not_before)?,
            not_after: at(validity.not_after)?,
            names: names.collect(),
            public_key: certificate.public_key().raw.to_vec(),
            subject: certificate.subject().to_string(),
            issuer: certificate.issuer().to_string(),
            is_authority: certificate.is_ca(),
            is_root: certificate.subject() == certificate.issuer(),
            limits_paths: certificate
                .basic_constraints()
                .ok()?
                .is_some_and(|it| it.value.path_len_constraint.is_some()),
        })
    }

    /// Whether clients take it for this host's.
    pub fn is_for(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, domain)| format!("*.{domain}")).unwrap_or_default();
        self.names.iter().any(|name| name.eq_ignore_ascii_case(host) || name.eq_ignore_ascii_case(&wildcard))
    }

    /// The last sixth of its time has begun, long after the next one was made: whoever shows it still has not
    /// taken that.
    pub fn is_late(&self, now: Timestamp) -> bool {
        let from = self.not_before.as_second();
        let to = self.not_after.as_second();
        now >= later(self.not_after, to.saturating_sub(from) / -6)
    }

    /// After two thirds of its time.
    pub fn renewed_at(&self) -> Timestamp {
        let from = self.not_before.as_second();
        let to = self.not_after.as_second();
        later(self.not_before, to.saturating_sub(from) / 3 * 2)
    }
}

/// The certificates in a text, each as PEM with nothing around it and with plain line ends.
pub fn each(text: &str) -> impl Iterator<Item = (String, Facts)> {
    const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
    const END: &str = "-----END CERTIFICATE-----";
    text.split(BEGIN).skip(1).filter_map(|part| {
        let lines: Vec<_> = part.split_once(END)?.0.split_whitespace().collect();
        let pem = format!("{BEGIN}\n{}\n{END}\n", lines.join("\n"));
        Facts::read(&pem).map(|facts| (pem, facts))
    })
}

/// The public root CAs, as browsers trust them, that have the name of a certificate's issuer; PEM.
pub fn public_roots(of: &Facts) -> Vec<String> {
    let roots = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    let issuers = roots.filter(|root| Facts::of(root).is_some_and(|it| it.subject == of.issuer));
    issuers.map(|root| pem(root)).collect()
}

/// A certificate in DER, as PEM.
pub fn pem(certificate: &[u8]) -> String {
    // `ByteString` serializes as Base64.
    let encoded = serde_json::json!(ByteString(certificate.to_vec()));
    let lines = encoded.as_str().unwrap_or_default().as_bytes().chunks(64).map(String::from_utf8_lossy);
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", Vec::from_iter(lines).join("\n"))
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

/// So many seconds later.
pub fn later(from: Timestamp, seconds: i64) -> Timestamp {
    Timestamp::from_second(from.as_second().saturating_add(seconds)).unwrap_or(Timestamp::MAX)
}

fn date(at: Timestamp) -> time::OffsetDateTime {
    // Years up to 9999 on either side.
    time::OffsetDateTime::from_unix_timestamp(at.as_second()).unwrap_or(time::OffsetDateTime::UNIX_EPOCH)
}

/// A text in a Secret.
pub fn text<'a>(secret: &'a Secret, key: &str) -> Option<&'a str> {
    std::str::from_utf8(&secret.data.as_ref()?.get(key)?.0).ok()
}

/// A text as a Secret has it.
pub fn bytes(text: &str) -> ByteString {
    ByteString(text.as_bytes().to_vec())
}

/// The authority that signs the certificates of a cluster's users. There is none before the cluster's first
/// pass, or while it has expired.
pub fn of_clients(secret: Option<&Secret>, cluster: &str) -> Option<CertificateAuthority> {
    let secret = secret.filter(|secret| secret.labels().get(names::CLUSTER).is_some_and(|it| it == cluster));
    secret.and_then(CertificateAuthority::read).filter(|it| crate::clock::now() < it.current.facts.not_after)
}

#[cfg(test)]
mod tests;
