//! The parts of an authorization decision that the authorizer passes to the audit log.

use std::fmt;
use std::net::IpAddr;

use ottla_wire::ApiKey;

use super::Principal;
use super::acls::Entry;

/// The client and request being authorized.
#[derive(Debug, Clone, Copy)]
pub struct Client<'a> {
    /// The authenticated principal.
    pub principal: &'a Principal,
    /// The client's IP address.
    pub address: IpAddr,
    /// The request's API key.
    pub api: ApiKey,
}

/// The reason for an authorization check, which determines its level in the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The client is attempting the operation.
    Access,
    /// A check for a broad permission. If it is denied, a narrower permission is checked next.
    BroadPermission,
    /// The check only filters a listing, or reports authorized operations.
    Listing,
}

/// Why an action is allowed or denied.
pub(super) enum MatchingRule<'a> {
    SuperUser,
    DeniedUser,
    NotLoaded,
    Acl(&'a Entry),
    /// No ACL matches the request.
    NoAcl {
        allows: bool,
    },
}

impl MatchingRule<'_> {
    pub(super) fn allows(&self) -> bool {
        match self {
            Self::SuperUser => true,
            Self::DeniedUser | Self::NotLoaded => false,
            Self::Acl(entry) => entry.allows(),
            Self::NoAcl { allows } => *allows,
        }
    }
}

/// The format of Kafka's authorizer log.
impl fmt::Display for MatchingRule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("SuperUser"),
            Self::DeniedUser => f.write_str("DeniedUser"),
            Self::NotLoaded => f.write_str("AclsNotLoaded"),
            Self::Acl(entry) => write!(f, "MatchingAcl(acl={entry})"),
            Self::NoAcl { allows } => f.write_str(if *allows { "DefaultAllow" } else { "DefaultDeny" }),
        }
    }
}
