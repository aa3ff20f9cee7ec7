//! `authorizer.class.name`, and the settings that Kafka leaves to that class.

use crate::ConfigError;
use crate::keys::{ALLOW_WITHOUT_ACLS, SUPER_USERS};
use crate::reader::Reader;

/// The key that names the authorizer.
pub(crate) const CLASS: &str = "authorizer.class.name";
/// Whether the authorizer only tells what it would refuse.
pub(crate) const TRIAL: &str = "ottla.authorizer.trial.enable";
/// The authorizer that Kafka has for KRaft, and that there is here.
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// How access to the node is decided.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `super.users`: each a `Type:name`.
    pub super_users: Vec<String>,
    /// `allow.everyone.if.no.acl.found`.
    pub allows_without_acls: bool,
    /// `ottla.authorizer.trial.enable`: it allows what it would refuse.
    pub is_trial: bool,
}

/// Why a class cannot be the authorizer.
pub(crate) fn refusal(class: &str) -> Option<String> {
    let is_there = class.is_empty() || class == STANDARD;
    (!is_there).then(|| format!("this authorizer is not supported and would enforce no ACLs: use {STANDARD}"))
}

/// The authorizer that is asked for; `None` where everybody may do everything.
///
/// # Errors
/// A super user that is no `Type:name`.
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
    // As Java reads it: whatever is not "true" is false.
    let allows_without_acls = text(ALLOW_WITHOUT_ACLS).trim().eq_ignore_ascii_case("true");
    Ok(Some(AuthorizerConfig { super_users, allows_without_acls, is_trial: read.flag(TRIAL) }))
}
