//! Finds the references to config providers in a property's value, such as `${dir:/mnt/secrets/db:password}`.
//!
//! Kafka Connect leaves a reference that it cannot resolve as text, so the operator has to check them.

use ottla_api::connect::names::SECRETS_DIRECTORY;

/// `${provider:key}` or `${provider:path:key}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placeholder<'a> {
    pub provider: &'a str,
    /// Empty if there is none.
    pub path: &'a str,
    pub key: &'a str,
}

impl<'a> Placeholder<'a> {
    /// The Secret of `spec.secrets` that it reads, with any provider.
    pub fn secret(&self) -> Option<&'a str> {
        let below = self.path.strip_prefix(SECRETS_DIRECTORY)?.strip_prefix('/')?;
        below.split('/').next()
    }
}

/// The placeholders in `value`.
pub fn find(value: &str) -> impl Iterator<Item = Placeholder<'_>> {
    value.split("${").skip(1).filter_map(|rest| {
        let (provider, reference) = rest.split_once('}')?.0.split_once(':')?;
        let (path, key) = reference.split_once(':').unwrap_or(("", reference));
        Some(Placeholder { provider, path, key })
    })
}

/// The Secrets whose files `value` names, in a placeholder or as a plain path such as that of a truststore.
pub fn mounted_secrets(value: &str) -> impl Iterator<Item = &str> {
    let is_in_name = |character: char| matches!(character, 'a'..='z' | '0'..='9' | '-' | '.');
    value
        .split(SECRETS_DIRECTORY)
        .skip(1)
        .filter_map(move |rest| rest.strip_prefix('/')?.split(|character| !is_in_name(character)).next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_references_with_and_without_a_path_and_ignores_other_variables() {
        let found = Vec::from_iter(find("${topic}-${env:USER}:${dir:/mnt/secrets/db/:a:b}@${unclosed:x"));
        let expected = [
            Placeholder { provider: "env", path: "", key: "USER" },
            Placeholder { provider: "dir", path: "/mnt/secrets/db/", key: "a:b" },
        ];
        assert_eq!(found, expected);
        assert_eq!((found[0].secret(), found[1].secret()), (None, Some("db")));
    }

    #[test]
    fn a_plain_path_also_uses_a_secret() {
        let value = "ssl=/mnt/secrets/db-ca/ca.crt&password=${dir:/mnt/secrets/db:password}";
        assert_eq!(Vec::from_iter(mounted_secrets(value)), ["db-ca", "db"]);
    }
}
