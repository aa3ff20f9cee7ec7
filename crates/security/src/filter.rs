//! ACL filters, as used by DescribeAcls and DeleteAcls.

use ottla_wire::Str;
use ottla_wire::acl::{ALLOW, ANY, MATCH, PREFIXED};
use ottla_wire::records::metadata::AccessControlEntryRecord;

use super::acls::WILDCARD;
use super::{Operation, ResourceType};

/// A filter of DescribeAcls or DeleteAcls. A `None` field matches anything.
#[derive(Debug, Clone, Default)]
pub struct AclFilter {
    /// Code of a [`ResourceType`], or 1 for any.
    pub resource_type: i8,
    /// The resource's name.
    pub name: Option<Str>,
    /// 3 for literal patterns, 4 for prefixed, 1 for both, or 2 for all patterns that match `name`.
    pub pattern_type: i8,
    /// `Type:name`.
    pub principal: Option<Str>,
    /// Compared literally with the entry's host.
    pub host: Option<Str>,
    /// Code of an [`Operation`], or 1 for any.
    pub operation: i8,
    /// 2 for DENY, 3 for ALLOW, or 1 for both.
    pub permission_type: i8,
}

impl AclFilter {
    /// Checks that all codes are known.
    ///
    /// # Errors
    /// Returns Kafka's error message for the unknown code.
    pub fn check(&self) -> Result<(), &'static str> {
        let known_type = self.resource_type == ANY || ResourceType::from_code(self.resource_type).is_some();
        if !known_type || !(ANY..=PREFIXED).contains(&self.pattern_type) {
            return Err("Unknown patternFilter.");
        }

        let known_operation = self.operation == ANY || Operation::from_code(self.operation).is_some();
        if !known_operation || !(ANY..=ALLOW).contains(&self.permission_type) {
            return Err("Unknown entryFilter.");
        }
        Ok(())
    }

    /// Whether the filter matches the entry.
    pub fn matches(&self, record: &AccessControlEntryRecord) -> bool {
        let code_matches = |filter_code: i8, code: i8| filter_code == ANY || filter_code == code;
        let text_matches = |filter_text: &Option<Str>, text: &Str| {
            filter_text.as_ref().is_none_or(|filter_text| filter_text == text)
        };

        code_matches(self.resource_type, record.resource_type)
            && self.matches_name(record)
            && text_matches(&self.principal, &record.principal)
            && text_matches(&self.host, &record.host)
            && code_matches(self.operation, record.operation)
            && code_matches(self.permission_type, record.permission_type)
    }

    fn matches_name(&self, record: &AccessControlEntryRecord) -> bool {
        if ![ANY, MATCH, record.pattern_type].contains(&self.pattern_type) {
            return false;
        }

        let Some(name) = &self.name else { return true };
        let is_same = *name == record.resource_name;
        match record.pattern_type {
            _ if self.pattern_type != MATCH => is_same,
            PREFIXED => name.starts_with(&*record.resource_name),
            _ => is_same || &*record.resource_name == WILDCARD,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_by_pattern_principal_and_permission() {
        let record = |pattern_type, name: &str| AccessControlEntryRecord {
            resource_type: 2,
            resource_name: name.into(),
            pattern_type,
            principal: "User:ada".into(),
            host: "*".into(),
            operation: 3,
            permission_type: 3,
            ..Default::default()
        };
        let all = [record(3, "orders"), record(4, "ord"), record(3, "*"), record(3, "ord"), record(4, "x")];
        let matching_indexes = |filter: AclFilter| {
            let matching_indexes = all.iter().enumerate().filter(|(_, record)| filter.matches(record));
            matching_indexes.map(|(index, _)| index).collect::<Vec<_>>()
        };
        let any = AclFilter {
            resource_type: 1,
            pattern_type: 1,
            operation: 1,
            permission_type: 1,
            ..Default::default()
        };
        let name_filter = AclFilter { name: Some("orders".into()), ..any.clone() };

        assert_eq!(matching_indexes(any.clone()), [0, 1, 2, 3, 4]);
        assert_eq!(matching_indexes(name_filter.clone()), [0]);
        assert_eq!(matching_indexes(AclFilter { pattern_type: 2, ..name_filter }), [0, 1, 2]);
        assert_eq!(matching_indexes(AclFilter { pattern_type: 4, ..any.clone() }), [1, 4]);
        assert_eq!(matching_indexes(AclFilter { principal: Some("User:bob".into()), ..any.clone() }), [0; 0]);
        assert_eq!(matching_indexes(AclFilter { permission_type: 2, ..any.clone() }), [0; 0]);

        assert!(any.check().is_ok());
        assert!(AclFilter { operation: 16, ..any.clone() }.check().is_err());
        assert!(AclFilter { pattern_type: 0, ..any }.check().is_err());
    }
}
