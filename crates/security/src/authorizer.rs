//! The equivalent of Kafka's `StandardAuthorizer`: super users and cluster nodes have full access, and ACLs
//! decide for all other principals.

use std::collections::HashSet;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use ottla_client::pkix::subject::convert_legacy_format;
use ottla_common::clock;
use ottla_quorum::image::{AclRecords, SecurityImage};
use ottla_wire::acl::ALLOW;

use super::acls::Acls;
use super::audit;
use super::decision::{Client, MatchingRule, Purpose};
use super::{Operation, Principal, Resource, ResourceType, ViolationLog};

/// Authorizes requests by super users and ACLs.
#[derive(Debug)]
#[doc(alias = "StandardAuthorizer")]
pub struct Authorizer {
    super_users: HashSet<Principal>,
    /// `ottla.authorizer.denied.users`.
    denied_users: HashSet<Principal>,
    /// `allow.everyone.if.no.acl.found`.
    allows_without_acls: bool,
    acl_cache: ArcSwap<AclCache>,
    /// Set in permissive mode, which allows everything and records the would-be denials here.
    violations: Option<Arc<ViolationLog>>,
}

/// The ACL index, and the records that it was built from.
#[derive(Debug, Default)]
struct AclCache {
    records: Arc<AclRecords>,
    acls: Acls,
}

fn warn_if_not_canonical(principal: &str, place: &str) {
    if let Some(name) = principal.strip_prefix("User:").and_then(convert_legacy_format) {
        let principal = principal.replace(char::is_control, "?");
        let name = name.replace(char::is_control, "?");
        tracing::warn!("{principal} in {place} cannot match a certificate subject: use User:{name}");
    }
}

impl Authorizer {
    /// Creates an authorizer from `super.users` and `allow.everyone.if.no.acl.found`.
    pub fn new(super_users: impl IntoIterator<Item = Principal>, allows_without_acls: bool) -> Self {
        Self {
            super_users: super_users.into_iter().collect(),
            denied_users: HashSet::new(),
            allows_without_acls,
            acl_cache: ArcSwap::default(),
            violations: None,
        }
    }

    pub(super) fn from_config(
        settings: &ottla_config::AuthorizerConfig,
        violations: &Arc<ViolationLog>,
    ) -> Self {
        settings.super_users.iter().for_each(|user| warn_if_not_canonical(user, "super.users"));
        let super_users = settings.super_users.iter().filter_map(|user| Principal::parse(user));
        let violations = settings.is_permissive.then(|| Arc::clone(violations));
        let denied_users = settings.denied_users.iter().filter_map(|user| Principal::parse(user)).collect();
        Self { violations, denied_users, ..Self::new(super_users, settings.allows_without_acls) }
    }

    /// The index of this image's ACLs. The first call after a change rebuilds it.
    fn cached_acls(&self, security: &Arc<SecurityImage>) -> Guard<Arc<AclCache>> {
        let cache = self.acl_cache.load();
        if Arc::ptr_eq(&cache.records, &security.acls) {
            return cache;
        }

        let records = Arc::clone(&security.acls);
        let new_allow_acls = records
            .iter()
            .filter(|(id, record)| record.permission_type == ALLOW && !cache.records.contains_key(*id));
        for principal in new_allow_acls.map(|(_, record)| &*record.principal).collect::<HashSet<_>>() {
            warn_if_not_canonical(principal, "an ACL");
        }

        let acls = Acls::from_records(records.values());
        let cache = Arc::new(AclCache { records, acls });
        self.acl_cache.store(Arc::clone(&cache));
        Guard::from_inner(cache)
    }

    fn is_super_user(&self, principal: &Principal) -> bool {
        principal.is_node() || self.super_users.contains(principal)
    }

    /// Like [`Self::allows`], but for use before the node has loaded the ACLs.
    pub fn allows_before_loading(
        &self,
        client: Client<'_>,
        operation: Operation,
        resource: Resource<'_>,
        purpose: Purpose,
    ) -> bool {
        if self.violations.is_some() {
            return true;
        }

        let rule = if self.is_super_user(client.principal) {
            MatchingRule::SuperUser
        } else {
            MatchingRule::NotLoaded
        };
        audit::log_decision(client, operation, resource, &rule, purpose);
        rule.allows()
    }

    fn find_rule<'a>(
        &self,
        acls: &'a Acls,
        client: Client<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> MatchingRule<'a> {
        if self.is_super_user(client.principal) {
            return MatchingRule::SuperUser;
        }
        if self.denied_users.contains(client.principal) {
            return MatchingRule::DeniedUser;
        }

        match acls.deciding_entry(client.principal, client.address, operation, resource) {
            Some(entry) => MatchingRule::Acl(entry),
            None => MatchingRule::NoAcl { allows: self.allows_without_acls && !acls.has_any(resource) },
        }
    }

    /// Whether the client may perform `operation` on `resource`. `security` must be the latest metadata.
    pub fn allows(
        &self,
        security: &Arc<SecurityImage>,
        client: Client<'_>,
        operation: Operation,
        resource: Resource<'_>,
        purpose: Purpose,
    ) -> bool {
        let cache = self.cached_acls(security);
        let rule = self.find_rule(&cache.acls, client, operation, resource);

        if let Some(violations) =
            self.violations.as_ref().filter(|_| !rule.allows() && purpose != Purpose::BroadPermission)
        {
            if purpose == Purpose::Access
                && violations.record_denial(client.principal, operation, resource, clock::monotonic())
            {
                audit::log_unenforced_denial(client, operation, resource, &rule);
            }
            return true;
        }

        audit::log_decision(client, operation, resource, &rule, purpose);
        rule.allows()
    }

    /// Whether the client may perform `operation` on at least one resource of the type.
    pub fn allows_any_resource(
        &self,
        security: &Arc<SecurityImage>,
        client: Client<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        let cache = self.cached_acls(security);
        // Like Kafka, check a placeholder name first, which covers super users and wildcard ACLs.
        let placeholder = match kind {
            ResourceType::Group => Resource::Group("hardcode"),
            ResourceType::TransactionalId => Resource::TransactionalId("hardcode"),
            _ => Resource::Topic("hardcode"),
        };

        // Permissive mode records the denial later, when the client accesses a specific resource.
        self.violations.is_some()
            || self.find_rule(&cache.acls, client, operation, placeholder).allows()
            || (!self.denied_users.contains(client.principal)
                && cache.acls.allows_any_resource(client.principal, client.address, operation, kind))
    }
}
