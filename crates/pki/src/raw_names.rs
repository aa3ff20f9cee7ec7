//! Signs certificates with a CA's name exactly as the CA encodes it. `rcgen` keeps one value per attribute
//! type, so it cannot express a name such as `DC=com,DC=example`, and it panics on an empty name component.

use crate::error::MALFORMED;
use rcgen::{CertificateParams, Error, Issuer, KeyIdMethod, KeyPair, PublicKeyData, SigningKey};
use x509_parser::{
    asn1_rs::{Any, FromDer, Tag, ToDer},
    certificate::X509Certificate,
    extensions::ParsedExtension,
};

/// Issues a certificate for `key`, as DER. `subject` replaces the name in `params`.
pub(crate) fn sign(
    (params, subject): (&CertificateParams, Option<&[u8]>),
    key: &impl PublicKeyData,
    (ca, ca_key): (&X509Certificate<'_>, &KeyPair),
) -> Result<Vec<u8>, Error> {
    let mut placeholder = CertificateParams::default();
    placeholder.key_identifier_method = key_identifier(ca);
    let draft = params.signed_by(key, &Issuer::new(placeholder, ca_key))?;

    let [to_be_signed, algorithm, _] = elements(draft.der())?[..] else { return Err(MALFORMED) };
    let mut fields = elements(to_be_signed)?;
    // RFC 5280, section 4.1.
    let [_version, _serial, _algorithm, issuer, _validity, drafted_subject, ..] = &mut fields[..] else {
        return Err(MALFORMED);
    };
    *issuer = ca.subject().as_raw();
    *drafted_subject = subject.unwrap_or(drafted_subject);

    let to_be_signed = encode(Tag::Sequence, &fields)?;
    let no_unused_bits = [0];
    let signature = encode(Tag::BitString, &[&no_unused_bits, &ca_key.sign(&to_be_signed)?])?;
    encode(Tag::Sequence, &[&to_be_signed, algorithm, &signature])
}

/// The certificate's own key identifier, or a derived one if it has none.
pub(crate) fn key_identifier(certificate: &X509Certificate<'_>) -> KeyIdMethod {
    let subject_key_id =
        certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0.to_vec()),
            _ => None,
        });
    subject_key_id.map_or(KeyIdMethod::Sha256, KeyIdMethod::PreSpecified)
}

/// The elements of a DER sequence, each with its header.
fn elements(sequence: &[u8]) -> Result<Vec<&[u8]>, Error> {
    let mut rest = Any::from_der(sequence).map_err(|_| MALFORMED)?.1.data;
    let mut elements = Vec::new();
    while !rest.is_empty() {
        let (after, _) = Any::from_der(rest).map_err(|_| MALFORMED)?;
        elements.extend(rest.get(..rest.len() - after.len()));
        rest = after;
    }
    Ok(elements)
}

fn encode(tag: Tag, content: &[&[u8]]) -> Result<Vec<u8>, Error> {
    Any::from_tag_and_data(tag, &content.concat()).to_der_vec().map_err(|_| MALFORMED)
}
