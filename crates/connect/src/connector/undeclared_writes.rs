//! The ACLs that stay although no spec asks for them. Connectors share the workers' user, so a source can
//! rely on another connector's ACL. With `errors.tolerance=all`, it would drop records without that.

use crate::{
    acl::{self, Acl, AclScope, AclSet, MAX_RULES},
    redaction,
    rest::responses::Listing,
};
use ottla_api::{
    conditions::Outcome,
    connect::RunState,
    reasons::connect::UNDECLARED_TOPIC,
    user::{Operation, ResourceType},
};
use std::collections::{BTreeMap, BTreeSet};

/// A source with more undeclared topics keeps the pattern, so that rules are left for other connectors.
const MAX_LITERAL_TOPICS: usize = 50;

/// The reason for one ACL.
struct Write {
    connector: String,
    topic: String,
}

/// An ACL that is released here is checked again before it is revoked.
#[derive(Default)]
pub struct UndeclaredWrites(BTreeMap<Acl, Write>);

impl UndeclaredWrites {
    pub fn acls(&self) -> AclSet {
        self.0.keys().cloned().collect()
    }

    pub fn has(&self, connector: &str) -> bool {
        self.0.values().any(|write| write.connector == connector)
    }

    /// Keeps `Write` on those of a source's `topics` that only an ACL in `due` allows.
    pub fn record(&mut self, connector: &str, topics: &[&str], declared: &AclSet, due: &AclSet) {
        let remaining = declared | &self.acls();
        let undeclared = Vec::from_iter(topics.iter().filter_map(|topic| {
            let rule = allowing(due, topic)?;
            allowing(&remaining, topic).is_none().then_some((*topic, &rule.scope))
        }));
        let room = MAX_RULES.saturating_sub(acl::rule_count(&remaining)).min(MAX_LITERAL_TOPICS);

        for &(topic, scope) in &undeclared {
            let scope = if undeclared.len() <= room {
                AclScope { host: scope.host.clone(), ..AclScope::literal(ResourceType::Topic, topic) }
            } else {
                scope.clone()
            };
            let write = || Write { connector: connector.to_owned(), topic: topic.to_owned() };
            self.0.entry(Acl { scope, operation: Operation::Write }).or_insert_with(write);
        }
    }

    /// Releases the ACLs of topics that a spec now allows, and of sources that can drop no more records.
    pub fn release(&mut self, declared: &AclSet, listing: &Listing, managed: &BTreeSet<String>) {
        self.0.retain(|_, write| {
            allowing(declared, &write.topic).is_none() && may_drop_records(&write.connector, listing, managed)
        });
    }

    pub fn outcome(&self) -> Option<Outcome> {
        let (acl, write) = self.0.first_key_value()?;
        let [connector, topic, acl] =
            [&write.connector, &write.topic, &acl.to_string()].map(|text| redaction::printable(text));
        let message = format!(
            "connector {connector} has written topic {topic}, which its spec does not list, so the operator \
             keeps the ACL \"{acl}\"; add the topic to spec.writes of its KafkaConnector"
        );
        Some(Outcome::warning(UNDECLARED_TOPIC, message))
    }
}

/// Whether a connector is a tolerant source that runs or can be resumed. One without details may be.
/// `managed` are the connectors that have a resource.
pub fn may_drop_records(connector: &str, listing: &Listing, managed: &BTreeSet<String>) -> bool {
    let Some(running) = listing.details.get(connector) else { return listing.names.contains(connector) };
    let is_retired = !managed.contains(connector) && running.status.connector.state == RunState::Stopped;
    running.is_tolerant_source() && !is_retired
}

fn allowing<'a>(acls: &'a AclSet, topic: &str) -> Option<&'a Acl> {
    acls.iter().find(|acl| acl.allows_on_topic(Operation::Write, topic))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(topics: usize, declared: usize) -> Vec<String> {
        let topics = Vec::from_iter((0..topics).map(|index| format!("shop.{index}")));
        let rule = |index| AclScope::literal(ResourceType::Topic, &format!("other.{index}"));
        let declared = (0..declared).flat_map(|index| rule(index).allow(&[Operation::Write])).collect();
        let due = AclScope::prefix(ResourceType::Topic, "shop.").allow(&[Operation::All]);

        let mut writes = UndeclaredWrites::default();
        let written = topics.iter().map(String::as_str).chain(["other.0", "denied"]);
        writes.record("source", &Vec::from_iter(written), &declared, &due);
        writes.acls().iter().map(Acl::to_string).collect()
    }

    #[test]
    fn a_broad_acl_shrinks_to_writes_of_the_topics_in_use() {
        assert_eq!(kept(2, 1), ["allow Write topic literal * shop.0", "allow Write topic literal * shop.1"]);
        assert!(kept(0, 1).is_empty());
    }

    #[test]
    fn the_pattern_stays_if_its_topics_need_too_many_rules() {
        assert_eq!(kept(1000, 1), ["allow Write topic prefix * shop."]);
        assert_eq!(kept(2, MAX_RULES - 1), ["allow Write topic prefix * shop."]);
    }
}
