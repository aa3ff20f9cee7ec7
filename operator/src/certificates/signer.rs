//! Signing with a CA certificate and its private key.

use super::{
    BACKDATE_SECONDS, CertificateInfo, IssueError, add_seconds, authority::CA_VALIDITY, date, pem, raw_names,
};
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, KeyPair, KeyUsagePurpose,
    PublicKeyData,
};
use std::fmt;
use x509_parser::pem::parse_x509_pem;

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
        let info = CertificateInfo::read(certificate)?;
        let public = crate::memo::of(key, || Some(KeyPair::from_pem(key).ok()?.subject_public_key_info()))?;
        let matches = public == info.public_key;
        matches.then(|| Self { certificate: certificate.to_owned(), key: key.to_owned(), info })
    }

    pub(super) fn generate(
        (name_prefix, cluster): (&str, &str),
        now: Timestamp,
        key: &KeyPair,
    ) -> Result<Self, IssueError> {
        // The suffix gives distinct names to CAs that are trusted at the same time.
        let suffix: String =
            key.public_key_raw().iter().skip(1).take(4).map(|b| format!("{b:02x}")).collect();
        let mut name = DistinguishedName::new();
        name.push(DnType::OrganizationName, cluster);
        name.push(DnType::CommonName, format!("{name_prefix} {suffix}"));

        let certificate = ca_params(name, now, add_seconds(now, CA_VALIDITY)).self_signed(key)?.pem();
        let info = CertificateInfo::read(&certificate).ok_or(rcgen::Error::CouldNotParseCertificate)?;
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
    ) -> Result<String, rcgen::Error> {
        let ca = parse_x509_pem(self.certificate.as_bytes()).ok();
        let ca = ca
            .as_ref()
            .and_then(|(_, block)| block.parse_x509().ok())
            .ok_or(rcgen::Error::CouldNotParseCertificate)?;
        Ok(pem(&raw_names::sign((params, subject), key, (&ca, &KeyPair::from_pem(&self.key)?))?))
    }

    /// A cross-certificate: the name and key of `next`, signed by this CA. With it, clients that trust only
    /// this CA accept the certificates of the next one.
    pub(super) fn cross_sign(&self, next: &Self, now: Timestamp) -> Option<String> {
        self.sign_ca(next, now, self.info.not_after)
    }

    /// The same name and key with a new lifetime, so that all certificates and truststores stay valid.
    pub(super) fn renewed(&self, now: Timestamp) -> Option<Self> {
        Self::read(&self.sign_ca(self, now, add_seconds(now, CA_VALIDITY))?, &self.key)
    }

    fn sign_ca(&self, next: &Self, now: Timestamp, not_after: Timestamp) -> Option<String> {
        let (_, pem) = parse_x509_pem(next.certificate.as_bytes()).ok()?;
        let original = pem.parse_x509().ok()?;

        let mut params = ca_params(DistinguishedName::new(), now, not_after);
        params.use_authority_key_identifier_extension = true;
        params.key_identifier_method = raw_names::key_identifier(&original);
        self.sign(&params, Some(original.subject().as_raw()), &KeyPair::from_pem(&next.key).ok()?).ok()
    }
}

/// Sets no path length constraint, so that the CA can cross-sign its successors.
fn ca_params(name: DistinguishedName, now: Timestamp, not_after: Timestamp) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = name;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.not_before = date(add_seconds(now, -BACKDATE_SECONDS));
    params.not_after = date(not_after);
    params
}
