//! The parts of an authorization decision that the authorizer passes to the audit log.

use std::fmt;
use std::net::IpAddr;

use ottla_wire::ApiKey;

use super::Principal;
use super::acls::Entry;

/// Who asks, and by which request.
#[derive(Debug, Clone, Copy)]
pub struct Client<'a> {
    /// Who it is.
    pub principal: &'a Principal,
    /// Where it is.
    pub address: IpAddr,
    /// What it has sent.
    pub api: ApiKey,
}

/// What a question is for. That decides how loudly the audit log tells of the answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The client wants to do it now.
    Access,
    /// The client wants to do something that a narrower right allows, too. That one is asked for next.
    Shortcut,
    /// The client is only told what it may do, or shown what it may see.
    Listing,
}

/// Why an action is allowed or denied.
pub(super) enum Rule<'a> {
    SuperUser,
    NotLoaded,
    Acl(&'a Entry),
    /// No entry is about the resource.
    NoAcl {
        allows: bool,
    },
}

impl Rule<'_> {
    pub(super) fn allows(&self) -> bool {
        match self {
            Self::SuperUser => true,
            Self::NotLoaded => false,
            Self::Acl(entry) => entry.allows(),
            Self::NoAcl { allows } => *allows,
        }
    }
}

/// As Kafka's audit log names it.
impl fmt::Display for Rule<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("SuperUser"),
            Self::NotLoaded => f.write_str("AclsNotLoaded"),
            Self::Acl(entry) => write!(f, "MatchingAcl(acl={entry})"),
            Self::NoAcl { allows } => f.write_str(if *allows { "DefaultAllow" } else { "DefaultDeny" }),
        }
    }
}
