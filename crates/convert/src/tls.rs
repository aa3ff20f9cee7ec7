//! Checks TLS properties against the operator's certificates, whose keys are ECDSA rather than RSA.
//!
//! Each function accepts any broker property, including a listener's override.

use crate::property::base_name;

const CIPHER_SUITES: &str = "ssl.cipher.suites";
const RSA: &str = "TLS_ECDHE_RSA_WITH_";
const ECDSA: &str = "TLS_ECDHE_ECDSA_WITH_";
/// The ciphers that Ottla offers with TLS 1.2 and 1.3.
const CIPHERS: [&str; 3] = ["AES_256_GCM_SHA384", "AES_128_GCM_SHA256", "CHACHA20_POLY1305_SHA256"];

/// The cipher list plus the ECDSA counterpart of each supported RSA suite. `None` if nothing is missing.
///
/// A TLS 1.2 suite names the key type. The RSA suites stay, for listeners with the user's own certificate.
pub fn with_ecdsa_suites(key: &str, value: &str) -> Option<String> {
    let has =
        |prefix: &str, cipher: &str| items(value).any(|suite| suite.strip_prefix(prefix) == Some(cipher));
    let missing: Vec<_> =
        CIPHERS.into_iter().filter(|cipher| has(RSA, cipher) && !has(ECDSA, cipher)).collect();
    if base_name(key) != CIPHER_SUITES || missing.is_empty() {
        return None;
    }

    let added = missing.iter().map(|cipher| format!("{ECDSA}{cipher}"));
    Some(items(value).map(str::to_owned).chain(added).collect::<Vec<_>>().join(","))
}

/// Whether a cipher list has TLS 1.2 suites, but none that Ottla offers with either key type.
pub fn loses_tls12(key: &str, value: &str) -> bool {
    base_name(key) == CIPHER_SUITES
        && value.contains("_WITH_")
        && !has_supported_suite(value, RSA)
        && !has_supported_suite(value, ECDSA)
}

/// Whether a property rules out TLS 1.3, which the operator requires.
pub fn excludes_tls13(key: &str, value: &str) -> bool {
    match base_name(key) {
        _ if items(value).next().is_none() => false,
        "ssl.protocol" => value.trim() == "TLSv1.2",
        "ssl.enabled.protocols" => items(value).all(|protocol| protocol != "TLSv1.3"),
        CIPHER_SUITES => !has_supported_suite(value, "TLS_"),
        _ => false,
    }
}

fn has_supported_suite(list: &str, prefix: &str) -> bool {
    items(list).filter_map(|suite| suite.strip_prefix(prefix)).any(|cipher| CIPHERS.contains(&cipher))
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const RSA_ONLY: &str = "TLS_AES_256_GCM_SHA384, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";

    #[test]
    fn an_rsa_suite_gets_its_counterpart_once() {
        let list = with_ecdsa_suites("listener.name.a.ssl.cipher.suites", RSA_ONLY).unwrap();
        assert_eq!(list, RSA_ONLY.replace(' ', "") + ",TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384");
        assert_eq!(with_ecdsa_suites(CIPHER_SUITES, &list), None);
        assert_eq!(with_ecdsa_suites("broker.rack", RSA_ONLY), None);
    }

    #[test]
    fn detects_a_tls_version_without_a_usable_suite() {
        for list in ["", RSA_ONLY, "TLS_CHACHA20_POLY1305_SHA256"] {
            assert!(!loses_tls12(CIPHER_SUITES, list) && !excludes_tls13(CIPHER_SUITES, list), "{list}");
        }
        assert!(loses_tls12(CIPHER_SUITES, &RSA_ONLY.replace("ECDHE", "DHE")));
        assert!(excludes_tls13(CIPHER_SUITES, "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384"));
        assert!(excludes_tls13("ssl.enabled.protocols", "TLSv1.2"));
        assert!(!excludes_tls13("ssl.enabled.protocols", "TLSv1.2, TLSv1.3"));
    }
}
