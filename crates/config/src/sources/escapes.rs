//! Handles backslashes in `KAFKA_*` variables. The Apache Kafka image writes each value to a properties file,
//! so Kafka unescapes it. Earlier Ottla releases used the literal value, so for compatibility the literal
//! value is still used whenever it is valid.

use crate::keys;
use crate::listener::without_prefixes;
use crate::syntax::jaas;

/// Suffixes of the string properties whose values can never contain a backslash.
const WITHOUT_BACKSLASH: [&str; 8] = [
    "listeners",
    ".protocol.map",
    ".quorum.voters",
    ".bootstrap.servers",
    ".url",
    ".keystore.key",
    ".certificate.chain",
    ".truststore.certificates",
];

/// Returns the value to use for `key`, and whether the Apache Kafka image would unescape `literal` to a
/// different valid value.
pub(crate) fn read(key: &str, literal: &str) -> (String, bool) {
    let joined = join_lines(literal);
    let unescaped = literal.contains('\\').then(|| unescape(&joined)).flatten();

    if key.ends_with("ssl.principal.mapping.rules") {
        let rules = joined.replace(r"\\", r"\");
        let rules =
            unescaped.clone().filter(|text| is_valid(key, text) && !is_valid(key, &rules)).unwrap_or(rules);
        let differs = unescaped.is_some_and(|text| text != rules && is_valid(key, &text));
        return (rules, differs);
    }

    match unescaped {
        Some(unescaped) if joined != literal || !is_valid(key, literal) => (unescaped, false),
        unescaped => (literal.to_owned(), unescaped.is_some_and(|text| is_valid(key, &text))),
    }
}

fn is_valid(key: &str, value: &str) -> bool {
    match key {
        _ if key.ends_with("sasl.jaas.config") => jaas::parse(value).is_ok(),
        _ if key.ends_with("ssl.principal.mapping.rules") => crate::MappingRules::parse(value).is_ok(),
        _ if WITHOUT_BACKSLASH.iter().any(|suffix| key.ends_with(suffix)) => !value.contains('\\'),
        _ => keys::broker(without_prefixes(key)).is_none_or(|definition| definition.parse(value).is_ok()),
    }
}

/// Joins each line that ends in an unescaped backslash with the next line.
fn join_lines(text: &str) -> String {
    let mut joined = String::new();
    let mut continues = false;
    for line in text.split_inclusive('\n') {
        let line = if continues { line.trim_start_matches([' ', '\t']) } else { line };
        let content = line.trim_end_matches(['\r', '\n']);
        continues =
            content != line && content.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1;
        joined.push_str(content.strip_suffix('\\').filter(|_| continues).unwrap_or(line));
    }
    joined
}

fn unescape(text: &str) -> Option<String> {
    let line = format!("key={}", text.replace('\n', r"\n").replace('\r', r"\r"));
    Some(ottla_properties::parse(line.as_bytes()).ok()?.pop()?.value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unescapes_only_if_the_literal_value_is_invalid() {
        let jaas = "listener.name.a.plain.sasl.jaas.config";
        let rules = "ssl.principal.mapping.rules";
        for (key, literal, expected, warns) in [
            (jaas, "M required \\\r\n   a=\"b\" \\\n  c=d;", "M required a=\"b\" c=d;", false),
            (jaas, r#"M required \ a=\"b\";"#, r#"M required  a="b";"#, false),
            (jaas, r#"M required a="b\"c";"#, r#"M required a="b\"c";"#, false),
            (jaas, r#"M required a="b\\c";"#, r#"M required a="b\\c";"#, true),
            ("ssl.keystore.key", r"-----BEGIN A-----\nb\n", "-----BEGIN A-----\nb\n", false),
            ("ssl.key.password", r"a\b\", r"a\b\", true),
            ("ssl.key.password", r"a\user", r"a\user", false),
            ("advertised.listeners", r"A\://b\:1", "A://b:1", false),
            ("super.users", "User:a;\\\n  User:b", "User:a;User:b", false),
            (rules, r"RULE:CN=[\\s]*(.*)/$1/", r"RULE:CN=[\s]*(.*)/$1/", false),
            (rules, r"RULE:CN=(\w+)/$1/", r"RULE:CN=(\w+)/$1/", true),
            (rules, r"RULE:a/b/,\ DEFAULT", "RULE:a/b/, DEFAULT", false),
        ] {
            assert_eq!(read(key, literal), (expected.to_owned(), warns), "{literal}");
        }
    }
}
