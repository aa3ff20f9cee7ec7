//! Sets of `allow` ACLs, which are merged into the rules of the workers' `KafkaUser`.

use ottla_api::user::{AclResource, AclRule, Operation, PatternType, Permission, ResourceType};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// The most rules that a `KafkaUser` can have.
pub const MAX_RULES: usize = 500;

/// The resources and the client host of an ACL. Each needs one rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AclScope {
    pub resource_type: ResourceType,
    pub pattern_type: PatternType,
    pub name: String,
    pub host: String,
}

/// One allowed operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Acl {
    pub scope: AclScope,
    pub operation: Operation,
}

pub type AclSet = BTreeSet<Acl>;

impl AclScope {
    pub fn literal(resource_type: ResourceType, name: &str) -> Self {
        Self {
            resource_type,
            pattern_type: PatternType::Literal,
            name: name.to_owned(),
            host: "*".to_owned(),
        }
    }

    pub fn prefix(resource_type: ResourceType, prefix: &str) -> Self {
        Self { pattern_type: PatternType::Prefix, ..Self::literal(resource_type, prefix) }
    }

    pub fn allow(self, operations: &[Operation]) -> AclSet {
        operations.iter().map(|&operation| Acl { scope: self.clone(), operation }).collect()
    }

    fn rule(&self, operations: Vec<Operation>) -> AclRule {
        let resource = AclResource {
            type_: self.resource_type,
            name: Some(self.name.clone()),
            pattern_type: self.pattern_type,
        };
        AclRule { type_: Permission::Allow, resource, host: self.host.clone(), operations }
    }
}

impl Acl {
    /// A rule with only this ACL.
    pub fn rule(&self) -> AclRule {
        self.scope.rule(vec![self.operation])
    }

    /// Whether it allows writes to any topic.
    pub fn is_topic_write(&self) -> bool {
        self.allows_on_any_topic(Operation::Write)
    }

    pub fn allows_on_any_topic(&self, operation: Operation) -> bool {
        self.scope.resource_type == ResourceType::Topic
            && [operation, Operation::All].contains(&self.operation)
    }

    pub fn allows_on_topic(&self, operation: Operation, topic: &str) -> bool {
        let name = self.scope.name.as_str();
        let is_match = match self.scope.pattern_type {
            PatternType::Prefix => topic.starts_with(name),
            _ => [topic, "*"].contains(&name),
        };
        is_match && self.allows_on_any_topic(operation)
    }

    /// The inverse of `to_string`.
    pub fn parse(text: &str) -> Option<Self> {
        // The resource name is last, and may contain spaces.
        let mut words = text.strip_prefix("allow ")?.splitn(5, ' ');
        let operation = from_word(words.next()?)?;
        let scope = AclScope {
            resource_type: from_word(words.next()?)?,
            pattern_type: from_word(words.next()?)?,
            host: words.next()?.to_owned(),
            name: words.next()?.to_owned(),
        };
        Some(Self { scope, operation })
    }
}

/// As in the status of a `KafkaUser`: `allow Read topic literal * orders`.
impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AclScope { resource_type, pattern_type, name, host } = &self.scope;
        let words = [to_word(&self.operation), to_word(resource_type), to_word(pattern_type)];
        write!(f, "allow {} {host} {name}", words.join(" "))
    }
}

/// The ACLs of the `allow` rules.
pub fn from_rules(rules: &[AclRule]) -> AclSet {
    let allowing = rules.iter().filter(|rule| rule.type_ == Permission::Allow);
    allowing
        .flat_map(|rule| {
            let scope = AclScope {
                resource_type: rule.resource.type_,
                pattern_type: rule.resource.pattern_type,
                name: rule.resource.name().to_owned(),
                host: rule.host.clone(),
            };
            scope.allow(&rule.operations)
        })
        .collect()
}

/// The fewest rules with these ACLs.
pub fn to_rules(acls: &AclSet) -> Vec<AclRule> {
    let mut operations = BTreeMap::<_, Vec<_>>::new();
    for acl in acls {
        operations.entry(&acl.scope).or_default().push(acl.operation);
    }
    operations.into_iter().map(|(scope, operations)| scope.rule(operations)).collect()
}

/// The number of rules that these ACLs need.
pub fn rule_count<'a>(acls: impl IntoIterator<Item = &'a Acl>) -> usize {
    acls.into_iter().map(|acl| &acl.scope).collect::<BTreeSet<_>>().len()
}

fn to_word(variant: &impl Serialize) -> String {
    json!(variant).as_str().unwrap_or_default().to_owned()
}

fn from_word<T: DeserializeOwned>(word: &str) -> Option<T> {
    T::deserialize(Value::from(word)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acls_survive_the_status_and_the_rules_of_a_user() {
        let mut acls =
            AclScope::literal(ResourceType::Group, "a b").allow(&[Operation::Read, Operation::Delete]);
        acls.extend(AclScope::prefix(ResourceType::TransactionalId, "t-").allow(&[Operation::Write]));

        let texts = Vec::from_iter(acls.iter().map(Acl::to_string));
        assert_eq!(texts[2], "allow Write transactionalId prefix * t-");
        assert_eq!(AclSet::from_iter(texts.iter().filter_map(|text| Acl::parse(text))), acls);

        let rules = to_rules(&acls);
        assert_eq!((rules.len(), rule_count(&acls)), (2, 2));
        assert_eq!(from_rules(&rules), acls);
    }
}
