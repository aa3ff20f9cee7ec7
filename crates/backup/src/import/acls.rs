//! Sets of ACLs: what applies to a resource, and what one set allows beyond another.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ottla_quorum::MetadataRecord;
use ottla_wire::acl::{self, ALLOW, DENY, LITERAL, PREFIXED};
use ottla_wire::records::metadata::AccessControlEntryRecord;

use crate::metadata::decode_record;

/// Stands for any resource name, or any host.
const WILDCARD: &str = "*";
const ANY_USER: &str = "User:*";

/// A resource type, by its code in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResourceKind(i8);

/// The resources that an ACL names. The wildcard is the empty prefix.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclResource {
    /// Their type.
    pub kind: ResourceKind,
    /// Whether `name` is a prefix.
    pub is_prefix: bool,
    /// The name or the prefix.
    pub name: String,
}

/// What an ACL says about its resources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct AclEntry {
    allows: bool,
    principal: String,
    host: String,
    operation: i8,
}

/// ACLs by their resources.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AclSet(BTreeMap<AclResource, BTreeSet<AclEntry>>);

impl ResourceKind {
    /// A topic.
    pub const TOPIC: Self = Self(acl::TOPIC);
    /// A group.
    pub const GROUP: Self = Self(acl::GROUP);
    /// The cluster.
    pub const CLUSTER: Self = Self(acl::CLUSTER);
    /// A transactional ID.
    pub const TRANSACTIONAL_ID: Self = Self(acl::TRANSACTIONAL_ID);
    /// The types whose names an application chooses.
    pub const NAMED: [Self; 3] = [Self::TOPIC, Self::GROUP, Self::TRANSACTIONAL_ID];

    /// The resource with this name.
    pub fn literal(self, name: &str) -> AclResource {
        AclResource { kind: self, is_prefix: false, name: name.to_owned() }
    }

    /// The resources whose name starts with `prefix`.
    pub fn prefixed(self, prefix: &str) -> AclResource {
        AclResource { kind: self, is_prefix: true, name: prefix.to_owned() }
    }
}

impl AclResource {
    fn of(record: &AccessControlEntryRecord) -> Self {
        let kind = ResourceKind(record.resource_type);
        match (record.pattern_type, &*record.resource_name) {
            (PREFIXED, prefix) => kind.prefixed(prefix),
            (_, WILDCARD) => kind.prefixed(""),
            (_, name) => kind.literal(name),
        }
    }

    /// The prefixes that include these resources, the shortest first.
    fn enclosing_prefixes(&self) -> impl Iterator<Item = Self> {
        let lengths = self.name.char_indices().map(|(index, _)| index).chain([self.name.len()]);
        lengths.filter_map(|length| Some(self.kind.prefixed(self.name.get(..length)?)))
    }

    /// An ACL for a group named `*` would be one for all groups.
    pub fn can_have_acl(&self) -> bool {
        self.is_prefix || self.name != WILDCARD
    }
}

impl AclEntry {
    fn operation_name(&self) -> &'static str {
        acl::operation_name(self.operation).unwrap_or("Unknown")
    }

    /// Whether this entry applies to every request that `other` applies to.
    fn covers(&self, other: &Self) -> bool {
        let is_implied = matches!(
            (self.operation, other.operation),
            (acl::READ | acl::WRITE | acl::DELETE | acl::ALTER, acl::DESCRIBE)
                | (acl::ALTER_CONFIGS, acl::DESCRIBE_CONFIGS)
        );
        let has_operation =
            self.operation == other.operation || self.operation == acl::ALL || (self.allows && is_implied);
        has_operation
            && [ANY_USER, &other.principal].contains(&&*self.principal)
            && [WILDCARD, &other.host].contains(&&*self.host)
    }
}

impl AclSet {
    /// The ACLs among encoded metadata records.
    pub fn of_encoded<'a>(records: impl IntoIterator<Item = &'a Vec<u8>>) -> Self {
        let mut acls = Self::default();
        for encoded in records {
            if let Ok(MetadataRecord::AccessControlEntry(record)) = decode_record(encoded) {
                acls.add(&record);
            }
        }
        acls
    }

    /// The ACLs of a cluster.
    pub fn of<'a>(records: impl IntoIterator<Item = &'a AccessControlEntryRecord>) -> Self {
        let mut acls = Self::default();
        for record in records {
            acls.add(record);
        }
        acls
    }

    fn add(&mut self, record: &AccessControlEntryRecord) {
        self.0.entry(AclResource::of(record)).or_default().insert(AclEntry {
            allows: record.permission_type == ALLOW,
            principal: record.principal.to_string(),
            host: record.host.to_string(),
            operation: record.operation,
        });
    }

    /// The resources that have ACLs.
    pub fn resources(&self) -> impl Iterator<Item = &AclResource> {
        self.0.keys()
    }

    /// Whether any ACL applies to these resources.
    pub fn protects(&self, resource: &AclResource) -> bool {
        !self.entries_for(resource).is_empty()
    }

    /// The longest prefix with an ALLOW rule that includes the resource.
    pub fn allowing_prefix(&self, resource: &AclResource) -> Option<String> {
        let allows =
            |prefix: &AclResource| self.0.get(prefix).into_iter().flatten().any(|entry| entry.allows);
        resource.enclosing_prefixes().filter(allows).last().map(|prefix| prefix.name)
    }

    fn entries_for(&self, resource: &AclResource) -> BTreeSet<&AclEntry> {
        let patterns = resource.enclosing_prefixes().chain([resource.clone()]);
        patterns.filter_map(|pattern| self.0.get(&pattern)).flatten().collect()
    }

    /// The same access to these resources, with ACLs that name nothing else.
    #[must_use]
    pub fn narrowed_to<'a>(&self, resources: impl IntoIterator<Item = &'a AclResource>) -> Self {
        let mut narrowed = Self::default();
        for resource in resources.into_iter().filter(|resource| resource.can_have_acl()) {
            let entries: BTreeSet<_> = self.entries_for(resource).into_iter().cloned().collect();
            narrowed.0.extend((!entries.is_empty()).then(|| (resource.clone(), entries)));
        }
        narrowed
    }

    /// The same access to the topics, groups and transactional IDs that start with `prefix`.
    #[must_use]
    pub fn within_prefix(&self, prefix: &str) -> Self {
        let is_within =
            |it: &AclResource| ResourceKind::NAMED.contains(&it.kind) && it.name.starts_with(prefix);
        let mut within = self.narrowed_to(&ResourceKind::NAMED.map(|kind| kind.prefixed(prefix)));
        for (resource, entries) in self.0.iter().filter(|(resource, _)| is_within(resource)) {
            within.0.entry(resource.clone()).or_default().extend(entries.iter().cloned());
        }
        within
    }

    /// Drops the ACLs that name exactly this resource.
    pub fn remove(&mut self, resource: &AclResource) {
        self.0.remove(resource);
    }

    /// The ACLs that `other` has neither for the same resources nor for a pattern that includes them.
    #[must_use]
    pub fn missing_in(&self, other: &Self) -> Self {
        let mut missing = Self::default();
        for (resource, entries) in &self.0 {
            let existing = other.entries_for(resource);
            let absent: BTreeSet<_> =
                entries.iter().filter(|entry| !existing.contains(entry)).cloned().collect();
            missing.0.extend((!absent.is_empty()).then(|| (resource.clone(), absent)));
        }
        missing
    }

    /// The ALLOW rules for these resources that would grant more than `source` does, even beside its DENY
    /// rules.
    #[must_use]
    pub fn grants_beyond<'a>(
        &self,
        source: &Self,
        resources: impl IntoIterator<Item = &'a AclResource>,
    ) -> Self {
        let mut wider = Self::default();
        for resource in resources {
            let own = self.entries_for(resource);
            let mut limits = source.entries_for(resource);
            limits.extend(own.iter().filter(|entry| !entry.allows));

            for grant in own.iter().filter(|entry| entry.allows) {
                if !limits.iter().any(|limit| limit.covers(grant)) {
                    wider.0.entry(resource.clone()).or_default().insert((*grant).clone());
                }
            }
        }
        wider
    }

    /// One line for each ACL.
    pub fn describe(&self) -> Vec<String> {
        let describe = |(resource, entry): (&AclResource, &AclEntry)| {
            let permission = if entry.allows { "ALLOW" } else { "DENY" };
            let host = if entry.host == WILDCARD { String::new() } else { format!(" from {}", entry.host) };
            format!("{permission} {} for {}{host} on {resource}", entry.operation_name(), entry.principal)
        };
        self.entries().map(describe).collect()
    }

    /// The records without IDs. DENY rules come first, so that no part of the list allows more than the
    /// whole.
    pub fn records(&self) -> Vec<AccessControlEntryRecord> {
        let record = |(resource, entry): (&AclResource, &AclEntry)| {
            let (pattern_type, name) = match resource.name.as_str() {
                "" if resource.is_prefix => (LITERAL, WILDCARD),
                name => (if resource.is_prefix { PREFIXED } else { LITERAL }, name),
            };
            AccessControlEntryRecord {
                resource_type: resource.kind.0,
                resource_name: name.into(),
                pattern_type,
                principal: entry.principal.as_str().into(),
                host: entry.host.as_str().into(),
                operation: entry.operation,
                permission_type: if entry.allows { ALLOW } else { DENY },
                ..Default::default()
            }
        };

        let mut records: Vec<_> = self.entries().map(record).collect();
        records.sort_by_key(|record| record.permission_type == ALLOW);
        records
    }

    fn entries(&self) -> impl Iterator<Item = (&AclResource, &AclEntry)> {
        self.0.iter().flat_map(|(resource, entries)| entries.iter().map(move |entry| (resource, entry)))
    }
}

impl fmt::Display for AclResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let noun = match self.kind {
            ResourceKind::CLUSTER => return f.write_str("the cluster"),
            ResourceKind::TOPIC => "topic",
            ResourceKind::GROUP => "group",
            ResourceKind::TRANSACTIONAL_ID => "transactional ID",
            _ => "user or token",
        };
        write!(f, "{noun} {}{}", self.name, if self.is_prefix { WILDCARD } else { "" })
    }
}

#[cfg(test)]
impl AclSet {
    /// Parses rules such as `ALLOW Read ada topic orders*`, separated by commas.
    pub(crate) fn parse(rules: &str) -> Self {
        let mut acls = Self::default();
        for rule in rules.split(',').filter(|rule| !rule.is_empty()) {
            let words: Vec<_> = rule.split_whitespace().collect();
            let [permission, operation, user, kind, name] = words[..] else { panic!("{rule}") };
            let kind =
                ResourceKind::NAMED[["topic", "group", "id"].iter().position(|it| *it == kind).unwrap()];
            let resource = name.strip_suffix('*').map_or_else(|| kind.literal(name), |it| kind.prefixed(it));
            acls.0.entry(resource).or_default().insert(AclEntry {
                allows: permission == "ALLOW",
                principal: format!("User:{user}"),
                host: WILDCARD.to_owned(),
                operation: acl::OPERATIONS.iter().find(|(_, name)| *name == operation).unwrap().0,
            });
        }
        acls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_become_literal_rules_but_never_for_a_group_named_like_the_wildcard() {
        let source = AclSet::parse(
            "ALLOW Read ada topic *, DENY Read ada topic pay*, ALLOW Write bob topic other, ALLOW Read ada group *",
        );
        let narrowed =
            source.narrowed_to(&[ResourceKind::TOPIC.literal("pay"), ResourceKind::GROUP.literal("*")]);

        assert_eq!(narrowed, AclSet::parse("ALLOW Read ada topic pay, DENY Read ada topic pay"));
        assert_eq!(AclSet::of(&source.records()), source);
        assert_eq!(source.records()[0].permission_type, DENY);
    }

    #[test]
    fn a_prefix_gets_the_wider_rules_and_keeps_the_narrower_ones() {
        let source = AclSet::parse("ALLOW Write ada id *, DENY All ada id job-9, ALLOW Read bob topic other");
        assert_eq!(
            source.within_prefix("job-"),
            AclSet::parse("ALLOW Write ada id job-*, DENY All ada id job-9")
        );
    }

    #[test]
    fn a_grant_is_wider_unless_the_source_has_it_or_a_denial_cancels_it() {
        let source = AclSet::parse("ALLOW Read ada topic t*, ALLOW Write * topic t, DENY All eve topic *");
        for (target, is_wider) in [
            ("ALLOW Describe ada topic *", false),
            ("ALLOW Write bob topic t", false),
            ("ALLOW Read eve topic *", false),
            ("ALLOW Read bob topic u*", false),
            ("ALLOW Read bob topic *, DENY Read bob topic t", false),
            ("ALLOW Read bob topic *", true),
            ("ALLOW Read * topic t", true),
            ("ALLOW All ada topic t", true),
        ] {
            let wider = AclSet::parse(target).grants_beyond(&source, &[ResourceKind::TOPIC.literal("t")]);
            assert_eq!(wider != AclSet::default(), is_wider, "{target}");
        }
    }
}
