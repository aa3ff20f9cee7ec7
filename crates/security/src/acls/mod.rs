//! ACLs, indexed by principal and resource (KIP-11, KIP-290).
//!
//! The rules are those of Kafka's `StandardAuthorizer`: a matching deny ACL wins over any allow ACL. Without
//! a matching ACL, access is denied unless the node is configured otherwise.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;

use ottla_client::pkix::subject::convert_legacy_format;
use ottla_wire::Str;
use ottla_wire::acl::{ALLOW, DENY, LITERAL, PREFIXED};
use ottla_wire::records::metadata::AccessControlEntryRecord;

use super::hosts::Hosts;
use super::{Operation, Principal, Resource, ResourceType};

/// Matches any resource name or host.
pub(super) const WILDCARD: &str = "*";
/// The escapes that Java writes in a certificate subject and the old Ottla release 0.1.1 did not, with
/// their replacements.
const NEW_ESCAPES: [(&str, &str); 5] =
    [(r"\=", "="), (r"\#", "#"), (r"\ ", " "), ("\\\r", "\r"), (r"\00", "\0")];

/// All access control entries of a cluster.
#[derive(Debug, Default)]
pub struct Acls {
    by_type: HashMap<ResourceType, TypeIndex>,
}

/// The ACLs of one resource type.
#[derive(Debug, Default)]
struct TypeIndex {
    /// ALLOW entries by principal.
    grants: HashMap<Principal, Patterns<Entry>>,
    /// DENY entries. The keys are normalized by [`without_new_escapes`], so that ACLs written for the
    /// certificate subject format of the old Ottla release 0.1.1 still match.
    denials: HashMap<Principal, Patterns<Entry>>,
    /// Entries for `User:*`.
    any_user: Patterns<Entry>,
    /// The resource patterns of all entries.
    all: Patterns<()>,
}

impl TypeIndex {
    fn patterns_for<'a>(
        &'a self,
        principal: &Principal,
    ) -> impl Iterator<Item = &'a Patterns<Entry>> + Clone + use<'a> {
        let denials = (!self.denials.is_empty()).then(|| self.denials.get(&*without_new_escapes(principal)));
        self.grants.get(principal).into_iter().chain(denials.flatten()).chain([&self.any_user])
    }
}

/// Converts a certificate subject to the legacy format by removing `NEW_ESCAPES`. This also works on a
/// partial subject extracted by `ssl.principal.mapping.rules`.
fn without_new_escapes(principal: &Principal) -> Cow<'_, Principal> {
    let name = &principal.name;
    if !name.contains('\\') || !NEW_ESCAPES.iter().any(|(escape, _)| name.contains(escape)) {
        return Cow::Borrowed(principal);
    }

    let unescape =
        |part: &str| NEW_ESCAPES.iter().fold(part.to_owned(), |part, (from, to)| part.replace(from, to));
    let parts: Vec<_> = name.split(r"\\").map(unescape).collect();
    Cow::Owned(Principal { kind: principal.kind.clone(), name: parts.join(r"\\").into() })
}

/// One access control entry.
#[derive(Debug)]
pub struct Entry {
    hosts: Hosts,
    operation: Operation,
    allows: bool,
    /// The original metadata record.
    record: AccessControlEntryRecord,
}

/// An index of values by resource pattern: literal, prefixed or wildcard.
#[derive(Debug)]
struct Patterns<T> {
    by_name: HashMap<Str, Vec<T>>,
    by_prefix: HashMap<Str, Vec<T>>,
    /// Lengths of the prefixes in bytes.
    lengths: BTreeSet<usize>,
    /// Values for the wildcard pattern.
    any: Vec<T>,
}

impl<T> Default for Patterns<T> {
    fn default() -> Self {
        Self { by_name: HashMap::new(), by_prefix: HashMap::new(), lengths: BTreeSet::new(), any: Vec::new() }
    }
}

impl<T> Patterns<T> {
    fn add(&mut self, record: &AccessControlEntryRecord, item: T) {
        let name = record.resource_name.clone();
        let bucket = match record.pattern_type {
            LITERAL if &*name == WILDCARD => &mut self.any,
            LITERAL => self.by_name.entry(name).or_default(),
            PREFIXED => {
                self.lengths.insert(name.len());
                self.by_prefix.entry(name).or_default()
            }
            // Kafka stores no other pattern types.
            _ => return,
        };
        bucket.push(item);
    }

    /// The values whose pattern matches `name`, most specific first.
    fn matching<'a, 'n>(&'a self, name: &'n str) -> impl Iterator<Item = &'a T> + use<'a, 'n, T> {
        let prefixes = self.lengths.iter().rev().filter_map(|length| name.get(..*length));
        let by_prefix = prefixes.filter_map(|prefix| self.by_prefix.get(prefix)).flatten();
        self.by_name.get(name).into_iter().flatten().chain(by_prefix).chain(&self.any)
    }

    fn all(&self) -> impl Iterator<Item = &T> {
        self.by_name.values().chain(self.by_prefix.values()).flatten().chain(&self.any)
    }
}

impl Entry {
    fn from_record(record: &AccessControlEntryRecord) -> Option<Self> {
        Some(Self {
            hosts: Hosts::parse(&record.host),
            operation: Operation::from_code(record.operation)?,
            allows: match record.permission_type {
                ALLOW => true,
                DENY => false,
                _ => return None,
            },
            record: record.clone(),
        })
    }

    /// Whether this is an ALLOW entry.
    pub fn allows(&self) -> bool {
        self.allows
    }

    /// Whether the entry applies to `operation`. Allowing Read, Write, Delete or Alter implies Describe, but
    /// denying them does not deny Describe.
    fn applies_to(&self, operation: Operation) -> bool {
        use Operation as O;
        let implied = match operation {
            O::Describe => matches!(self.operation, O::Read | O::Write | O::Delete | O::Alter),
            O::DescribeConfigs => self.operation == O::AlterConfigs,
            _ => false,
        };
        self.matches_directly(operation) || (self.allows && implied)
    }

    fn matches_directly(&self, operation: Operation) -> bool {
        self.operation == Operation::All || self.operation == operation
    }
}

/// The format of Kafka's authorizer log.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AccessControlEntryRecord { resource_type, resource_name, pattern_type, principal, host, .. } =
            &self.record;
        let kind = ResourceType::from_code(*resource_type).map(ResourceType::constant).unwrap_or_default();
        let pattern = if *pattern_type == PREFIXED { "PREFIXED" } else { "LITERAL" };
        let permission = if self.allows { "ALLOW" } else { "DENY" };
        write!(f, "StandardAcl[resourceType={kind}, resourceName={resource_name}, patternType={pattern}, ")?;
        write!(
            f,
            "principal={principal}, host={host}, operation={}, permissionType={permission}]",
            self.operation
        )
    }
}

impl Acls {
    /// Builds the index from metadata records.
    pub fn from_records<'a>(records: impl Iterator<Item = &'a AccessControlEntryRecord>) -> Self {
        let mut acls = Self::default();
        for record in records {
            let Some(kind) = ResourceType::from_code(record.resource_type) else { continue };
            let index = acls.by_type.entry(kind).or_default();
            index.all.add(record, ());

            let (Some(principal), Some(entry)) =
                (Principal::parse(&record.principal), Entry::from_record(record))
            else {
                continue;
            };

            let patterns = if principal.is_wildcard() {
                &mut index.any_user
            } else if entry.allows {
                index.grants.entry(principal).or_default()
            } else {
                let name = convert_legacy_format(&principal.name)
                    .map(|name| Principal { name: name.into(), ..principal.clone() });
                if let Some((principal, entry)) = name.zip(Entry::from_record(record)) {
                    index
                        .denials
                        .entry(without_new_escapes(&principal).into_owned())
                        .or_default()
                        .add(record, entry);
                }
                index.denials.entry(without_new_escapes(&principal).into_owned()).or_default()
            };
            patterns.add(record, entry);
        }
        acls
    }

    /// Whether any entry matches the resource, for any principal.
    pub fn has_any(&self, resource: Resource<'_>) -> bool {
        self.by_type
            .get(&resource.kind())
            .is_some_and(|index| index.all.matching(resource.name()).next().is_some())
    }

    /// The entry that decides the request, if any matches. DENY takes precedence over ALLOW.
    pub fn deciding_entry(
        &self,
        principal: &Principal,
        client: IpAddr,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Option<&Entry> {
        let index = self.by_type.get(&resource.kind())?;
        let patterns = index.patterns_for(principal);
        let entries = || {
            let matching = patterns.clone().flat_map(|patterns| patterns.matching(resource.name()));
            matching.filter(|entry| entry.applies_to(operation) && entry.hosts.contains(client))
        };
        entries().find(|entry| !entry.allows).or_else(|| entries().next())
    }

    /// Whether the principal is allowed the operation on at least one resource of this type.
    pub fn allows_any_resource(
        &self,
        principal: &Principal,
        client: IpAddr,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        let Some(index) = self.by_type.get(&kind) else { return false };
        let patterns = index.patterns_for(principal);
        // Here, no operation implies another.
        let entries: Vec<_> = patterns
            .flat_map(Patterns::all)
            .filter(|entry| entry.matches_directly(operation) && entry.hosts.contains(client))
            .collect();

        let denied = |pattern: i8, name: &str| {
            let is_denial = |entry: &&Entry| {
                let record = &entry.record;
                !entry.allows && record.pattern_type == pattern && *record.resource_name == *name
            };
            entries.iter().copied().any(|entry| is_denial(&entry))
        };
        let is_not_denied = |record: &AccessControlEntryRecord| {
            let name = &*record.resource_name;
            let ends = name.char_indices().map(|(start, letter)| start + letter.len_utf8());
            let mut prefixes = ends.filter_map(|end| name.get(..end));
            let is_denied = record.pattern_type == LITERAL && denied(LITERAL, name);
            !is_denied && !prefixes.any(|prefix| denied(PREFIXED, prefix))
        };
        let is_wildcard = |record: &AccessControlEntryRecord| {
            record.pattern_type == LITERAL && &*record.resource_name == WILDCARD
        };

        let mut allow_records = entries.iter().filter(|entry| entry.allows).map(|entry| &entry.record);
        !denied(LITERAL, WILDCARD) && allow_records.any(|record| is_wildcard(record) || is_not_denied(record))
    }
}

#[cfg(test)]
mod tests;
