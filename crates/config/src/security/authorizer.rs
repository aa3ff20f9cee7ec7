//! `authorizer.class.name` and the authorizer's own settings.

use crate::ConfigError;
use crate::keys::{ALLOW_WITHOUT_ACLS, SUPER_USERS};
use crate::reader::Reader;

pub(crate) const CLASS: &str = "authorizer.class.name";
pub(crate) const DENIED_USERS: &str = "ottla.authorizer.denied.users";
/// Enables permissive mode, in which the authorizer reports denials without enforcing them.
pub(crate) const PERMISSIVE: &str = "ottla.authorizer.trial.enable";
/// Kafka's KRaft authorizer, the only one supported.
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The ACL authorizer's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `super.users`: principals in the form `Type:name`.
    pub super_users: Vec<String>,
    /// `ottla.authorizer.denied.users`, in the same form.
    pub denied_users: Vec<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acls: bool,
    /// `ottla.authorizer.trial.enable`: permissive mode, which allows requests that the ACLs deny.
    pub is_permissive: bool,
}

/// Returns an error message if `class` is not a supported authorizer.
pub(crate) fn unsupported_reason(class: &str) -> Option<String> {
    let is_supported = class.is_empty() || class == STANDARD;
    (!is_supported)
        .then(|| format!("this authorizer is not supported and would enforce no ACLs: use {STANDARD}"))
}

/// Reads the authorizer's settings. Returns `None` if authorization is disabled.
///
/// # Errors
/// A user is not in the form `Type:name`.
pub(crate) fn authorizer(read: &Reader<'_>) -> Result<Option<AuthorizerConfig>, ConfigError> {
    let settings = read.0;
    if settings.text(CLASS).is_none_or(str::is_empty) {
        return Ok(None);
    }

    // As in Java, anything other than "true" is false.
    let allows_without_acls =
        settings.text(ALLOW_WITHOUT_ACLS).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    Ok(Some(AuthorizerConfig {
        super_users: principals(read, SUPER_USERS)?,
        denied_users: principals(read, DENIED_USERS)?,
        allows_without_acls,
        is_permissive: read.flag(PERMISSIVE),
    }))
}

fn principals(read: &Reader<'_>, key: &'static str) -> Result<Vec<String>, ConfigError> {
    let users = read.0.text(key).unwrap_or_default().split(';').map(str::trim);
    let users: Vec<_> = users.filter(|user| !user.is_empty()).map(str::to_owned).collect();
    match users.iter().find(|user| !user.contains(':')) {
        Some(user) => {
            Err(read.invalid(key, format!("{user:?} is not of the form Type:name, such as User:admin")))
        }
        None => Ok(users),
    }
}
