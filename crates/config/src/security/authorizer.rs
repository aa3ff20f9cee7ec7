//! `authorizer.class.name` and the authorizer's own settings.

use crate::ConfigError;
use crate::keys::{ALLOW_WITHOUT_ACLS, SUPER_USERS};
use crate::reader::Reader;

pub(crate) const CLASS: &str = "authorizer.class.name";
/// Enables permissive mode, in which the authorizer reports denials without enforcing them.
pub(crate) const PERMISSIVE: &str = "ottla.authorizer.trial.enable";
/// Kafka's KRaft authorizer, the only one supported.
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The ACL authorizer's settings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `super.users`: principals in the form `Type:name`.
    pub super_users: Vec<String>,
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
/// A super user is not in the form `Type:name`.
pub(crate) fn authorizer(read: &Reader<'_>) -> Result<Option<AuthorizerConfig>, ConfigError> {
    let settings = read.0;
    if settings.text(CLASS).is_none_or(str::is_empty) {
        return Ok(None);
    }

    let text = |key| settings.text(key).unwrap_or_default();
    let users = text(SUPER_USERS).split(';').map(str::trim).filter(|user| !user.is_empty());
    let super_users: Vec<_> = users.map(str::to_owned).collect();
    if let Some(user) = super_users.iter().find(|user| !user.contains(':')) {
        return Err(
            read.invalid(SUPER_USERS, format!("{user:?} is not of the form Type:name, such as User:admin"))
        );
    }

    // As in Java, anything other than "true" is false.
    let allows_without_acls = text(ALLOW_WITHOUT_ACLS).trim().eq_ignore_ascii_case("true");
    Ok(Some(AuthorizerConfig { super_users, allows_without_acls, is_permissive: read.flag(PERMISSIVE) }))
}
