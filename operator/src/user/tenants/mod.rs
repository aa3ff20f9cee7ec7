//! The extra reconciliation steps for tenant users, which are `KafkaUser`s outside the cluster's namespace. A
//! grant is a namespace's permission to use a `KafkaTenant`'s prefix. The tenant record is a ConfigMap that
//! lists the active (`granted`) and revoked (`withdrawn`) grants, and the users with access.
//!
//! Only users that pass `admission` are reconciled normally. Revocation never relies on a rejected or deleted
//! resource: every recorded user without an admitted resource is revoked.

mod admission;
mod grant_record;
mod plan;
mod record;
mod recovery;
mod revocation_budget;
mod view;

pub use admission::{acl_problem, is_read};

use self::{
    admission::{AdmissionDecision, UserAdmission},
    grant_record::GrantRecord,
    plan::{ForbiddenAcls, RevocationPlan, RevocationPlanner},
    record::{RecordLocation, RecordedUser, TenantRecord, TenantUserRecord},
    view::TenantView,
};
use super::{
    acl, finalizer,
    plan::{ExistingUsers, principal},
    reconcile::{UserInput, UserReconcileError, UserReconciler},
    revocation, status, tokens, tombstone,
    work::{CachedUser, UserAction, UserTask, has_credentials},
};
use crate::{
    context::{Context, report},
    fault_injection::Bug,
    ownership::{self, OwnedKind, OwnerRecords},
    tenant::{grants, withdrawals},
    triggers::ClusterKey,
};
use k8s_openapi::api::core::v1::Secret;
use kube::{ResourceExt, runtime::events::EventType};
use ottla_api::{KafkaUser, conditions::Outcome, reasons::events::ACL_REMOVED};
use ottla_client::admin::RevocationList;
use ottla_quorum::image::ConfigResource;
use ottla_wire::acl::DENY;
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, atomic::AtomicUsize},
};

/// The maximum number of users revoked per reconciliation, and of ACLs deleted per request.
const BATCH_SIZE: usize = 250;
/// The maximum number of events per reconciliation.
const MAX_EVENTS: usize = 10;

/// The state of a cluster's tenant users that is kept between reconciliations.
#[derive(Default)]
pub struct TenantUsers {
    /// The tenant record as last read or written.
    record: Option<TenantRecord>,
    /// The `KafkaCluster` under which the record was read.
    cluster_uid: Option<String>,
    /// `None` while the tenants or the cluster's metadata are unknown.
    plan: Option<RevocationPlan>,
    /// The revocation tombstones in Kafka for grants that are active again.
    obsolete_tombstones: Vec<ConfigResource>,
    /// The owners of prefixes, to be saved before a user gets access.
    pub prefix_owners: Option<OwnerRecords>,
    /// The owners of users, with the decisions about the tenants' resources.
    pub user_owners: Option<OwnerRecords>,
    /// The user names of the tenants' resources, including rejected ones.
    pub referenced_names: BTreeSet<String>,
}

/// The admission decisions by qualified name, or the reason why all tenant users must wait.
type AdmissionDecisions = Result<BTreeMap<String, AdmissionDecision>, Outcome>;

impl TenantUsers {
    /// Whether no record is cached.
    pub fn is_empty(&self) -> bool {
        self.record.is_none()
    }

    /// Whether [`Self::revoke`] has anything to do even if no user was admitted.
    pub fn has_work(&self) -> bool {
        let has_revoked_grants =
            self.record.as_ref().is_some_and(|record| !record.grants.withdrawn.is_empty());
        let has_forbidden = self.plan.as_ref().is_some_and(|plan| !plan.forbidden_acls.is_empty());
        has_revoked_grants
            || has_forbidden
            || self.pending_revocations().next().is_some()
            || !self.obsolete_tombstones.is_empty()
    }

    /// The user names that no resource may use until they are revoked.
    pub fn pending_revocations(&self) -> impl Iterator<Item = &String> {
        self.plan.iter().flat_map(|plan| plan.users_to_revoke.union(&plan.token_owners))
    }

    /// Returns the users to reconcile normally. Updates the status of the others, or finalizes them. A
    /// failure does not affect users in the cluster's namespace.
    pub async fn admit(
        &mut self,
        input: &UserInput,
        mut cached: HashMap<String, &mut CachedUser>,
        clients_ca: &mut Option<Secret>,
        context: &Context,
    ) -> (Vec<Arc<KafkaUser>>, Result<(), UserReconcileError>) {
        let (tenant_users, mut admitted): (Vec<_>, Vec<_>) =
            input.users.iter().cloned().partition(|user| user.belongs_to_tenant());
        // Drop the cached record if the cluster's UID has changed. A restore replaces the record, possibly
        // between two reconciliations.
        let cluster_uid = input.live_cluster().and_then(ResourceExt::uid);
        let record = self.record.take().filter(|_| cluster_uid.is_some() && cluster_uid == self.cluster_uid);
        let referenced_names = tenant_users.iter().map(|user| user.username()).collect();
        *self = Self { record, cluster_uid, referenced_names, ..Self::default() };

        let decisions = match self.evaluate_admission(input, clients_ca, context).await {
            Ok(decisions) => decisions,
            Err(error) => return (admitted, Err(error)),
        };

        let events = AtomicUsize::new(0);
        let mut result = Ok(());
        for user in tenant_users {
            let name = user.qualified_name();
            let Some(cached) = cached.remove(&name) else { continue };
            cached.has_recorded_certificate = self
                .record
                .as_ref()
                .is_some_and(|record| record.users.has_certificate(&revocation::subject(&user)));
            let user_result = match decisions.as_ref().map(|decisions| decisions.get(&name)) {
                _ if user.metadata.deletion_timestamp.is_some() => {
                    self.finalize_user(&user, cached, input, decisions.as_ref().err(), context).await
                }
                Ok(Some(AdmissionDecision::Admitted)) => {
                    cached.restriction = None;
                    admitted.push(user);
                    continue;
                }
                Ok(Some(AdmissionDecision::Restricted(restriction))) => {
                    cached.restriction = Some(restriction.clone());
                    admitted.push(user);
                    continue;
                }
                Ok(Some(AdmissionDecision::Rejected(outcome))) => {
                    status::reject(&user, cached, outcome, &events, context).await
                }
                Ok(Some(AdmissionDecision::AmbiguousOwner(outcome))) | Err(outcome) => {
                    status::report_waiting(&user, cached, outcome, &events, context).await
                }
                Ok(_) => Ok(()),
            };
            result = result.and(user_result);
        }
        (admitted, result)
    }

    async fn evaluate_admission(
        &mut self,
        input: &UserInput,
        clients_ca: &mut Option<Secret>,
        context: &Context,
    ) -> Result<AdmissionDecisions, UserReconcileError> {
        let key = &input.key;
        let Some(cluster) = input.live_cluster() else { return Ok(Err(key.not_found_for_member())) };
        let Some(tenants) = context.tenants.for_cluster(key) else {
            return Ok(Err(grants::tenants_unknown(key)));
        };
        if self.load_record(key, context).await?.is_empty()
            && tenants.is_empty()
            && self.referenced_names.is_empty()
        {
            context.tenants.set_user_counts(key, BTreeMap::new());
            context.tenants.set_unmanaged_users(key, BTreeMap::new());
            return Ok(Ok(BTreeMap::new()));
        }
        let Some(image) =
            context.metadata.image(key).filter(|image| !ownership::is_restoring(cluster, image))
        else {
            return Ok(Err(key.not_ready("is not ready yet")));
        };

        let view = TenantView::new(input, cluster, tenants, &image);
        match self.update_recorded_grants(&view, context).await {
            Ok(None) => {}
            Ok(Some(blocker)) => return Ok(Err(blocker)),
            // If the ConfigMap is too large to write, continue with the revocations that shrink it.
            Err(UserReconcileError::Write(error)) if error.rejection_message().is_some() => {
                tracing::warn!(cluster = key.name, %error, "failed to record tenant grants; will retry");
            }
            Err(error) => return Err(error),
        }

        let record = self.load_record(key, context).await?;
        let revocation_list = view.revocation_list(&record.users, clients_ca, context).await?;
        Ok(Ok(self.decide(view, &revocation_list, context)))
    }

    /// Updates the record to the current grants. If that is not safe yet, returns the reason why all tenant
    /// users must wait.
    async fn update_recorded_grants(
        &mut self,
        view: &TenantView<'_>,
        context: &Context,
    ) -> Result<Option<Outcome>, UserReconcileError> {
        // `restore cluster` can change the record while the KafkaCluster waits for its CAs.
        self.record.take_if(|record| !record.is_empty() && record.grants.cluster != view.cluster_uid);

        let key = view.key;
        let record = self.load_record(key, context).await?;
        let grants = view.next_grants(&record.grants);
        if grants == record.grants || (grants.is_empty() && record.is_empty()) {
            return Ok(None);
        }

        let is_new_cluster =
            grants.cluster != record.grants.cluster || grants.cluster_id != record.grants.cluster_id;
        if is_new_cluster || !grants.withdrawn.is_empty() {
            if finalizer::is_crd_or_namespace_terminating(&key.namespace, context).await? {
                return Ok(Some(key.not_ready("is being deleted")));
            }
            // Users without a `KafkaUser` cannot be re-created, so never revoke a grant based on a stale
            // watch cache.
            if !view.is_current(context).await? {
                return Ok(Some(grants::tenants_unknown(key)));
            }
        }

        let unchecked: Vec<_> = if is_new_cluster {
            grants.granted.union(&grants.withdrawn).cloned().collect()
        } else {
            grants.granted.difference(&record.grants.granted).cloned().collect()
        };
        let mut users = record.users.clone();
        if !Bug::RestoredUserForgotten.is_injected() {
            view.recovery(&record.grants).run(&mut users, &unchecked, key, context).await?;
        }
        self.update_record(key, |record| *record = TenantRecord { users, grants }, context).await?;
        Ok(None)
    }

    /// Returns the admission decisions, and stores the revocation plan and the owners for the later steps.
    fn decide(
        &mut self,
        view: TenantView<'_>,
        revocation_list: &RevocationList,
        context: &Context,
    ) -> BTreeMap<String, AdmissionDecision> {
        let Some(record) = &self.record else { return BTreeMap::new() };
        let readers = context.tenants.readers(view.key);
        let admission = UserAdmission {
            grants: &view.grants,
            cluster_uid: &view.cluster_uid,
            reserved_names: view.reserved_names.clone(),
            record: &record.users,
            existing_users: &view.existing_users,
            readers: readers.as_deref(),
            revocation_list,
        };
        let live_users: Vec<_> =
            view.users.iter().copied().filter(|user| user.metadata.deletion_timestamp.is_none()).collect();
        let mut owners = OwnerRecords::read(OwnedKind::User, view.image);
        let (decisions, counts) = admission.evaluate(&live_users, &mut owners);

        let planner = RevocationPlanner {
            admission: &admission,
            verdicts: &decisions,
            users: &view.users,
            reserved_names: &view.reserved_names,
        };
        let plan = planner.plan(&record.grants, |namespace| context.tenants.is_watched(namespace));
        context.tenants.set_user_counts(view.key, counts);
        context.tenants.set_unmanaged_users(view.key, planner.unmanaged_users(&plan));

        // The record can also contain inactive grants, such as those of a prefix whose owner is ambiguous.
        let active_grants = GrantRecord::default().updated_to(&view.grants).granted;
        self.obsolete_tombstones = withdrawals::obsolete_tombstones(&active_grants, view.image);
        self.plan = Some(plan);
        self.user_owners = Some(owners);
        self.prefix_owners = Some(view.grants.owners);
        decisions
    }

    /// Removes a deleted resource's finalizer once its user is revoked, or immediately if its cluster,
    /// namespace or CRD is being deleted.
    async fn finalize_user(
        &mut self,
        user: &KafkaUser,
        cached: &mut CachedUser,
        input: &UserInput,
        blocker: Option<&Outcome>,
        context: &Context,
    ) -> Result<(), UserReconcileError> {
        if !cached.has_finalizer {
            return Ok(());
        }
        let name = user.qualified_name();
        if input.live_cluster().is_none()
            && !finalizer::is_crd_or_namespace_terminating(&input.key.namespace, context).await?
        {
            let mark = |record: &mut TenantRecord| {
                record
                    .users
                    .0
                    .values_mut()
                    .filter(|entry| entry.resource == name)
                    .for_each(|entry| entry.deleted = true);
            };
            self.update_record(&input.key, mark, context).await?;
        }
        if finalizer::is_crd_or_namespace_terminating(&user.namespace().unwrap_or_default(), context).await? {
            return finalizer::remove_finalizer(user, cached, context).await;
        }

        let is_unrecorded = self
            .record
            .as_ref()
            .is_some_and(|record| record.users.0.values().all(|entry| entry.resource != name));
        if is_unrecorded || input.live_cluster().is_none() {
            if self.may_keep_access(&name, cached) && !Bug::RestoredUserForgotten.is_injected() {
                recovery::record_deleted_user(user, &cached.status, &input.key, context).await?;
            }
            finalizer::delete_secret(user, context).await?;
            return finalizer::remove_finalizer(user, cached, context).await;
        }

        let Some(blocker) = blocker else { return Ok(()) };
        let single_user_input = input.with_users(vec![Arc::new(user.clone())]);
        status::report_blocked_deletions(&single_user_input, blocker, [(name, cached)].into(), context).await
    }

    /// Whether a deleted resource's user may still have access, but is not in the record and so would not be
    /// revoked.
    fn may_keep_access(&self, resource: &str, cached: &CachedUser) -> bool {
        has_credentials(&cached.status)
            && self.plan.as_ref().is_none_or(|plan| plan.unrecorded.contains(resource))
    }

    /// Records the users that are about to get access or a certificate. If the write fails, their tasks fail
    /// too.
    pub async fn record_users(&mut self, reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
        let cluster = reconciler.input.cluster.as_ref().and_then(ResourceExt::uid).unwrap_or_default();
        let mut changed = BTreeMap::new();
        let mut missing_revocations = Vec::new();
        for task in
            tasks.iter().filter(|task| task.user.belongs_to_tenant() && task.action == UserAction::Apply)
        {
            let old = self.record.as_ref().and_then(|record| record.users.0.get(&task.username));
            if old.is_none_or(|entry| entry.cluster != cluster) {
                missing_revocations.extend(revocation::entry_missing_after_restore(reconciler, task));
            }
            let new = RecordedUser {
                resource: task.user.qualified_name(),
                uid: task.user.uid().unwrap_or_default(),
                cluster: cluster.clone(),
                deleted: false,
                deleted_at: None,
                expires: old.and_then(|entry| entry.expires).max(task.not_after.map(|time| time.as_second())),
            };
            changed.extend((old != Some(&new)).then(|| (task.username.clone(), new)));
        }
        if changed.is_empty() {
            return;
        }

        let add = |record: &mut TenantRecord| {
            for (name, new) in &changed {
                let expires = record.users.0.get(name).and_then(|entry| entry.expires).max(new.expires);
                record.users.0.insert(name.clone(), RecordedUser { expires, ..new.clone() });
            }
        };
        let mut result = revocation::restore_entries(reconciler, missing_revocations).await;
        if result.is_ok() {
            result = self.update_record(&reconciler.input.key, add, reconciler.context).await;
        }
        if let Err(error) = result {
            for task in tasks.iter_mut().filter(|task| changed.contains_key(&task.username)) {
                task.record_failure(UserReconcileError::TenantRecord(error.to_string()));
            }
        }
    }

    /// Applies the revocation plan. Returns whether admission must be evaluated again.
    ///
    /// # Errors
    /// Kafka or the API server does not respond.
    pub async fn revoke(
        &mut self,
        reconciler: &UserReconciler<'_>,
        existing_users: &ExistingUsers<'_>,
    ) -> Result<bool, UserReconcileError> {
        let key = &reconciler.input.key;
        let context = reconciler.context;
        let Some((plan, record)) = self.plan.as_ref().zip(self.record.as_ref()) else { return Ok(false) };
        // Delete forbidden ACLs here, because a tenant could block its user's normal reconciliation.
        delete_forbidden_acls(reconciler, &plan.forbidden_acls).await?;
        withdrawals::delete_tombstones(&self.obsolete_tombstones, &reconciler.admin).await?;

        // Grants and resources also disappear with the cluster's namespace or the CRD.
        if (plan.users_to_revoke.is_empty() && record.grants.withdrawn.is_empty())
            || finalizer::is_crd_or_namespace_terminating(&key.namespace, context).await?
            || finalizer::is_crd_deleted(finalizer::CRD, context).await?
            || finalizer::is_crd_deleted("kafkatenants.ottla.dev", context).await?
        {
            return Ok(false);
        }

        withdrawals::write_tombstones(&record.grants.withdrawn, &reconciler.image, &reconciler.admin).await?;
        if !plan.users_to_revoke.is_empty() {
            let batch = plan.users_to_revoke.iter().take(BATCH_SIZE).cloned().collect();
            return self.revoke_users(batch, reconciler, existing_users).await;
        }
        if !tokens::expire(reconciler, &plan.token_owners).await?.is_empty() {
            return Ok(false);
        }

        let finish = |record: &mut TenantRecord| {
            record.grants.withdrawn.clear();
            record.grants.revoked_prefixes.clear();
        };
        self.update_record(key, finish, context).await.map(|()| true)
    }

    /// Removes ACLs, passwords, quotas, certificates and tokens. Returns whether any user was fully revoked.
    async fn revoke_users(
        &mut self,
        batch: Vec<String>,
        reconciler: &UserReconciler<'_>,
        existing_users: &ExistingUsers<'_>,
    ) -> Result<bool, UserReconcileError> {
        let key = &reconciler.input.key;
        let record = &self.load_record(key, reconciler.context).await?.users;
        // Revoke the certificates of unrecorded users first, because only their ACLs reveal the subjects.
        // Their expiry is unknown.
        let subjects: Vec<_> = batch
            .iter()
            .filter(|name| !record.0.contains_key(*name) && is_valid_user_subject(name))
            .map(|name| (name.clone(), i64::MAX))
            .collect();
        revocation::revoke_subjects(reconciler, subjects).await?;

        let users: Vec<_> =
            batch.iter().map(|name| placeholder_user(key, name, record, existing_users)).collect();
        let (revoked, failure) = tombstone::remove_from_kafka(reconciler, &users, existing_users).await;
        let mut names: BTreeSet<_> = revoked.into_iter().map(KafkaUser::username).collect();
        let certificates: Vec<_> =
            names.iter().filter_map(|name| Some((name.clone(), record.0.get(name)?.expires?))).collect();
        revocation::revoke_subjects(reconciler, certificates).await?;

        let unfinished = tokens::expire(reconciler, &names).await?;
        names.retain(|name| !unfinished.contains(name));
        self.update_record(
            key,
            |record| record.users.0.retain(|name, _| !names.contains(name)),
            reconciler.context,
        )
        .await?;
        for name in &names {
            tracing::info!(user = name, cluster = key.name, "revoked the access of a tenant's user");
        }
        failure.map_or(Ok(!names.is_empty()), Err)
    }

    async fn load_record(
        &mut self,
        key: &ClusterKey,
        context: &Context,
    ) -> Result<&TenantRecord, kube::Error> {
        if self.record.is_none() {
            self.record = Some(TenantRecord::read(&RecordLocation::of_cluster(key), context).await?);
        }
        Ok(self.record.get_or_insert_default())
    }

    async fn update_record(
        &mut self,
        key: &ClusterKey,
        change: impl FnOnce(&mut TenantRecord),
        context: &Context,
    ) -> Result<(), UserReconcileError> {
        let mut record = self.load_record(key, context).await?.clone();
        change(&mut record);
        // A write can succeed without a response, so the record is read again after a failure.
        if self.record.take().as_ref() != Some(&record) {
            record.save(&RecordLocation::of_cluster(key), context).await?;
        }
        self.record = Some(record);
        Ok(())
    }
}

/// Whether a `KafkaUser`'s certificate can have this subject.
fn is_valid_user_subject(username: &str) -> bool {
    let is_valid = |character: char| character.is_ascii_alphanumeric() || "._@-".contains(character);
    username.strip_prefix("CN=").is_some_and(|name| name.chars().all(is_valid))
}

/// Builds a placeholder for a deleted `KafkaUser`, whose status lists all entries to remove from Kafka.
fn placeholder_user(
    key: &ClusterKey,
    name: &str,
    record: &TenantUserRecord,
    existing_users: &ExistingUsers<'_>,
) -> Arc<KafkaUser> {
    let mut settings = existing_users.settings_of(name);
    // A manually created user may still authenticate in another way, so keep its deny ACLs and quotas.
    if !record.0.contains_key(name) {
        settings.acls.retain(|entry| entry.permission != DENY);
        settings.quotas.clear();
    }
    Arc::new(tombstone::deleted_user(&key.name, name, settings.to_managed()))
}

async fn delete_forbidden_acls(
    reconciler: &UserReconciler<'_>,
    forbidden: &[ForbiddenAcls],
) -> Result<(), UserReconcileError> {
    let principals: Vec<_> = forbidden.iter().map(|user| principal(&user.username)).collect();
    let mut acls = Vec::new();
    for (user, principal) in forbidden.iter().zip(&principals) {
        acls.extend(user.entries.iter().map(|entry| (principal.as_str(), entry)));
    }
    for batch in acls.chunks(BATCH_SIZE) {
        reconciler.admin.delete_acls(batch).await?.into_iter().try_for_each(|result| result)?;
    }

    for (index, user) in forbidden.iter().enumerate() {
        let note = format!(
            "deleted ACLs that the KafkaTenant of user {} does not allow. To share a topic, list the \
             tenant in spec.readers of its KafkaTopic, and add the ACL to this KafkaUser. Deleted: {}",
            user.username,
            Vec::from_iter(user.entries.iter().map(acl::text)).join("; ")
        );
        tracing::info!(cluster = reconciler.input.key.name, "{note}");
        if index < MAX_EVENTS {
            report::event(reconciler.context, &user.resource, EventType::Warning, ACL_REMOVED, note).await;
        }
    }
    Ok(())
}
