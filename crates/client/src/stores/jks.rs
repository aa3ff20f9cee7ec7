//! Java's own keystores, as `keytool` wrote them before Java 9 and `-storetype JKS` still does.
//!
//! Only a digest over the password and the whole file says whether the password is right.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::{Contents, StoreError};

/// Length of a digest, in bytes.
const DIGEST: usize = 20;
/// Goes into the digest of the file.
const SALT: &[u8] = b"Mighty Aphrodite";
const KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
/// Version 1 does not name the kinds of certificates.
const VERSION: u32 = 2;

/// Reads a store. Without a password nothing is checked, and its keys stay closed.
///
/// # Errors
/// The store is damaged, or a password is wrong.
pub(super) fn read(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Contents, StoreError> {
    let damaged = || StoreError::Unreadable("the file ends too early".to_owned());
    let (body, sum) = bytes.split_last_chunk::<DIGEST>().ok_or_else(damaged)?;
    if password.is_some_and(|password| sha1(&[&wide(password), SALT, body]) != *sum) {
        return Err(StoreError::Unreadable("its digest does not fit".to_owned()));
    }
    entries(&mut Bytes(body), key_password).ok_or_else(damaged)?
}

fn entries(rest: &mut Bytes<'_>, key_password: Option<&str>) -> Option<Result<Contents, StoreError>> {
    let (_magic, version, count) = (rest.u32()?, rest.u32()?, rest.u32()?);
    let mut contents = Contents::default();
    for _ in 0..count {
        let kind = rest.u32()?;
        let _alias = rest.short()?;
        let _created = (rest.u32()?, rest.u32()?);
        match kind {
            KEY => {
                let encrypted = rest.long()?;
                let certificates = rest.u32()?;
                let chain = (0..certificates).map(|_| rest.certificate(version)).collect::<Option<_>>()?;
                if contents.key.is_some() {
                    continue;
                }
                let Some(password) = key_password else { return Some(Err(StoreError::NoPassword)) };
                let Some(key) = decrypted(encrypted, password) else {
                    return Some(Err(StoreError::Unreadable("the key has another password".to_owned())));
                };
                (contents.key, contents.chain) = (Some(PrivatePkcs8KeyDer::from(key).into()), chain);
            }
            CERTIFICATE => contents.trusted.push(rest.certificate(version)?),
            _ => return None,
        }
    }
    Some(Ok(contents))
}

/// A key, by Java's own cipher: digests of the password, each with the one before it, laid over the key.
fn decrypted(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    // SEQUENCE { SEQUENCE { algorithm }, OCTET STRING }
    let (fields, _) = element(encrypted)?;
    let (_algorithm, rest) = element(fields)?;
    let (octets, _) = element(rest)?;
    let (salt, data) = octets.split_first_chunk::<DIGEST>()?;
    let (data, sum) = data.split_last_chunk::<DIGEST>()?;
    let (password, mut last) = (wide(password), *salt);
    let mut plain = Vec::with_capacity(data.len());
    for block in data.chunks(DIGEST) {
        last = sha1(&[&password, &last]);
        plain.extend(block.iter().zip(last).map(|(byte, over)| byte ^ over));
    }
    (sha1(&[&password, &plain]) == *sum).then_some(plain)
}

/// The content of the first DER element, and what follows it.
fn element(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let [_tag, first, rest @ ..] = bytes else { return None };
    if *first < 0x80 {
        return rest.split_at_checked(usize::from(*first));
    }
    let (length, rest) =
        rest.split_at_checked(usize::from(first & 0x7F)).filter(|(length, _)| length.len() <= 4)?;
    let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    rest.split_at_checked(length)
}

/// A password as the digests take it: two bytes for each character.
fn wide(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> [u8; DIGEST] {
    let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat());
    sum.as_ref().try_into().unwrap_or_default()
}

/// What is left of the store.
struct Bytes<'a>(&'a [u8]);

impl<'a> Bytes<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    /// Bytes behind their length.
    fn long(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(usize::try_from(length).ok()?)
    }

    /// A text behind its length in two bytes.
    fn short(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn certificate(&mut self, version: u32) -> Option<CertificateDer<'static>> {
        if version >= VERSION {
            self.short()?;
        }
        self.long().map(|der| CertificateDer::from(der.to_vec()))
    }
}
