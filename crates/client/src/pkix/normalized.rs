//! Copies of certificates in the form that `webpki` accepts: version 3, with names that compare as bytes, and
//! without the extensions that `rules` checks instead.
//!
//! A copy stores the original's signed bytes (`tbsCertificate`) in its serial number field, and
//! [`ALGORITHMS`] verify signatures over those bytes. Every other field is derived from the same bytes. These
//! algorithms must therefore only be used on copies made here, never on a certificate as a peer sent it.

use std::sync::LazyLock;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};

use super::PkixError;
use crate::der::{self, DerElement, EXPLICIT, INTEGER, OCTET_STRING, OID, SEQUENCE};

const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1D, 17];
const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1D, 19];
/// Extended key usage, which the JDK checks only in the leaf, and three policy extensions that matter only
/// under policy constraints.
const DROPPED_EXTENSIONS: [&[u8]; 4] =
    [&[0x55, 0x1D, 37], &[0x55, 0x1D, 32], &[0x55, 0x1D, 33], &[0x55, 0x1D, 54]];
const DNS_NAME: u8 = 0x82;
const UTF8_STRING: u8 = 0x0C;
const PRINTABLE_STRING: u8 = 0x13;

/// Returns a copy without extensions, for verifying a handshake signature.
pub(super) fn key_only(certificate: &[u8]) -> Result<CertificateDer<'static>, PkixError> {
    copy(certificate, |_| Some(Vec::new())).ok_or(PkixError::Malformed)
}

/// Returns a normalized copy of a CA certificate.
pub(super) fn issuer(certificate: &[u8]) -> Option<CertificateDer<'static>> {
    copy(certificate, |extensions| Some(encode_extensions_except(extensions, &[])))
}

/// Returns a normalized copy of a peer's leaf certificate, which may have the CA flag. `host` is added to the
/// SANs, so that name constraints apply to the host name.
pub(super) fn leaf(certificate: &[u8], host: Option<&str>) -> Result<CertificateDer<'static>, PkixError> {
    let rewrite = |extensions: &[DerElement<'_>]| {
        let Some(host) = host else {
            return Some(encode_extensions_except(extensions, &[BASIC_CONSTRAINTS]));
        };
        let names = match extensions.iter().find(|element| id(element) == SUBJECT_ALT_NAME) {
            Some(extension) => der::first(der::split(extension.content)?.last()?.content)?.content,
            None => &[],
        };

        let names = der::encode(SEQUENCE, &[names, &der::encode(DNS_NAME, &[host.as_bytes()])]);
        let fields = [der::encode(OID, &[SUBJECT_ALT_NAME]), der::encode(OCTET_STRING, &[&names])].concat();
        let others = encode_extensions_except(extensions, &[BASIC_CONSTRAINTS, SUBJECT_ALT_NAME]);
        Some([others, der::encode(SEQUENCE, &[&fields])].concat())
    };

    copy(certificate, rewrite).ok_or(PkixError::Malformed)
}

/// Normalizes the case, repeated spaces and string types in the content of a distinguished name.
pub(super) fn name(content: &[u8]) -> Option<Vec<u8>> {
    let attribute = |attribute: DerElement<'_>| {
        let [kind, value] = der::split(attribute.content)?[..] else { return None };
        let (UTF8_STRING | PRINTABLE_STRING, Ok(text)) = (value.tag, str::from_utf8(value.content)) else {
            return Some(attribute.encoded.to_vec());
        };
        let words: Vec<_> = text.split(' ').filter(|word| !word.is_empty()).map(str::to_lowercase).collect();
        Some(der::encode(SEQUENCE, &[kind.encoded, &der::encode(UTF8_STRING, &[words.join(" ").as_bytes()])]))
    };

    let mut name = Vec::new();
    for part in der::split(content)? {
        let mut attributes: Vec<_> =
            der::split(part.content)?.into_iter().map(attribute).collect::<Option<_>>()?;
        attributes.sort();
        name.extend(der::encode(part.tag, &[&attributes.concat()]));
    }
    Some(name)
}

fn id<'a>(extension: &DerElement<'a>) -> &'a [u8] {
    der::first(extension.content).map_or(&[], |id| id.content)
}

fn encode_extensions_except(extensions: &[DerElement<'_>], ids: &[&[u8]]) -> Vec<u8> {
    let remaining_extensions = extensions
        .iter()
        .filter(|extension| !DROPPED_EXTENSIONS.contains(&id(extension)) && !ids.contains(&id(extension)));
    remaining_extensions.flat_map(|extension| extension.encoded).copied().collect()
}

fn copy(
    certificate: &[u8],
    rewrite: impl FnOnce(&[DerElement<'_>]) -> Option<Vec<u8>>,
) -> Option<CertificateDer<'static>> {
    let [outer_sequence] = der::split(certificate)?[..] else { return None };
    let [signed, algorithm, signature] = der::split(outer_sequence.content)?[..] else { return None };
    let fields = der::split(signed.content)?;
    let after_version = fields.get(usize::from(fields.first()?.tag == EXPLICIT)..)?;
    let [_serial, inner_algorithm, issuer, validity, subject, key, optional @ ..] = after_version else {
        return None;
    };
    let extensions = match optional.iter().find(|field| field.tag == EXPLICIT + 3) {
        Some(extensions) => der::split(der::first(extensions.content)?.content)?,
        None => Vec::new(),
    };

    let fields: [&[u8]; 8] = [
        &der::encode(EXPLICIT, &[&[INTEGER, 1, 2]]),
        &der::encode(INTEGER, &[signed.encoded]),
        inner_algorithm.encoded,
        &der::encode(SEQUENCE, &[&name(issuer.content)?]),
        validity.encoded,
        &der::encode(SEQUENCE, &[&name(subject.content)?]),
        key.encoded,
        &der::encode(EXPLICIT + 3, &[&der::encode(SEQUENCE, &[&rewrite(&extensions)?])]),
    ];
    Some(
        der::encode(SEQUENCE, &[&der::encode(SEQUENCE, &fields), algorithm.encoded, signature.encoded])
            .into(),
    )
}

/// The signature algorithms for normalized copies.
pub(super) static ALGORITHMS: LazyLock<Vec<&dyn SignatureVerificationAlgorithm>> = LazyLock::new(|| {
    static WRAPPED: LazyLock<Vec<OriginalBytesVerifier>> = LazyLock::new(|| {
        let supported = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
        supported.all.iter().copied().map(OriginalBytesVerifier).collect()
    });
    WRAPPED.iter().map(|algorithm| algorithm as _).collect()
});

#[derive(Debug)]
struct OriginalBytesVerifier(&'static dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for OriginalBytesVerifier {
    fn verify_signature(&self, key: &[u8], copy: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let serial = || Some(der::split(der::first(copy)?.content)?.get(1)?.content);
        self.0.verify_signature(key, serial().ok_or(InvalidSignature)?, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
