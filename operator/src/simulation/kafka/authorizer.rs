//! Evaluates the ACLs on topics as a broker does. Hosts and super users are not modeled.

use super::Kafka;
use ottla_wire::records::metadata::AccessControlEntryRecord;

// The codes of Kafka's protocol.
const TOPIC: i8 = 2;
const PREFIXED: i8 = 4;
const ALL_OPERATIONS: i8 = 2;
const ALLOW: i8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum Operation {
    Read = 3,
    Write = 4,
}

impl Kafka {
    /// Whether an ACL allows this to a principal such as `User:ada`, and none denies it.
    pub fn allows(&self, principal: &str, operation: Operation, topic: &str) -> bool {
        let applies = |acl: &&AccessControlEntryRecord| {
            [principal, "User:*"].contains(&&*acl.principal)
                && [operation as i8, ALL_OPERATIONS].contains(&acl.operation)
                && covers(acl, topic)
        };
        let mut acls = self.image.security.acls.values().filter(applies).peekable();
        acls.peek().is_some() && acls.all(|acl| acl.permission_type == ALLOW)
    }
}

fn covers(acl: &AccessControlEntryRecord, topic: &str) -> bool {
    let name: &str = &acl.resource_name;
    let has_name = match acl.pattern_type {
        PREFIXED => topic.starts_with(name),
        _ => name == topic || name == "*",
    };
    acl.resource_type == TOPIC && has_name
}
