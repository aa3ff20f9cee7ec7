//! Admission checks for `KafkaUser`s outside the cluster's namespace. Each needs a grant: a `KafkaTenant`
//! that lists its namespace and whose prefix matches the user name. Does no I/O.
//!
//! A user whose name has no grant is rejected, and loses any access that it had. A user that has access and
//! then breaks another rule keeps the permitted part of that access. Its spec can then only narrow it.

use super::{record::TenantUserRecord, revocation_budget::RevocationBudget};
use crate::{
    context::tenants::{Readers, TenantsByTopic, UserCounts},
    kafka::AclEntry,
    ownership::{NoOwner, OwnerRecords},
    tenant::grants::Grants,
    user::{
        acl::{self, AclSet},
        owners,
        plan::{self, ExistingUsers, UserSettings},
        revocation,
        work::Restriction,
    },
};
use kube::ResourceExt;
use ottla_api::{
    KafkaTenant, KafkaUser,
    conditions::Outcome,
    reasons::{
        Reason,
        user::{AUTHORIZATION_NOT_ENFORCED, LIMIT_EXCEEDED, NOT_PERMITTED},
    },
};
use ottla_client::admin::RevocationList;
use ottla_wire::acl::{
    ALL, ALTER_CONFIGS, CLUSTER, DENY, DESCRIBE, GROUP, IDEMPOTENT_WRITE, LITERAL, READ, TOPIC,
    TRANSACTIONAL_ID,
};
use std::collections::{BTreeMap, BTreeSet};

/// The decision about one resource.
#[derive(Clone, Debug, PartialEq)]
pub enum AdmissionDecision {
    /// The spec is applied unchanged.
    Admitted,
    /// It keeps its credentials, with these ACLs and quotas instead of those in its spec.
    Restricted(Restriction),
    /// It has no access.
    Rejected(Outcome),
    /// The readers of topics are not known yet, so nothing changes.
    Pending,
    /// Several tenants claim its prefix and none is known to own it, so nothing changes.
    AmbiguousOwner(Outcome),
}

/// The input of the decisions about one cluster's users.
pub struct UserAdmission<'a> {
    /// The cluster's tenants.
    pub grants: &'a Grants,
    /// The user names of the resources in the cluster's own namespace, without `CN=`.
    pub reserved_names: BTreeSet<String>,
    /// The stored list of tenant users that have access.
    pub record: &'a TenantUserRecord,
    /// The UID of the `KafkaCluster`.
    pub cluster_uid: &'a str,
    /// The users that exist in Kafka.
    pub existing_users: &'a ExistingUsers<'a>,
    /// `spec.readers` of the cluster's topics.
    pub readers: Option<&'a Readers>,
    /// The revocation list. It is current if a user is waiting for its first certificate.
    pub revocation_list: &'a RevocationList,
}

/// The user count and quota totals of one tenant.
#[derive(Default)]
struct Allocation {
    users: i64,
    quotas: BTreeMap<&'static str, f64>,
}

/// A condition's reason and message.
type Problem = (Reason, String);

impl UserAdmission<'_> {
    /// Returns the decisions by qualified name, and each tenant's user count. Under a limit, users that
    /// already have access take priority, followed by the oldest.
    pub fn evaluate(
        &self,
        users: &[&KafkaUser],
        records: &mut OwnerRecords,
    ) -> (BTreeMap<String, AdmissionDecision>, UserCounts) {
        let mut decisions = BTreeMap::new();
        let mut candidates = Vec::new();
        for user in users {
            match self.tenant_of(user) {
                Ok(tenant) => candidates.push((*user, tenant)),
                Err(outcome) if self.grants.is_owner_ambiguous(&user.common_name()) => {
                    decisions.insert(user.qualified_name(), AdmissionDecision::AmbiguousOwner(outcome));
                }
                Err(outcome) => {
                    drop(decisions.insert(user.qualified_name(), AdmissionDecision::Rejected(outcome)));
                }
            }
        }

        decisions.extend(self.conflicts(&candidates, records));
        candidates.retain(|(user, _)| !decisions.contains_key(&user.qualified_name()));
        candidates.sort_by_cached_key(|(user, _)| {
            (!self.has_access(user), user.creation_timestamp(), user.qualified_name())
        });

        let mut allocations = BTreeMap::<_, Allocation>::new();
        for (user, tenant) in candidates.iter().filter(|(user, _)| self.has_access(user)) {
            let allocation = allocations.entry(tenant.name_any()).or_default();
            allocation.add(1, &self.existing_users.settings_of(&user.username()).quotas, &BTreeMap::new());
        }

        let mut budget = RevocationBudget::new(self.revocation_list, self.record);
        for (user, tenant) in candidates {
            let needs_revocation_entry = revocation::is_tls(user);
            let decision =
                if needs_revocation_entry && !budget.can_reserve(&user.username(), &tenant.spec.prefix) {
                    AdmissionDecision::Rejected(revocation_quota_exceeded(tenant))
                } else {
                    self.decide(user, tenant, allocations.entry(tenant.name_any()).or_default())
                };
            if needs_revocation_entry && !matches!(decision, AdmissionDecision::Rejected(_)) {
                budget.reserve(user.username());
            }
            decisions.insert(user.qualified_name(), decision);
        }
        (decisions, allocations.into_iter().map(|(tenant, allocation)| (tenant, allocation.users)).collect())
    }

    /// Whether this exact resource is recorded as having access.
    pub fn has_access(&self, user: &KafkaUser) -> bool {
        self.record.has_access(user, self.cluster_uid)
    }

    /// The allow ACLs that the user has in Kafka and may not have.
    pub fn forbidden_acls(&self, user: &KafkaUser) -> Vec<AclEntry> {
        let (Ok(tenant), Some(_)) = (self.tenant_of(user), self.readers) else { return Vec::new() };
        let current_acls = self.existing_users.settings_of(&user.username()).acls.into_iter();
        current_acls
            .filter(|entry| entry.permission != DENY && self.acl_violation(entry, user, tenant).is_some())
            .collect()
    }

    /// Rejects the resources that do not own their user name.
    fn conflicts(
        &self,
        candidates: &[(&KafkaUser, &KafkaTenant)],
        records: &mut OwnerRecords,
    ) -> Vec<(String, AdmissionDecision)> {
        let mut by_name = BTreeMap::<_, Vec<&KafkaUser>>::new();
        for &(user, _) in candidates {
            by_name.entry(user.username()).or_default().push(user);
        }

        let mut rejected = Vec::new();
        for (name, resources) in by_name {
            let owner = self.owner(&name, &resources, records);
            if let Ok(owner) = &owner {
                records.set_owner(&name, owner, resources.len() > 1);
            }
            for user in resources {
                let conflict = owners::conflict(user, &owner);
                rejected.extend(
                    conflict.map(|outcome| (user.qualified_name(), AdmissionDecision::Rejected(outcome))),
                );
            }
        }
        rejected
    }

    fn owner(&self, name: &str, resources: &[&KafkaUser], records: &OwnerRecords) -> Result<String, NoOwner> {
        // Ignore a recorded owner whose namespace is no longer part of the tenant.
        let recorded = records.owner(name).filter(|owner| {
            let namespace = owner.split_once('/').map(|(namespace, _)| namespace);
            namespace.is_none_or(|namespace| self.grants.find(namespace, plan::plain_name(name)).is_some())
        });
        let chosen =
            owners::choose(name, resources, recorded, |user| self.has_access(user), self.existing_users);

        // Rejecting the resource that has access would revoke the user.
        let current = resources.iter().find(|user| self.has_access(user));
        chosen.or_else(|no_owner| current.map(|user| user.qualified_name()).ok_or(no_owner))
    }

    fn tenant_of(&self, user: &KafkaUser) -> Result<&KafkaTenant, Outcome> {
        let namespace = user.namespace().unwrap_or_default();
        let name = user.common_name();
        let tenant = self.grants.find(&namespace, &name);
        let tenant = tenant.ok_or_else(|| self.grants.rejection(&namespace, &name, "spec.userName"))?;

        // Both forms count, because a listener may map a certificate's subject to the plain name.
        let owner = if self.grants.super_users.iter().any(|super_user| plan::plain_name(super_user) == name) {
            "a super user of the cluster"
        } else if self.reserved_names.contains(&name) {
            "a KafkaUser in the cluster's namespace"
        } else {
            return Ok(tenant);
        };

        let message = format!("spec.userName: {name} is {owner}; create the KafkaUser with another name");
        Err(Outcome::degraded(NOT_PERMITTED, message, false))
    }

    fn decide(
        &self,
        user: &KafkaUser,
        tenant: &KafkaTenant,
        allocation: &mut Allocation,
    ) -> AdmissionDecision {
        let desired = UserSettings::of(user);
        let has_access = self.has_access(user);
        let mut current = if has_access {
            self.existing_users.settings_of(&user.username())
        } else {
            UserSettings::default()
        };
        let mut acls = desired.acls.iter().chain(&current.acls);
        if self.readers.is_none()
            && acls.any(|entry| is_read(entry) && !entry.name.starts_with(&tenant.spec.prefix))
        {
            return AdmissionDecision::Pending;
        }

        let violation = |entry: &AclEntry| Some((NOT_PERMITTED, self.acl_violation(entry, user, tenant)?));
        let problem = (self.grants.suspension.clone().map(|message| (AUTHORIZATION_NOT_ENFORCED, message)))
            .or_else(|| desired.acls.iter().find_map(violation))
            .or_else(|| allocation.exceeded_limit(!has_access, &desired, &current, tenant));
        let Some((reason, message)) = problem else {
            allocation.add(i64::from(!has_access), &desired.quotas, &current.quotas);
            return AdmissionDecision::Admitted;
        };

        if !has_access {
            return AdmissionDecision::Rejected(Outcome::degraded(reason, message, false));
        }

        let is_permitted = |entry: &AclEntry| violation(entry).is_none();
        current.acls.retain(|entry| entry.permission == DENY || is_permitted(entry));
        // With allow.everyone.if.no.acl.found, deleting the last ACL of a resource would open it to all.
        let effect = if self.grants.suspension.is_some() {
            "changes to the user's ACLs and quotas are not applied"
        } else {
            narrow(&mut current.acls, &desired.acls, is_permitted);
            "the user gets no new access and keeps its quotas, but loses the access that its spec withdraws"
        };

        let outcome = Outcome::degraded(reason, format!("{message}. Until then, {effect}"), true);
        AdmissionDecision::Restricted(Restriction { outcome, acls: current.acls, quotas: current.quotas })
    }

    /// Why a user of this tenant may not have the ACL.
    fn acl_violation(&self, entry: &AclEntry, user: &KafkaUser, tenant: &KafkaTenant) -> Option<String> {
        let has_acl = || self.existing_users.has_acl(&user.username(), entry);
        let problem = acl_problem(entry, tenant, self.readers, has_acl)?;
        Some(format!("spec.authorization.acls: \"{}\" is not permitted: {problem}", acl::text(entry)))
    }
}

/// Applies the changes that withdraw access: removed allow ACLs, and new deny ACLs.
fn narrow(current: &mut AclSet, desired: &AclSet, is_permitted: impl Fn(&AclEntry) -> bool) {
    current.retain(|entry| entry.permission == DENY || desired.contains(entry));
    let denied = desired.iter().filter(|entry| entry.permission == DENY && is_permitted(entry));
    current.extend(denied.cloned());
}

/// Why a user of this tenant may not have the ACL. `has_acl` tells whether the user already has it in Kafka.
pub fn acl_problem(
    entry: &AclEntry,
    tenant: &KafkaTenant,
    readers: Option<&Readers>,
    has_acl: impl Fn() -> bool,
) -> Option<String> {
    let prefix = &tenant.spec.prefix;
    let name = tenant.name_any();
    let is_in = |list: &TenantsByTopic| list.get(&entry.name).is_some_and(|tenants| tenants.contains(&name));
    let is_shared = |readers: &Readers| is_in(&readers.granted) || (is_in(&readers.frozen) && has_acl());

    Some(match entry.resource_type {
        CLUSTER if entry.operation == IDEMPOTENT_WRITE => return None,
        CLUSTER => "a tenant may have only IdempotentWrite on the cluster".to_owned(),
        _ if is_read(entry) && readers.is_some_and(is_shared) => return None,
        _ if is_read(entry) && entry.name != "*" && !entry.name.starts_with(prefix) => {
            format!("the topic's owner must add {name} to spec.readers of its KafkaTopic")
        }
        _ if !entry.name.starts_with(prefix) => {
            format!("KafkaTenant {name} allows only names that start with {prefix}")
        }
        // A group's config names the topic for its dead-letter queue, and no ACL guards that write.
        GROUP if matches!(entry.operation, ALL | ALTER_CONFIGS) => {
            "a tenant may not change group configs; list the operations instead, such as Read".to_owned()
        }
        TOPIC | GROUP | TRANSACTIONAL_ID => return None,
        _ => "a tenant may not use this resource type".to_owned(),
    })
}

fn revocation_quota_exceeded(tenant: &KafkaTenant) -> Outcome {
    let message = format!(
        "spec.authentication: KafkaTenant {} has used its share of the certificate revocation list; reuse \
         the name of a deleted user, use a password, or ask the cluster's owner to rotate the clients CA",
        tenant.name_any()
    );
    Outcome::degraded(LIMIT_EXCEEDED, message, false)
}

/// Whether `spec.readers` can permit this ACL.
pub fn is_read(entry: &AclEntry) -> bool {
    (entry.resource_type, entry.pattern_type) == (TOPIC, LITERAL)
        && matches!(entry.operation, READ | DESCRIBE)
}

impl Allocation {
    /// Adds users, and replaces the quotas `before` with `after`.
    fn add(&mut self, users: i64, after: &BTreeMap<&'static str, f64>, before: &BTreeMap<&'static str, f64>) {
        self.users += users;
        let changes = after
            .iter()
            .map(|(key, value)| (key, *value))
            .chain(before.iter().map(|(key, value)| (key, -value)));
        changes.for_each(|(key, change)| *self.quotas.entry(key).or_default() += change);
    }

    /// The limit that a user would exceed by changing from `current` to `desired`. Only an increase can
    /// exceed a limit.
    #[expect(clippy::cast_precision_loss, reason = "Kafka stores quotas as doubles")]
    fn exceeded_limit(
        &self,
        is_new: bool,
        desired: &UserSettings,
        current: &UserSettings,
        tenant: &KafkaTenant,
    ) -> Option<Problem> {
        let name = tenant.name_any();
        let quota_limits = tenant.spec.quotas.unwrap_or_default();
        let user_limit_error = tenant.limits().users.filter(|limit| is_new && self.users >= *limit).map(|limit| {
            format!(
                "KafkaTenant {name} is limited to {limit} users; delete an unused one, or ask the cluster's \
                 owner to raise spec.limits.users"
            )
        });

        let quotas = [
            ("producerByteRate", plan::PRODUCER_BYTE_RATE, quota_limits.producer_byte_rate),
            ("consumerByteRate", plan::CONSUMER_BYTE_RATE, quota_limits.consumer_byte_rate),
        ];
        let quota_error = quotas.into_iter().find_map(|(field, key, limit)| {
            let limit = limit?;
            let rate_of = |rates: &BTreeMap<&str, f64>| rates.get(key).copied().unwrap_or(0.0);
            let increase = rate_of(&desired.quotas) - rate_of(&current.quotas);
            let fix = match desired.quotas.contains_key(key) {
                false => "so each user must set it",
                true if increase > 0.0 && rate_of(&self.quotas) + increase > limit as f64 => "so lower it",
                true => return None,
            };
            Some(format!(
                "spec.quotas.{field}: KafkaTenant {name} limits the sum over its users to {limit}, {fix}"
            ))
        });

        user_limit_error.or(quota_error).map(|message| (LIMIT_EXCEEDED, message))
    }
}

#[cfg(test)]
mod tests;
