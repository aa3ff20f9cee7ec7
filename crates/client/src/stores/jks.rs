//! Reads JKS keystores, the default format of `keytool` before Java 9 and that of `-storetype JKS`.
//!
//! The store password is only checked through a digest of the password and the whole file.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::{KeyEntry, StoreError};
use crate::der;

/// The length of a SHA-1 digest.
const DIGEST_LEN: usize = 20;
/// A fixed string that Java includes in the file's integrity digest.
const SALT: &[u8] = b"Mighty Aphrodite";
const KEY: u32 = 1;
const CERTIFICATE: u32 = 2;
/// The first format version that stores a type name before each certificate.
const VERSION: u32 = 2;

/// A key with its chain, or one trusted certificate.
struct JksEntry<'a> {
    alias: &'a [u8],
    encrypted_key: Option<&'a [u8]>,
    chain: Vec<CertificateDer<'static>>,
}

/// The keys that `key_password` decrypts.
pub(super) fn keystore(
    bytes: &[u8],
    password: Option<&str>,
    key_password: Option<&str>,
) -> Result<Vec<KeyEntry>, StoreError> {
    let entries = read(bytes, password)?;
    let has_keys = entries.iter().any(|entry| entry.encrypted_key.is_some());

    let decrypt = |JksEntry { alias, encrypted_key, chain }| {
        let key = PrivatePkcs8KeyDer::from(decrypt_key(encrypted_key?, key_password.unwrap_or_default())?);
        Some(KeyEntry { alias: String::from_utf8_lossy(alias).into_owned(), key: key.into(), chain })
    };
    let keys: Vec<_> = entries.into_iter().filter_map(decrypt).collect();
    if has_keys && keys.is_empty() {
        return Err(StoreError::password_error(key_password, "wrong key password"));
    }

    Ok(keys)
}

/// The first certificate of each entry.
pub(super) fn certificates(
    bytes: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    Ok(read(bytes, password)?.into_iter().filter_map(|entry| entry.chain.into_iter().next()).collect())
}

/// Without a password the digest is not checked.
fn read<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Vec<JksEntry<'a>>, StoreError> {
    let damaged = || StoreError::corrupt("the file is truncated");
    let (body, checksum) = bytes.split_last_chunk::<DIGEST_LEN>().ok_or_else(damaged)?;
    if password.is_some_and(|password| sha1(&[&utf16_bytes(password), SALT, body]) != *checksum) {
        return Err(StoreError::Unreadable("the keystore's integrity check failed".to_owned()));
    }

    entries(JksReader(body)).ok_or_else(damaged)
}

fn entries(mut rest: JksReader<'_>) -> Option<Vec<JksEntry<'_>>> {
    let _magic = rest.u32()?;
    let version = rest.u32()?;
    let count = rest.u32()?;

    let entry = |_| {
        let kind = rest.u32()?;
        let alias = rest.read_string()?;
        let _created = rest.take(8)?;
        let (encrypted_key, certificates) = match kind {
            KEY => (Some(rest.read_bytes()?), rest.u32()?),
            CERTIFICATE => (None, 1),
            _ => return None,
        };
        let chain = (0..certificates).map(|_| rest.certificate(version)).collect::<Option<_>>()?;
        Some(JksEntry { alias, encrypted_key, chain })
    };
    (0..count).map(entry).collect()
}

/// Decrypts a key with Java's proprietary cipher. The key is XORed with a keystream in which each block is
/// the SHA-1 digest of the password and the previous block.
fn decrypt_key(encrypted: &[u8], password: &str) -> Option<Vec<u8>> {
    // SEQUENCE { SEQUENCE { algorithm }, OCTET STRING }
    let [_algorithm, octets] = der::split(der::first(encrypted)?.content)?[..] else { return None };
    let (salt, data) = octets.content.split_first_chunk::<DIGEST_LEN>()?;
    let (data, checksum) = data.split_last_chunk::<DIGEST_LEN>()?;

    let password = utf16_bytes(password);
    let mut keystream = *salt;
    let mut plain = Vec::with_capacity(data.len());
    for block in data.chunks(DIGEST_LEN) {
        keystream = sha1(&[&password, &keystream]);
        plain.extend(block.iter().zip(keystream).map(|(byte, mask)| byte ^ mask));
    }

    (sha1(&[&password, &plain]) == *checksum).then_some(plain)
}

/// JKS hashes passwords as UTF-16BE.
fn utf16_bytes(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> [u8; DIGEST_LEN] {
    let sum = digest(&SHA1_FOR_LEGACY_USE_ONLY, &parts.concat());
    sum.as_ref().try_into().unwrap_or_default()
}

/// A cursor over the unread bytes of the keystore.
struct JksReader<'a>(&'a [u8]);

impl<'a> JksReader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    /// Reads bytes with a 32-bit length prefix.
    fn read_bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(usize::try_from(length).ok()?)
    }

    /// Reads a string with a 16-bit length prefix.
    fn read_string(&mut self) -> Option<&'a [u8]> {
        let length = u16::from_be_bytes(self.take(2)?.try_into().ok()?);
        self.take(length.into())
    }

    fn certificate(&mut self, version: u32) -> Option<CertificateDer<'static>> {
        if version >= VERSION {
            self.read_string()?;
        }
        self.read_bytes().map(|der| CertificateDer::from(der.to_vec()))
    }
}
