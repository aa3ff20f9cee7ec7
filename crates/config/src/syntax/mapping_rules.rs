//! `ssl.principal.mapping.rules`: maps a certificate subject to a principal name (KIP-371).

use super::java_regex::{JavaRegex, JavaRegexError};

/// An error in parsing the mapping rules.
#[derive(Debug, thiserror::Error)]
pub enum MappingRuleError {
    /// A rule is malformed. Contains the remaining text, starting at that rule.
    #[error("{0:?} does not begin with DEFAULT or RULE:pattern/replacement/")]
    Syntax(String),
    /// A rule's pattern is not a valid regular expression.
    #[error("{0} is not a valid regular expression: {1}")]
    Pattern(String, JavaRegexError),
}

/// An ordered list of rules. The first matching rule applies.
#[derive(Debug, Clone)]
pub struct MappingRules(Vec<MappingRule>);

#[derive(Debug, Clone)]
enum MappingRule {
    Default,
    Replace { pattern: JavaRegex, replacement: String, case: Option<char> },
}

impl MappingRules {
    /// Parses a comma-separated list of `RULE:pattern/replacement/[L|U]` and `DEFAULT`.
    ///
    /// # Errors
    /// A rule is malformed. Kafka skips some malformed rules, which can map users to unintended principals.
    pub fn parse(text: &str) -> Result<Self, MappingRuleError> {
        let is_separator = |letter: char| letter == ',' || letter.is_whitespace();
        let mut rules = Vec::new();
        let mut rest = text.trim_matches(is_separator);
        while !rest.is_empty() {
            let (rule, after) = first_rule(rest)?;
            if !after.is_empty() && !after.trim_start().starts_with(',') {
                return Err(MappingRuleError::Syntax(rest.to_owned()));
            }
            rules.push(rule);
            rest = after.trim_start_matches(is_separator);
        }

        Ok(Self(rules))
    }

    /// Returns the principal name, or `None` if no rule matches or matching fails, for example at the
    /// backtracking limit.
    pub fn apply(&self, subject: &str) -> Option<String> {
        for rule in &self.0 {
            let MappingRule::Replace { pattern, replacement, case } = rule else {
                return Some(subject.to_owned());
            };
            match (pattern.replace_if_match(subject, replacement).ok()?, case) {
                (None, _) => {}
                (Some(name), Some('L')) => return Some(name.to_lowercase()),
                (Some(name), Some(_)) => return Some(name.to_uppercase()),
                (name, None) => return name,
            }
        }
        None
    }
}

fn first_rule(text: &str) -> Result<(MappingRule, &str), MappingRuleError> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((MappingRule::Default, rest));
    }

    let malformed = || MappingRuleError::Syntax(text.to_owned());
    let (pattern, rest) = text.strip_prefix("RULE:").and_then(until_slash).ok_or_else(malformed)?;
    let (replacement, rest) = until_slash(rest).ok_or_else(malformed)?;

    let pattern =
        JavaRegex::new(pattern).map_err(|error| MappingRuleError::Pattern(pattern.to_owned(), error))?;
    let case = rest.chars().next().filter(|flag| matches!(flag, 'L' | 'U'));
    let rule = MappingRule::Replace { pattern, replacement: replacement.to_owned(), case };
    Ok((rule, rest.strip_prefix(['L', 'U']).unwrap_or(rest)))
}

/// Splits at the first slash that is not escaped.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|letter| {
        let is_delimiter = letter == '/' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        is_delimiter
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applies_the_first_matching_rule() {
        let three_rules =
            "RULE:^CN=(.*?),OU=ServiceUsers.*$/$1/L , RULE:^CN=(.*?), *OU=(.*?)$/$1@$2/U,DEFAULT";
        for (rules, subject, name) in [
            (three_rules, "CN=Ada,OU=ServiceUsers,O=Shop", Some("ada")),
            (three_rules, "CN=ada, OU=Admins", Some("ADA@ADMINS")),
            ("RULE:(?i)^CN=([a-z]+)$/$1/L", "CN=\u{212A}afka", None),
            ("RULE:(?i)^CN=([a-z]+)$/$1/L,DEFAULT", "CN=\u{212A}afka", Some("CN=\u{212A}afka")),
            (r"RULE:(?iu)^CN=([\w.]+)$/$1/L", "CN=\u{212A}afka", None),
            ("RULE:(?i)^cn=JÜRGEN.*$/admin/,DEFAULT", "CN=Jürgen Groß", Some("CN=Jürgen Groß")),
            (three_rules, "O=Shop", Some("O=Shop")),
            (r"RULE:CN=(\w+)\/x/$1x\/$12$3/", "CN=ada/x", Some("adax/ada2$3")),
            (r"RULE:CN=(\w+)\/x/$1x/", "CN=ada", None),
            (r",RULE:CN=(?<user>[\w-.]+)/${user}/,,", "CN=a-b", Some("a-b")),
            ("RULE:^.*[Cc][Nn]=([a-zA-Z0-9.]*).*$/$1/L", r"CN=mallory,OU=CN\=admin", Some("mallory")),
        ] {
            assert_eq!(MappingRules::parse(rules).unwrap().apply(subject).as_deref(), name, "{rules}");
        }
    }

    #[test]
    fn rejects_malformed_rules() {
        for malformed in ["RULE", "RULE:a/b", "DEFAULTS", "DEFAULT RULE:a/b/", "RULE:(/b/", "x"] {
            assert!(MappingRules::parse(malformed).is_err(), "{malformed}");
        }
    }
}
