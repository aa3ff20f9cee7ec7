//! Formats distinguished names like Java's `X500Principal.getName()`, the format of principals in ACLs.

use super::rules;
use crate::der::{self, DerElement};

/// Attributes that have a keyword. All others are written as an OID with a hexadecimal value.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The subject of a certificate, such as `CN=ada,O=Shop`.
pub fn of_certificate(certificate: &[u8]) -> Option<String> {
    of_name(rules::parse_certificate(certificate).ok()?.subject().as_raw())
}

/// The first common name in a certificate's subject.
pub fn common_name(certificate: &[u8]) -> Option<String> {
    let certificate = rules::parse_certificate(certificate).ok()?;
    certificate.subject().iter_common_name().next()?.as_str().ok().map(str::to_owned)
}

/// Converts a distinguished name from the format of release 0.1.1 to the current format. Returns `None` if
/// it is unchanged or not a distinguished name.
pub fn convert_legacy_format(name: &str) -> Option<String> {
    let mut result = String::new();
    let mut rest = name;
    while !rest.is_empty() {
        let (attribute_type, after) = rest.split_once('=')?;
        let mut value = String::new();
        let mut chars = after.chars();
        let separator = loop {
            match chars.next() {
                Some('\\') if chars.as_str().starts_with("00") => {
                    value.extend(chars.nth(1).map(|_| '\0'));
                }
                Some('\\') => value.push(chars.next()?),
                separator @ (None | Some(',' | '+')) => break separator,
                Some(character) => value.push(character),
            }
        };

        if KEYWORDS.iter().any(|(_, keyword)| *keyword == attribute_type) {
            result +=
                &format!("{attribute_type}={}", if after.starts_with('#') { value } else { escaped(&value) });
        } else {
            let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
            let bytes: Option<Vec<_>> = value.strip_prefix('#')?.as_bytes().chunks(2).map(byte).collect();
            result += &attribute(attribute_type, der::first(&bytes?)?);
        }
        result.extend(separator);
        rest = chars.as_str();
    }

    (result != name).then_some(result)
}

pub(super) fn of_name(encoded: &[u8]) -> Option<String> {
    let format_attribute = |type_and_value: DerElement<'_>| {
        let [oid, value] = der::split(type_and_value.content)?[..] else { return None };
        Some(attribute(&format_oid(oid.content)?, value))
    };
    let format_rdn = |rdn: DerElement<'_>| {
        Some(
            der::split(rdn.content)?.into_iter().map(format_attribute).collect::<Option<Vec<_>>>()?.join("+"),
        )
    };

    // DER stores the least specific RDN first, so reverse the order.
    let rdns = der::split(der::first(encoded)?.content)?.into_iter().rev();
    Some(rdns.map(format_rdn).collect::<Option<Vec<_>>>()?.join(","))
}

/// An OID as text. `x509-parser` misprints large arcs.
fn format_oid(oid: &[u8]) -> Option<String> {
    let number = |digits: &[u8]| {
        digits.iter().try_fold(0_u128, |sum, digit| Some(sum.checked_mul(128)? | u128::from(digit & 0x7F)))
    };
    let mut arcs = oid.split_inclusive(|digit| *digit < 0x80).map(number);
    let first_two_arcs = arcs.next()??;
    let first = (first_two_arcs / 40).min(2);
    arcs.try_fold(format!("{first}.{}", first_two_arcs - first * 40), |text, arc| {
        Some(text + &format!(".{}", arc?))
    })
}

/// The value of a string; `None` for types that Java does not write as text.
pub(super) fn text(tag: u8, content: &[u8]) -> Option<String> {
    const UTF8: u8 = 0x0C;
    const PRINTABLE: u8 = 0x13;
    const TELETEX: u8 = 0x14;
    const IA5: u8 = 0x16;
    const GENERAL: u8 = 0x1B;
    const BMP: u8 = 0x1E;

    match tag {
        UTF8 => Some(String::from_utf8_lossy(content).into_owned()),
        PRINTABLE | TELETEX | IA5 | GENERAL => Some(content.iter().copied().map(char::from).collect()),
        BMP => {
            let (pairs, []) = content.as_chunks() else { return None };
            Some(String::from_utf16_lossy(&pairs.iter().copied().map(u16::from_be_bytes).collect::<Vec<_>>()))
        }
        _ => None,
    }
}

fn attribute(oid: &str, value: DerElement<'_>) -> String {
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    if let Some((keyword, text)) = keyword.zip(text(value.tag, value.content)) {
        return format!("{keyword}={}", escaped(&text));
    }
    let digits: Vec<_> = value.encoded.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}=#{}", keyword.unwrap_or(oid), digits.concat())
}

fn escaped(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(BLANKS).len()..text.trim_end_matches(BLANKS).len();
    let mut escaped = String::new();
    for (index, character) in text.char_indices() {
        match character {
            '\0' => escaped.push_str(r"\00"),
            _ if "\"#+,;<=>\\".contains(character) || !inner.contains(&index) => {
                escaped.extend(['\\', character]);
            }
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    fn format_subject(parts: &[(DnType, &str)]) -> String {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in parts.iter() {
            params.distinguished_name.push(kind.clone(), *value);
        }
        of_certificate(params.self_signed(&KeyPair::generate().unwrap()).unwrap().der()).unwrap()
    }

    #[test]
    fn subjects_are_written_as_java_writes_them() {
        use DnType::{CommonName as CN, CountryName as C, OrganizationalUnitName as OU};
        assert_eq!(format_subject(&[(C, "CH"), (OU, "Shop"), (CN, "ada")]), "CN=ada,OU=Shop,C=CH");
        assert_eq!(format_subject(&[(OU, "CN=admin"), (CN, "mallory")]), r"CN=mallory,OU=CN\=admin");
        assert_eq!(format_subject(&[(CN, "  a,b+c\"d ")]), r#"CN=\ \ a\,b\+c\"d\ "#);
        assert_eq!(format_subject(&[(CN, "#1#\0")]), r"CN=\#1\#\00");
        let mail = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        assert_eq!(format_subject(&[(mail, "a@b")]), "1.2.840.113549.1.9.1=#0c03614062");
    }

    #[test]
    fn only_names_in_the_legacy_format_are_converted() {
        for (legacy, current) in [
            (r"CN=a=b\,c,OU=#1203313233+O=x#1", r"CN=a\=b\,c,OU=#1203313233+O=x\#1"),
            ("CN=\\  a\0", r"CN=\ \ a\00"),
            ("2.5.4.3=#1e0400610062,2.5.4.5=#130131", "CN=ab,2.5.4.5=#130131"),
        ] {
            assert_eq!(
                (convert_legacy_format(legacy).as_deref(), convert_legacy_format(current)),
                (Some(current), None)
            );
        }
        for other in ["", "*", "ada", "a=b=c", "dG9rZW4==", "CN=ada, O=Shop", "CN=\\", "2.5.4.3=#é"] {
            assert_eq!(convert_legacy_format(other), None, "{other}");
        }
    }
}
