//! PEM files, and PEM in configuration values.

use p12_keystore::Pkcs12Archive;
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use x509_parser::pem::Pem;

use super::{KeyEntry, StoreError};
use crate::der::{self, EXPLICIT, INTEGER, OCTET_STRING, OID, SEQUENCE};

/// The arc 1.2.840.113549.1.
const PKCS: &[u8] = &[0x2A, 0x86, 0x48, 0x86, 0xF7, 0x0D, 1];

pub(super) fn certificates(bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, StoreError> {
    let text = restore_line_breaks(bytes).replace(" TRUSTED CERTIFICATE-", " CERTIFICATE-");
    let text = text.replace(" X509 CERTIFICATE-", " CERTIFICATE-");
    let blocks = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    Ok(blocks.map_err(StoreError::corrupt)?.into_iter().filter_map(without_trust_settings).collect())
}

/// Strips the OpenSSL trust settings that follow a `TRUSTED CERTIFICATE`. Returns `None` if the settings list
/// a rejected use, which is how system bundles mark distrusted CAs.
fn without_trust_settings(block: CertificateDer<'static>) -> Option<CertificateDer<'static>> {
    let parts = der::split(&block).unwrap_or_default();
    let [certificate, settings] = parts[..] else { return Some(block) };
    let rejects = der::split(settings.content)?.iter().any(|element| element.tag == EXPLICIT);
    (!rejects).then(|| certificate.encoded.to_vec().into())
}

pub(super) fn keystore(bytes: &[u8], password: Option<&str>) -> Result<KeyEntry, StoreError> {
    let text = restore_line_breaks(bytes);
    if text.contains("4,ENCRYPTED") {
        return Err(StoreError::KeyEncryption);
    }

    let encrypted =
        Pem::iter_from_buffer(text.as_bytes()).flatten().find(|block| block.label == "ENCRYPTED PRIVATE KEY");
    let key = match encrypted {
        Some(key) => PrivatePkcs8KeyDer::from(decrypt(&key.contents, password)?).into(),
        None => PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
            pem::Error::NoItemsFound => StoreError::NoKey,
            error => StoreError::corrupt(error),
        })?,
    };
    Ok(KeyEntry { alias: String::new(), key, chain: certificates(bytes)? })
}

/// Restores PEM line breaks, which values in `server.properties` lack, and moves a leading BOM onto its own
/// line.
fn restore_line_breaks(pem: &[u8]) -> String {
    let part = |part: &str| {
        if part.starts_with("BEGIN ") || part.starts_with("END ") {
            format!("-----{part}-----\n")
        } else {
            part.split_whitespace().flat_map(|word| [word, "\n"]).collect()
        }
    };
    String::from_utf8_lossy(pem).split("-----").map(part).collect()
}

fn decrypt(key: &[u8], password: Option<&str>) -> Result<Vec<u8>, StoreError> {
    let scheme = || der::first(der::first(der::first(key)?.content)?.content)?.content.strip_prefix(PKCS);
    let text = password.unwrap_or_default();
    let decrypted = match scheme() {
        // PBES2
        Some([5, 13]) => {
            let key = EncryptedPrivateKeyInfoRef::try_from(key).map_err(|_| StoreError::KeyEncryption)?;
            key.decrypt(text).ok().map(|key| key.as_bytes().to_vec())
        }
        // PBE-SHA1-3DES and PBE-SHA1-RC2-40, which only the PKCS12 library supports.
        Some([12, 1, 3 | 6]) => {
            let archive = Pkcs12Archive::from_pkcs12(&as_pkcs12(key), text).ok();
            archive.and_then(|archive| Some(archive.keys.first()?.key.as_der().to_vec()))
        }
        _ => return Err(StoreError::KeyEncryption),
    };

    decrypted.ok_or_else(|| StoreError::password_error(password, "the key cannot be decrypted"))
}

/// A PKCS12 file whose only content is this encrypted key (RFC 7292, section 4).
fn as_pkcs12(key: &[u8]) -> Vec<u8> {
    let with_oid = |oid: &[u8], value: &[u8]| {
        der::encode(SEQUENCE, &[&der::encode(OID, &[PKCS, oid]), &der::encode(EXPLICIT, &[value])])
    };
    let list_of =
        |item: &[u8]| with_oid(&[7, 1], &der::encode(OCTET_STRING, &[&der::encode(SEQUENCE, &[item])]));
    der::encode(SEQUENCE, &[&[INTEGER, 1, 3], &list_of(&list_of(&with_oid(&[12, 10, 1, 2], key)))])
}
