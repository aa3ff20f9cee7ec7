//! Decides who has access after the restore of an earlier point.
//!
//! The usual reason to go back in time is damage, and the usual first step is to revoke the credential that
//! did it. So access needs to exist both at the point and at the end of the backup.

use std::collections::BTreeSet;

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::resource_type;
use ottla_wire::Str;
use ottla_wire::acl::{DENY, operation_name};
use ottla_wire::records::metadata::AccessControlEntryRecord;

use crate::metadata::decode_record;
use crate::protections::AclMode;

/// The start of the ID of a group whose config records that a tenant's namespace has lost its grant.
pub const WITHDRAWN_GRANT_PREFIX: &str = "__ottla_withdrawn:";

/// The names of the resource types, by their code.
const RESOURCE_TYPES: &str = "? ? Topic Group Cluster TransactionalId DelegationToken User";

/// An ACL without its ID, which changes when the ACL is deleted and created again.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    principal: Str,
    host: Str,
    resource: (i8, i8, Str),
    operation: i8,
}

/// What a metadata record means for access.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    Allow(Rule),
    Deny(Rule),
    Password { user: Str },
    Token { id: Str, owner: Str },
    WithdrawnGrant { group: Str },
}

/// The metadata records to restore, from the encoded records of the `point` and of the `end`.
pub(super) fn never_wider(point: &[Vec<u8>], end: &[Vec<u8>], mode: AclMode) -> Vec<Vec<u8>> {
    let at_point: BTreeSet<Access> = point.iter().filter_map(|record| Access::of(record)).collect();
    let at_end: BTreeSet<Access> = end.iter().filter_map(|record| Access::of(record)).collect();

    let from_point = point.iter().filter(|record| match Access::of(record) {
        Some(allow @ Access::Allow(_)) => at_end.contains(&allow),
        Some(Access::Password { .. } | Access::Token { .. }) => false,
        Some(Access::Deny(_) | Access::WithdrawnGrant { .. }) | None => true,
    });
    // A password may have been changed, and a token's lifetime shortened.
    let from_end = end.iter().filter(|record| match Access::of(record) {
        Some(credential @ (Access::Password { .. } | Access::Token { .. })) => at_point.contains(&credential),
        Some(limit @ (Access::Deny(_) | Access::WithdrawnGrant { .. })) => !at_point.contains(&limit),
        // In this mode a resource without any rule is open to all, so a later rule can be a limit.
        Some(allow @ Access::Allow(_)) => mode == AclMode::AllowsByDefault && !at_point.contains(&allow),
        None => false,
    });
    from_point.chain(from_end).cloned().collect()
}

/// Describes the access that the records of the `point` grant and those of the `end` do not.
pub(super) fn revoked(point: &[Vec<u8>], end: &[Vec<u8>]) -> BTreeSet<String> {
    let at_point: BTreeSet<Access> = point.iter().filter_map(|record| Access::of(record)).collect();
    let at_end: BTreeSet<Access> = end.iter().filter_map(|record| Access::of(record)).collect();
    let unchanged: BTreeSet<&Vec<u8>> = end.iter().collect();

    let changed = point.iter().filter(|record| !unchanged.contains(record));
    let removed = changed.filter_map(|record| match Access::of(record)? {
        Access::Password { user } => Some(format!("password of {user}")),
        access if at_end.contains(&access) => None,
        Access::Allow(rule) => Some(rule.describe("Allow removed")),
        Access::Token { owner, .. } => Some(format!("delegation token of {owner}")),
        Access::Deny(_) | Access::WithdrawnGrant { .. } => None,
    });
    let denied = at_end.difference(&at_point).filter_map(|access| match access {
        Access::Deny(rule) => Some(rule.describe("Deny added")),
        _ => None,
    });
    removed.chain(denied).collect()
}

/// Whether any of the encoded records is an ACL.
pub(super) fn has_acls<'a>(mut records: impl Iterator<Item = &'a Vec<u8>>) -> bool {
    records.any(|record| matches!(Access::of(record), Some(Access::Allow(_) | Access::Deny(_))))
}

impl Access {
    fn of(encoded: &[u8]) -> Option<Self> {
        match decode_record(encoded).ok()? {
            MetadataRecord::AccessControlEntry(acl) if acl.permission_type == DENY => {
                Some(Self::Deny(Rule::of(acl)))
            }
            MetadataRecord::AccessControlEntry(acl) => Some(Self::Allow(Rule::of(acl))),
            MetadataRecord::UserScramCredential(credential) => Some(Self::Password { user: credential.name }),
            MetadataRecord::DelegationToken(token) => {
                Some(Self::Token { id: token.token_id, owner: token.owner })
            }
            MetadataRecord::Config(config)
                if config.resource_type == resource_type::GROUP
                    && config.resource_name.starts_with(WITHDRAWN_GRANT_PREFIX) =>
            {
                Some(Self::WithdrawnGrant { group: config.resource_name })
            }
            _ => None,
        }
    }
}

impl Rule {
    fn of(acl: AccessControlEntryRecord) -> Self {
        Self {
            principal: acl.principal,
            host: acl.host,
            resource: (acl.resource_type, acl.pattern_type, acl.resource_name),
            operation: acl.operation,
        }
    }

    fn describe(&self, change: &str) -> String {
        let (resource_type, _, resource) = &self.resource;
        let kind = RESOURCE_TYPES.split(' ').nth(resource_type.unsigned_abs().into()).unwrap_or("?");
        let operation = operation_name(self.operation).unwrap_or("?");
        format!("access of {} to {resource} ({kind}, {operation}, {change})", self.principal)
    }
}
