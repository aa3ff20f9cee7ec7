//! A CA certificate and its private key: creating one, and signing with it.

use crate::{
    certificate::CertificateInfo,
    error::{MALFORMED, PkiError},
    pem, raw_names,
    validity::{add_seconds, set_validity},
};
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose,
    PublicKeyData,
};
use std::fmt;
use x509_parser::parse_x509_certificate;

/// The properties of a new, self-signed CA.
#[derive(Clone, Copy, Debug)]
pub struct CaProfile<'a> {
    /// The common name in its subject.
    pub common_name: &'a str,
    /// The organization in its subject.
    pub organization: Option<&'a str>,
    /// What it may sign.
    pub scope: CaScope,
    /// The validity period in seconds.
    pub validity: i64,
}

/// What a CA may sign.
#[derive(Clone, Copy, Debug)]
pub enum CaScope {
    /// Only leaf certificates.
    Leaves,
    /// Also revocation lists and other CAs, so that it can cross-sign its successors.
    Unconstrained,
}

/// A CA certificate and its private key, both as PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Signer {
    /// The CA certificate.
    pub certificate: String,
    /// The private key.
    pub key: String,
    /// The parsed certificate.
    pub info: CertificateInfo,
}

/// Omits the private key.
impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Signer").field("facts", &self.info).finish_non_exhaustive()
    }
}

impl Signer {
    /// Returns `None` unless both parse and the key matches the certificate.
    pub fn read(certificate: &str, key: &str) -> Option<Self> {
        let info = CertificateInfo::read(certificate).filter(|info| info.matches_key(key))?;
        Some(Self { certificate: certificate.to_owned(), key: key.to_owned(), info })
    }

    /// Creates a CA with `key`.
    ///
    /// # Errors
    /// The key cannot sign.
    pub fn self_signed(profile: &CaProfile<'_>, now: Timestamp, key: &KeyPair) -> Result<Self, PkiError> {
        let mut params = ca_params(profile.scope, now, add_seconds(now, profile.validity));
        params.distinguished_name = distinguished_name(profile.organization, profile.common_name);

        let certificate = params.self_signed(key)?.pem();
        let info = CertificateInfo::read(&certificate).ok_or(MALFORMED)?;
        Ok(Self { certificate, key: key.serialize_pem(), info })
    }

    /// Issues a certificate for `key`, as PEM. A `subject` in DER replaces the name in `params`.
    ///
    /// # Errors
    /// The CA's certificate or key cannot be read.
    pub fn sign(
        &self,
        params: &CertificateParams,
        subject: Option<&[u8]>,
        key: &impl PublicKeyData,
    ) -> Result<String, PkiError> {
        let der = pem::decode_first(&self.certificate).ok_or(MALFORMED)?;
        let (_, ca) = parse_x509_certificate(&der).map_err(|_| MALFORMED)?;

        let signed = raw_names::sign((params, subject), key, (&ca, &KeyPair::from_pem(&self.key)?))?;
        Ok(pem::encode_certificate(&signed))
    }

    /// A cross-certificate: the name and key of `next`, signed by this CA. With it, clients that trust only
    /// this CA accept the certificates of the next one.
    ///
    /// # Errors
    /// A certificate or key cannot be read.
    pub fn cross_sign(&self, next: &Self, now: Timestamp) -> Result<String, PkiError> {
        self.sign_ca(next, now, self.info.not_after)
    }

    /// An unconstrained CA with the same name and key, so that all certificates and truststores stay valid.
    /// It expires in `validity` seconds.
    ///
    /// # Errors
    /// The CA's certificate or key cannot be read.
    pub fn renewed(&self, now: Timestamp, validity: i64) -> Result<Self, PkiError> {
        let certificate = self.sign_ca(self, now, add_seconds(now, validity))?;
        Ok(Self::read(&certificate, &self.key).ok_or(MALFORMED)?)
    }

    fn sign_ca(&self, next: &Self, now: Timestamp, not_after: Timestamp) -> Result<String, PkiError> {
        let der = pem::decode_first(&next.certificate).ok_or(MALFORMED)?;
        let (_, original) = parse_x509_certificate(&der).map_err(|_| MALFORMED)?;

        let mut params = ca_params(CaScope::Unconstrained, now, not_after);
        params.use_authority_key_identifier_extension = true;
        params.key_identifier_method = raw_names::key_identifier(&original);
        self.sign(&params, Some(original.subject().as_raw()), &KeyPair::from_pem(&next.key)?)
    }
}

pub(crate) fn distinguished_name(organization: Option<&str>, common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    if let Some(organization) = organization {
        name.push(DnType::OrganizationName, organization);
    }
    name.push(DnType::CommonName, common_name);
    name
}

fn ca_params(scope: CaScope, now: Timestamp, not_after: Timestamp) -> CertificateParams {
    let mut params = CertificateParams::default();
    match scope {
        CaScope::Leaves => {
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        }
        CaScope::Unconstrained => {
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        }
    }
    set_validity(&mut params, now, not_after);
    params
}
