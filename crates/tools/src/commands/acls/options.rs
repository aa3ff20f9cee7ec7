//! Converts the options of `kafka-acls` into ACL bindings, without I/O.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use ottla_wire::acl::{
    ALLOW, CLUSTER, CREATE, DELEGATION_TOKEN, DENY, DESCRIBE, GROUP, IDEMPOTENT_WRITE, LITERAL, READ, TOPIC,
    TRANSACTIONAL_ID, USER, WRITE,
};

use super::model::{self, AccessControlEntry, ResourcePattern};
use crate::arguments::{UsageError, ensure_usage};

const SHORTHAND_CONFLICTS: [&str; 4] = ["list", "operation", "deny_principal", "deny_host"];

/// Access control entries by resource pattern.
pub type Bindings = BTreeMap<ResourcePattern, BTreeSet<AccessControlEntry>>;

/// Resources, principals and operations. Each option with a value may be repeated.
#[derive(Debug, Args)]
pub struct AclOptions {
    /// Topic name; * matches all topics
    #[arg(long)]
    topic: Vec<String>,
    /// Group ID; * matches all groups
    #[arg(long)]
    group: Vec<String>,
    /// The cluster resource
    #[arg(long, num_args = 0..=1, require_equals = true, overrides_with = "cluster", value_name = "NAME")]
    #[arg(default_missing_value = "kafka-cluster", value_parser = ["kafka-cluster"])]
    cluster: Option<String>,
    /// Transactional ID; * matches all transactional IDs
    #[arg(long, value_name = "ID")]
    transactional_id: Vec<String>,
    /// Delegation token ID; * matches all tokens
    #[arg(long, value_name = "ID")]
    delegation_token: Vec<String>,
    /// User principal, as the owner of delegation tokens
    #[arg(long, value_name = "TYPE:NAME")]
    user_principal: Vec<String>,
    /// literal or prefixed. --list and --remove also accept any (both types) and match (all ACLs that apply
    /// to the name)
    #[arg(long, value_name = "TYPE", default_value = "literal", value_parser = model::pattern_type)]
    pub resource_pattern_type: i8,
    /// Operation, such as Read, Write, Describe or AlterConfigs
    #[arg(long, default_value = "All", value_parser = model::operation)]
    operation: Vec<i8>,
    /// Principal to allow, such as User:ada or User:*
    #[arg(long, value_name = "TYPE:NAME", conflicts_with = "list", value_parser = principal)]
    allow_principal: Vec<String>,
    /// Principal to deny
    #[arg(long, value_name = "TYPE:NAME", conflicts_with = "list", value_parser = principal)]
    deny_principal: Vec<String>,
    /// Host from which the principals are allowed
    #[arg(long, value_name = "ADDRESS", default_value = "*", conflicts_with = "list")]
    allow_host: Vec<String>,
    /// Host from which the principals are denied
    #[arg(long, value_name = "ADDRESS", default_value = "*", conflicts_with = "list")]
    deny_host: Vec<String>,
    /// Shorthand for a producer's ACLs: Write, Describe and Create on the topics
    #[arg(long, requires = "topic", conflicts_with_all = SHORTHAND_CONFLICTS)]
    producer: bool,
    /// With --producer: also IdempotentWrite on the cluster
    #[arg(long, requires = "producer")]
    idempotent: bool,
    /// Shorthand for a consumer's ACLs: Read and Describe on the topics, Read on the groups
    #[arg(long, requires_all = ["topic", "group"], conflicts_with_all = SHORTHAND_CONFLICTS)]
    consumer: bool,
}

/// Parses `TYPE:NAME`.
pub fn principal(text: &str) -> Result<String, &'static str> {
    text.contains(':').then(|| text.trim().to_owned()).ok_or("expected TYPE:NAME, such as User:ada")
}

impl AclOptions {
    /// The resource patterns that the options select.
    pub fn patterns(&self) -> BTreeSet<ResourcePattern> {
        let pattern_type = self.resource_pattern_type;
        let names_by_type = [
            (TOPIC, &self.topic),
            (GROUP, &self.group),
            (TRANSACTIONAL_ID, &self.transactional_id),
            (DELEGATION_TOKEN, &self.delegation_token),
            (USER, &self.user_principal),
        ];

        let mut all = BTreeSet::new();
        for (resource_type, names) in names_by_type {
            all.extend(names.iter().map(|name| ResourcePattern {
                resource_type,
                name: name.trim().into(),
                pattern_type,
            }));
        }

        if self.idempotent || (self.cluster.is_some() && pattern_type == LITERAL) {
            all.insert(ResourcePattern {
                resource_type: CLUSTER,
                name: "kafka-cluster".into(),
                pattern_type: LITERAL,
            });
        }

        all
    }

    /// The resource patterns with their entries. The entry sets are empty if no principal is specified.
    pub fn bindings(&self) -> Result<Bindings, UsageError> {
        let has_other_resources = self.cluster.is_some() || !self.transactional_id.is_empty();
        ensure_usage!(
            !self.consumer || self.producer || !has_other_resources,
            "--consumer applies only to topics and groups"
        );

        let mut all = Bindings::new();
        for pattern in self.patterns() {
            let operations = self.operations(pattern.resource_type);
            operations.iter().try_for_each(|operation| pattern.check(*operation)).map_err(UsageError)?;
            if !operations.is_empty() {
                all.insert(pattern, self.entries(&operations));
            }
        }

        ensure_usage!(!all.is_empty(), "specify a resource, such as --topic NAME, --group NAME or --cluster");
        Ok(all)
    }

    fn operations(&self, resource_type: i8) -> Vec<i8> {
        if !self.producer && !self.consumer {
            return self.operation.clone();
        }

        let roles: [(bool, i8, &[i8]); 5] = [
            (self.producer, TOPIC, &[WRITE, DESCRIBE, CREATE]),
            (self.producer, TRANSACTIONAL_ID, &[WRITE, DESCRIBE]),
            (self.idempotent, CLUSTER, &[IDEMPOTENT_WRITE]),
            (self.consumer, TOPIC, &[READ, DESCRIBE]),
            (self.consumer, GROUP, &[READ]),
        ];
        let matching = roles
            .into_iter()
            .filter(|(is_selected, applies_to, _)| *is_selected && *applies_to == resource_type);
        matching.flat_map(|(.., operations)| operations).copied().collect()
    }

    fn entries(&self, operations: &[i8]) -> BTreeSet<AccessControlEntry> {
        let mut all = BTreeSet::new();
        let permissions =
            [(ALLOW, &self.allow_principal, &self.allow_host), (DENY, &self.deny_principal, &self.deny_host)];
        for (permission, principals, hosts) in permissions {
            for (principal, host) in
                principals.iter().flat_map(|principal| hosts.iter().map(move |host| (principal, host.trim())))
            {
                let entry = |operation: &i8| AccessControlEntry {
                    principal: principal.as_str().into(),
                    host: host.into(),
                    operation: *operation,
                    permission,
                };
                all.extend(operations.iter().map(entry));
            }
        }

        all
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Command, FromArgMatches as _};

    use super::*;

    #[test]
    fn cluster_option_accepts_an_optional_name() {
        let selects_cluster = |line: &str| {
            let command =
                AclOptions::augment_args(Command::new("kafka-acls")).arg(Arg::new("list").long("list"));
            let args: Vec<_> = line.split(' ').map(Into::into).collect();
            let (matches, _) = crate::arguments::parse_args(command, &args).ok()?;
            Some(AclOptions::from_arg_matches(&matches).unwrap().cluster.is_some())
        };

        for line in
            ["--cluster", "--cluster=kafka-cluster", "--cluster prod", "--cluster --cluster --topic a"]
        {
            assert_eq!(selects_cluster(line), Some(true), "{line}");
        }
        assert_eq!((selects_cluster("--topic a"), selects_cluster("--cluster=false")), (Some(false), None));
    }
}
