//! What the verdicts about tenants' resources mean for the users in Kafka. Pure.

use super::{
    admission::{UserAdmission, UserVerdict, is_read},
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

/// The access to take away.
#[derive(Default)]
pub struct RevocationPlan {
    /// Recorded users without an admitted resource, and other users under a prefix that has ended.
    pub stale: BTreeSet<String>,
    /// Names under a prefix that has ended that have nothing but delegation tokens.
    pub token_owners: BTreeSet<String>,
    /// The ACLs that users are to lose without being revoked.
    pub forbidden: Vec<ForbiddenAcls>,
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
pub struct TenantSurvey<'a> {
    /// The input of the verdicts.
    pub admission: &'a UserAdmission<'a>,
    /// The verdicts by qualified name. Terminating resources have none.
    pub verdicts: &'a BTreeMap<String, UserVerdict>,
    /// The tenants' resources, including terminating ones.
    pub users: &'a [&'a KafkaUser],
    /// Names, without `CN=`, that never belong to a tenant.
    pub protected: &'a BTreeSet<String>,
}

impl TenantSurvey<'_> {
    /// Decides what to revoke. `is_watched` says whether the operator sees a namespace's resources.
    pub fn plan(&self, grants: &GrantRecord, is_watched: impl Fn(&str) -> bool) -> RevocationPlan {
        let UserAdmission { record, present, .. } = self.admission;
        let backed: Vec<_> = self.accepted().filter(|user| self.admission.has_access(user)).collect();
        let mut forbidden: Vec<_> = backed.iter().filter_map(|user| self.forbidden(user)).collect();
        if grants.is_restored {
            forbidden.extend(self.users.iter().filter_map(|user| self.unshared(user)));
        }

        let mut ended = self.users_in_kafka();
        ended.retain(|name| grants.has_ended(plain_name(name)) && !record.0.contains_key(name));
        let (mut stale, token_owners): (BTreeSet<_>, BTreeSet<_>) =
            ended.into_iter().partition(|name| present.has_access(name));

        let backed: BTreeSet<_> = backed.into_iter().map(KafkaUser::username).collect();
        let existing: BTreeSet<_> = self.users.iter().map(|user| user.qualified_name()).collect();
        for (name, user) in record.0.iter().filter(|(name, _)| !backed.contains(*name)) {
            if user.deleted || existing.contains(&user.resource) || !self.may_return(name, user, &is_watched)
            {
                stale.insert(name.clone());
            }
        }

        let terminating = self.users.iter().filter(|user| user.metadata.deletion_timestamp.is_some());
        let unrecorded = terminating
            .filter(|user| present.has_access(&user.username()) && !record.0.contains_key(&user.username()))
            .map(|user| user.qualified_name());
        RevocationPlan { stale, token_owners, forbidden, unrecorded: unrecorded.collect() }
    }

    /// The users that keep access without a resource, by the name of their tenant.
    pub fn unmanaged(&self, plan: &RevocationPlan) -> BTreeMap<String, BTreeSet<String>> {
        let managed: BTreeSet<_> = self.accepted().map(KafkaUser::username).collect();

        let mut by_tenant = BTreeMap::<_, BTreeSet<_>>::new();
        for name in self.users_in_kafka() {
            let is_unmanaged = !managed.contains(&name) && !plan.stale.contains(&name);
            if is_unmanaged && let Some(tenant) = self.admission.grants.tenant_of_name(plain_name(&name)) {
                by_tenant.entry(tenant.name_any()).or_default().insert(name);
            }
        }
        by_tenant
    }

    fn accepted(&self) -> impl Iterator<Item = &KafkaUser> {
        self.users.iter().copied().filter(|user| {
            !matches!(self.verdicts.get(&user.qualified_name()), None | Some(UserVerdict::Rejected(_)))
        })
    }

    fn users_in_kafka(&self) -> BTreeSet<String> {
        if Bug::RestoredUserForgotten.is_injected() {
            return BTreeSet::new();
        }
        let all = self.admission.present.usernames().into_iter();
        all.filter(|name| !self.protected.contains(plain_name(name))).map(str::to_owned).collect()
    }

    /// Whether a missing resource is merely unseen: after a restore, or outside the watched namespaces.
    fn may_return(&self, name: &str, user: &RecordedUser, is_watched: &impl Fn(&str) -> bool) -> bool {
        let UserAdmission { grants, present, cluster_uid, .. } = self.admission;
        let namespace = user.resource.split('/').next().unwrap_or_default();
        let is_granted =
            grants.find(namespace, plain_name(name)).is_some() || grants.is_undecided(plain_name(name));

        // A user that the backup lacks was revoked after the export, so its certificates are revoked again.
        // With ACLs for `User:*`, a certificate can be all that a user needs.
        let is_restored =
            user.cluster != *cluster_uid && (present.has_access(name) || present.has_access("*"));
        is_granted && (is_restored || !is_watched(namespace))
    }

    /// A restored user that the record lacks is never admitted while it asks for a topic that is no longer
    /// shared. It loses those ACLs all the same.
    fn unshared(&self, user: &KafkaUser) -> Option<ForbiddenAcls> {
        if self.admission.record.0.contains_key(&user.username()) {
            return None;
        }

        let mut forbidden = self.forbidden(user)?;
        let wanted = UserSettings::of(user).acls;
        forbidden.entries.retain(|entry| is_read(entry) && wanted.contains(entry));
        (!forbidden.entries.is_empty()).then_some(forbidden)
    }

    fn forbidden(&self, user: &KafkaUser) -> Option<ForbiddenAcls> {
        let entries = self.admission.forbidden_acls(user);
        if entries.is_empty() {
            return None;
        }
        Some(ForbiddenAcls { resource: user.object_ref(&()), username: user.username(), entries })
    }
}
