//! Plans which tenant users and ACLs to revoke in Kafka, given the admission verdicts. A "recorded" user is
//! in the stored list of tenant users with access. Does no I/O.

use super::{
    admission::{AdmissionDecision, UserAdmission, is_read},
    grant_record::GrantRecord,
    record::RecordedUser,
};
use crate::{
    fault_injection::Bug,
    kafka::AclEntry,
    user::plan::{UserSettings, plain_name},
};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Resource, ResourceExt};
use ottla_api::KafkaUser;
use std::collections::{BTreeMap, BTreeSet};

/// The access to revoke.
#[derive(Default)]
pub struct RevocationPlan {
    /// The users to revoke: recorded users without an admitted resource, and other users with a revoked
    /// prefix.
    pub users_to_revoke: BTreeSet<String>,
    /// Users with a revoked prefix that only have delegation tokens.
    pub token_owners: BTreeSet<String>,
    /// The ACLs to delete from users that otherwise keep their access.
    pub forbidden_acls: Vec<ForbiddenAcls>,
    /// Terminating resources whose user has access and is not recorded, by qualified name.
    pub unrecorded: BTreeSet<String>,
}

/// The ACLs that one user may not have.
pub struct ForbiddenAcls {
    /// Its `KafkaUser`.
    pub resource: ObjectReference,
    /// Its name in Kafka.
    pub username: String,
    /// Never empty.
    pub entries: Vec<AclEntry>,
}

/// The input of the plan.
pub struct RevocationPlanner<'a> {
    /// The input of the verdicts.
    pub admission: &'a UserAdmission<'a>,
    /// The verdicts by qualified name. Terminating resources have none.
    pub verdicts: &'a BTreeMap<String, AdmissionDecision>,
    /// The tenants' resources, including terminating ones.
    pub users: &'a [&'a KafkaUser],
    /// Names, without `CN=`, that never belong to a tenant.
    pub reserved_names: &'a BTreeSet<String>,
}

impl RevocationPlanner<'_> {
    /// Decides what to revoke. `is_watched` says whether the operator sees a namespace's resources.
    pub fn plan(&self, grants: &GrantRecord, is_watched: impl Fn(&str) -> bool) -> RevocationPlan {
        let UserAdmission { record, existing_users, .. } = self.admission;
        let active_users: Vec<_> =
            self.accepted_users().filter(|user| self.admission.has_access(user)).collect();
        let mut forbidden_acls: Vec<_> =
            active_users.iter().filter_map(|user| self.forbidden_acls_of(user)).collect();
        if grants.is_restored {
            forbidden_acls.extend(self.users.iter().filter_map(|user| self.obsolete_read_acls(user)));
        }

        let mut revoked_prefix_users = self.users_in_kafka();
        revoked_prefix_users
            .retain(|name| grants.has_revoked_prefix(plain_name(name)) && !record.0.contains_key(name));
        let (mut users_to_revoke, token_owners): (BTreeSet<_>, BTreeSet<_>) =
            revoked_prefix_users.into_iter().partition(|name| existing_users.has_access(name));

        let active_users: BTreeSet<_> = active_users.into_iter().map(KafkaUser::username).collect();
        let existing: BTreeSet<_> = self.users.iter().map(|user| user.qualified_name()).collect();
        for (name, user) in record.0.iter().filter(|(name, _)| !active_users.contains(*name)) {
            if user.deleted
                || existing.contains(&user.resource)
                || !self.may_still_exist(name, user, &is_watched)
            {
                users_to_revoke.insert(name.clone());
            }
        }

        let terminating = self.users.iter().filter(|user| user.metadata.deletion_timestamp.is_some());
        let unrecorded = terminating
            .filter(|user| {
                existing_users.has_access(&user.username()) && !record.0.contains_key(&user.username())
            })
            .map(|user| user.qualified_name());
        RevocationPlan { users_to_revoke, token_owners, forbidden_acls, unrecorded: unrecorded.collect() }
    }

    /// The users that keep access without a resource, by the name of their tenant.
    pub fn unmanaged_users(&self, plan: &RevocationPlan) -> BTreeMap<String, BTreeSet<String>> {
        let managed: BTreeSet<_> = self.accepted_users().map(KafkaUser::username).collect();

        let mut by_tenant = BTreeMap::<_, BTreeSet<_>>::new();
        for name in self.users_in_kafka() {
            let is_unmanaged = !managed.contains(&name) && !plan.users_to_revoke.contains(&name);
            if is_unmanaged && let Some(tenant) = self.admission.grants.tenant_of_name(plain_name(&name)) {
                by_tenant.entry(tenant.name_any()).or_default().insert(name);
            }
        }
        by_tenant
    }

    fn accepted_users(&self) -> impl Iterator<Item = &KafkaUser> {
        self.users.iter().copied().filter(|user| {
            !matches!(self.verdicts.get(&user.qualified_name()), None | Some(AdmissionDecision::Rejected(_)))
        })
    }

    fn users_in_kafka(&self) -> BTreeSet<String> {
        if Bug::RestoredUserForgotten.is_injected() {
            return BTreeSet::new();
        }
        let all = self.admission.existing_users.usernames().into_iter();
        all.filter(|name| !self.reserved_names.contains(plain_name(name))).map(str::to_owned).collect()
    }

    /// Whether a missing resource may not have been deleted: it is not re-applied yet after a restore, or its
    /// namespace is not watched.
    fn may_still_exist(&self, name: &str, user: &RecordedUser, is_watched: &impl Fn(&str) -> bool) -> bool {
        let UserAdmission { grants, existing_users, cluster_uid, .. } = self.admission;
        let namespace = user.resource.split('/').next().unwrap_or_default();
        let is_granted =
            grants.find(namespace, plain_name(name)).is_some() || grants.is_owner_ambiguous(plain_name(name));

        // A user that the backup lacks was revoked after the manifests were exported, so its certificates are
        // revoked again. But if there are ACLs for `User:*`, a valid user may have nothing but a certificate.
        let is_restored = user.cluster != *cluster_uid
            && (existing_users.has_access(name) || existing_users.has_access("*"));
        is_granted && (is_restored || !is_watched(namespace))
    }

    /// The read ACLs of a restored, unrecorded user on topics that are no longer shared with its tenant. Such
    /// a user is never admitted, but the ACLs must still be deleted.
    fn obsolete_read_acls(&self, user: &KafkaUser) -> Option<ForbiddenAcls> {
        if self.admission.record.0.contains_key(&user.username()) {
            return None;
        }

        let mut forbidden = self.forbidden_acls_of(user)?;
        let desired = UserSettings::of(user).acls;
        forbidden.entries.retain(|entry| is_read(entry) && desired.contains(entry));
        (!forbidden.entries.is_empty()).then_some(forbidden)
    }

    fn forbidden_acls_of(&self, user: &KafkaUser) -> Option<ForbiddenAcls> {
        let entries = self.admission.forbidden_acls(user);
        if entries.is_empty() {
            return None;
        }
        Some(ForbiddenAcls { resource: user.object_ref(&()), username: user.username(), entries })
    }
}
