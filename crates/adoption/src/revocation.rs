//! Finds the ACLs and passwords that were revoked while Strimzi's user operator was stopped. Nothing else
//! would delete them: Strimzi's KafkaUsers have no finalizer, and Ottla's remove only what they have created.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ottla_api::KafkaUser;
use ottla_api::user::{AclRule, AuthenticationType};
use ottla_wire::acl::ALLOW;

use crate::members::TopicsAndUsers;
use crate::platform::AclBinding;
use crate::strimzi_users::StrimziUsers;

/// The ACLs and SCRAM credentials in Kafka that no KafkaUser declares.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Revocation {
    /// The ACLs to delete.
    pub acls: Vec<AclBinding>,
    /// The users whose SCRAM-SHA-512 credential is to be deleted.
    pub scram_users: Vec<String>,
    /// The principals that keep undeclared access, because it is a deny ACL or is not known to be managed by
    /// Strimzi.
    pub retained_principals: BTreeSet<String>,
}

impl Revocation {
    /// `acls` and `passwords` are all ACLs and all SCRAM-SHA-512 users in Kafka.
    pub fn new(
        strimzi_users: &StrimziUsers,
        resources: &TopicsAndUsers,
        acls: Vec<AclBinding>,
        passwords: Vec<String>,
    ) -> Self {
        let mut users = BTreeMap::<String, Vec<&KafkaUser>>::new();
        for user in resources.users() {
            users.entry(user.username()).or_default().push(user);
        }

        let mut revocation = Self::default();
        for acl in acls {
            let name = acl.principal.strip_prefix("User:").unwrap_or_default();
            let declared = users.get(name).into_iter().flatten().flat_map(|user| &user.spec.authorization);
            if declared.flat_map(|authorization| &authorization.acls).any(|rule| declares(rule, &acl)) {
                continue;
            }
            if acl.permission_type == ALLOW
                && strimzi_users.with_acls.contains(name.strip_prefix("CN=").unwrap_or(name))
            {
                revocation.acls.push(acl);
            } else {
                revocation.retained_principals.insert(acl.principal);
            }
        }

        for name in passwords {
            // Deleting a user's Secret is how a password is rotated in Strimzi.
            let is_declared = users.get(&name).into_iter().flatten().any(|user| has_password(user));
            if is_declared && !resources.users_without_password.contains(&name) {
                continue;
            }
            if strimzi_users.with_acls.contains(&name) || strimzi_users.without_acls.contains(&name) {
                revocation.scram_users.push(name);
            } else {
                revocation.retained_principals.insert(format!("User:{name}"));
            }
        }
        revocation
    }
}

fn has_password(user: &KafkaUser) -> bool {
    let type_ = user.spec.authentication.as_ref().map(|auth| auth.type_);
    matches!(type_, Some(AuthenticationType::ScramSha512 | AuthenticationType::ScramSha256))
}

fn declares(rule: &AclRule, acl: &AclBinding) -> bool {
    // An IPv6 address has several spellings.
    let is_same_address =
        rule.host.parse::<IpAddr>().is_ok_and(|address| acl.host.parse::<IpAddr>() == Ok(address));

    rule.type_.code() == acl.permission_type
        && rule.resource.type_.code() == acl.resource_type
        && rule.resource.name() == acl.resource_name
        && rule.resource.pattern_type.code() == acl.pattern_type
        && (rule.host == acl.host || is_same_address)
        && rule.operations.iter().any(|operation| operation.code() == acl.operation)
}

#[cfg(test)]
mod tests {
    use ottla_wire::acl::LITERAL;
    use serde_json::{Value, json};

    use super::*;

    fn write_acl(user: &str, topic: &str) -> AclBinding {
        AclBinding {
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            resource_type: 2,
            resource_name: topic.to_owned(),
            pattern_type: LITERAL,
            operation: 4,
            permission_type: ALLOW,
        }
    }

    fn reconciled_user(name: &str, spec: &Value) -> Value {
        json!({"metadata": {"name": name}, "spec": spec, "status": {"conditions": [{"type": "Ready"}]}})
    }

    /// Only `ada` is left, with a password and a Write ACL on `orders`.
    fn only_ada() -> TopicsAndUsers {
        let acl = json!({"resource": {"type": "topic", "name": "orders"}, "operations": ["Write"]});
        let spec = json!({
            "cluster": "demo",
            "authentication": {"type": "scram-sha-512"},
            "authorization": {"type": "simple", "acls": [acl]},
        });
        let ada = KafkaUser::new("ada", serde_json::from_value(spec).unwrap());
        TopicsAndUsers { new_users: vec![ada], ..TopicsAndUsers::default() }
    }

    #[test]
    fn revokes_deleted_users_removed_acls_and_a_previous_principal() {
        let mut old = StrimziUsers::default();
        old.add(&["ada", "bob"].map(|name| reconciled_user(name, &json!({"authorization": {}}))));
        let removed =
            vec![write_acl("ada", "ledger"), write_acl("CN=ada", "orders"), write_acl("bob", "orders")];
        let acls = [vec![write_acl("ada", "orders")], removed.clone()].concat();

        assert_eq!(
            Revocation::new(&old, &only_ada(), acls, vec!["ada".to_owned(), "bob".to_owned()]),
            Revocation {
                acls: removed,
                scram_users: vec!["bob".to_owned()],
                retained_principals: BTreeSet::new()
            }
        );
    }

    #[test]
    fn deny_acls_and_access_that_strimzi_did_not_manage_are_kept_and_listed() {
        let mut old = StrimziUsers::default();
        old.add(&[
            reconciled_user("ada", &json!({"authorization": {}})),
            reconciled_user("bob", &json!({})),
            json!({"metadata": {"name": "eve"}, "spec": {"authorization": {}}}),
        ]);
        let deny = AclBinding { permission_type: 2, ..write_acl("ada", "orders") };
        let acls = vec![deny, write_acl("bob", "orders"), write_acl("eve", "orders")];

        let retained_principals = ["ada", "bob", "eve", "max"].map(|name| format!("User:{name}")).into();
        assert_eq!(
            Revocation::new(&old, &only_ada(), acls, vec!["max".to_owned()]),
            Revocation { retained_principals, ..Revocation::default() }
        );
    }

    #[test]
    fn a_paused_user_keeps_the_acls_that_its_spec_lacks() {
        let status = json!({"conditions": [{"type": "ReconciliationPaused", "status": "True"}]});
        let mut old = StrimziUsers::default();
        old.add(&[json!({"metadata": {"name": "ada"}, "spec": {"authorization": {}}, "status": status})]);

        assert_eq!(
            Revocation::new(&old, &only_ada(), vec![write_acl("ada", "ledger")], Vec::new()),
            Revocation { retained_principals: ["User:ada".to_owned()].into(), ..Revocation::default() }
        );
    }

    #[test]
    fn revokes_a_password_whose_secret_was_deleted() {
        let mut old = StrimziUsers::default();
        old.add(&[reconciled_user("ada", &json!({}))]);
        let resources = TopicsAndUsers { users_without_password: ["ada".to_owned()].into(), ..only_ada() };
        assert_eq!(
            Revocation::new(&old, &resources, Vec::new(), vec!["ada".to_owned()]).scram_users,
            ["ada"]
        );
    }
}
