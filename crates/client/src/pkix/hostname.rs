//! Host name verification as in RFC 2818, with a fallback to the common name if a certificate has no DNS
//! name.

use rustls::CertificateError;
use rustls::pki_types::{DnsName, IpAddr, ServerName};
use x509_parser::prelude::{GeneralName, X509Certificate};

use super::subject;

fn alternative_names<'a>(leaf: &'a X509Certificate<'a>) -> Option<&'a [GeneralName<'a>]> {
    Some(leaf.subject_alternative_name().ok()?.map_or(&[], |names| &names.value.general_names))
}

/// Returns the common name if it is a valid host name and the certificate has no DNS SAN.
pub(super) fn fallback(leaf: &X509Certificate<'_>) -> Option<String> {
    let is_dns = |name: &GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::Invalid(..));
    if alternative_names(leaf)?.iter().any(is_dns) {
        return None;
    }
    let value = leaf.subject().iter_common_name().last()?.attr_value();
    let name = subject::text(u8::try_from(value.tag().0).ok()?, value.data)?;
    (!name.contains('_') && DnsName::try_from(name.replace('*', "a")).is_ok()).then_some(name)
}

pub(super) fn check(leaf: &X509Certificate<'_>, expected: &ServerName<'_>) -> Result<(), CertificateError> {
    let fallback = fallback(leaf);
    let mut names = alternative_names(leaf).ok_or(CertificateError::BadEncoding)?.to_vec();
    names.extend(fallback.as_deref().map(GeneralName::DNSName));

    let has_match = names.iter().any(|name| match (name, expected) {
        (GeneralName::DNSName(pattern), ServerName::DnsName(host)) => matches(pattern, host.as_ref()),
        (GeneralName::IPAddress(bytes), ServerName::IpAddress(IpAddr::V4(ip))) => *bytes == ip.as_ref(),
        (GeneralName::IPAddress(bytes), ServerName::IpAddress(IpAddr::V6(ip))) => *bytes == ip.as_ref(),
        _ => false,
    });

    has_match.then_some(()).ok_or_else(|| CertificateError::NotValidForNameContext {
        expected: expected.to_owned(),
        presented: names.iter().map(|name| format!("{name:?}")).collect(),
    })
}

/// A wildcard matches all or part of the first label.
fn matches(pattern: &str, host: &str) -> bool {
    let pattern = pattern.to_ascii_lowercase();
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let Some((prefix, suffix)) = pattern.split_once('*') else { return pattern == host };
    let middle = host.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    !prefix.contains('.') && suffix.contains('.') && middle.is_some_and(|middle| !middle.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_stays_within_the_first_label() {
        for pattern in ["kafka-1.shop.test", "*.shop.test", "KAFKA-*.shop.test", "k*1.shop.test"] {
            assert!(matches(pattern, "kafka-1.shop.test."), "{pattern}");
        }
        for pattern in ["*", "*.test", "kafka-1.*.test", "kafka-1.shop.*", "kafka-1", "*.kafka-1.shop.test"] {
            assert!(!matches(pattern, "kafka-1.shop.test"), "{pattern}");
        }
        assert!(!matches("*", "kafka") && !matches("k*", "kafka"));
    }
}
