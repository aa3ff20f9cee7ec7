//! Reconciles the `KafkaUser`s of other namespaces, as far as they differ from the cluster's own.
//!
//! Only those that [`super::admission`] lets in take the ordinary steps. A rejected or deleted one never
//! decides what is removed from Kafka: every recorded user without an admitted resource is revoked.

use super::{
    admission::{UserAdmission, UserVerdict},
    finalizer,
    plan::{Present, principal},
    reconcile::{Input, Pass, PassError},
    revocation, status,
    tenant_record::{RecordedUser, TenantUserRecord},
    tombstone,
    work::{Known, UserAction, Work},
};
use crate::{
    context::Context,
    kafka::AclEntry,
    tenant::grants::{self, Grants},
    triggers::ClusterKey,
};
use kube::ResourceExt;
use ottla_api::{KafkaUser, conditions::Outcome};
use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::{Arc, atomic::AtomicUsize},
};

/// Users that one reconciliation revokes.
const BATCH: usize = 250;

/// What one reconciliation of a cluster leaves to the next.
#[derive(Default)]
pub struct TenantUsers {
    /// As it was last read or written.
    record: Option<TenantUserRecord>,
    /// Recorded users whose access is to be revoked.
    pub stale: BTreeSet<String>,
    /// The ACLs that other recorded users are to lose, each with its principal.
    forbidden: Vec<(String, AclEntry)>,
}

/// The verdicts by qualified name, or what all users wait for.
type Verdicts = Result<BTreeMap<String, UserVerdict>, Outcome>;

impl TenantUsers {
    /// Whether nothing is known.
    pub fn is_empty(&self) -> bool {
        self.record.is_none()
    }

    /// Returns the users that take the ordinary steps, and finishes the others. A failure affects no user of
    /// the cluster's own namespace.
    pub async fn admit(
        &mut self,
        input: &Input,
        mut known: HashMap<String, &mut Known>,
        context: &Context,
    ) -> (Vec<Arc<KafkaUser>>, Result<(), PassError>) {
        let (tenants, mut admitted): (Vec<_>, Vec<_>) =
            input.users.iter().cloned().partition(|it| it.is_of_tenant());
        self.stale.clear();
        self.forbidden.clear();
        let verdicts = match self.judge(input, context).await {
            Ok(verdicts) => verdicts,
            Err(error) => return (admitted, Err(error.into())),
        };
        let (events, mut result) = (AtomicUsize::new(0), Ok(()));
        for user in tenants {
            let name = user.qualified_name();
            let Some(known) = known.remove(&name) else { continue };
            let done = match verdicts.as_ref().map(|it| it.get(&name)) {
                _ if user.metadata.deletion_timestamp.is_some() => {
                    self.release(&user, known, input, verdicts.as_ref().err(), context).await
                }
                Ok(Some(UserVerdict::Admitted)) => {
                    known.restriction = None;
                    admitted.push(user);
                    continue;
                }
                Ok(Some(UserVerdict::Restricted(restriction))) => {
                    known.restriction = Some(restriction.clone());
                    admitted.push(user);
                    continue;
                }
                Ok(Some(UserVerdict::Rejected(why))) => {
                    status::reject(&user, known, why, &events, context).await
                }
                Ok(_) => Ok(()),
                Err(why) => status::report_waiting(&user, known, why, &events, context).await,
            };
            result = result.and(done);
        }
        (admitted, result)
    }

    async fn judge(&mut self, input: &Input, context: &Context) -> Result<Verdicts, kube::Error> {
        let key = &input.key;
        let Some(cluster) = input.live_cluster() else {
            self.record = None;
            return Ok(Err(key.not_found()));
        };
        let Some(tenants) = context.tenants.of(key) else { return Ok(Err(grants::unknown(key))) };
        let record = self.record(key, context).await?;
        let (users, own): (Vec<_>, Vec<_>) =
            input.users.iter().map(AsRef::as_ref).partition(|it| it.is_of_tenant());
        if users.is_empty() && record.0.is_empty() {
            context.tenants.set_user_counts(key, BTreeMap::new());
            return Ok(Ok(BTreeMap::new()));
        }
        let Some(image) = context.metadata.image(key) else {
            return Ok(Err(key.not_ready("is not ready yet")));
        };
        let users: Vec<_> = users.into_iter().filter(|it| it.metadata.deletion_timestamp.is_none()).collect();
        let readers = context.tenants.readers(key);
        let (grants, cluster_uid) = (Grants::new(cluster, tenants), cluster.uid().unwrap_or_default());
        let admission = UserAdmission {
            grants: &grants,
            cluster_uid: &cluster_uid,
            reserved: own.into_iter().map(KafkaUser::common_name).collect(),
            record,
            present: &Present::new(&image),
            readers: readers.as_deref(),
        };
        let (verdicts, counts) = admission.judge(&users);
        context.tenants.set_user_counts(key, counts);
        let is_rejected =
            |it: &KafkaUser| matches!(verdicts.get(&it.qualified_name()), Some(UserVerdict::Rejected(_)));
        let present: BTreeSet<_> = users.iter().map(|it| it.qualified_name()).collect();
        let backed: Vec<_> =
            users.into_iter().filter(|it| admission.has_access(it) && !is_rejected(it)).collect();
        let forbidden = |user: &&KafkaUser| {
            let principal = principal(&user.username());
            admission.forbidden_acls(user).into_iter().map(move |it| (principal.clone(), it))
        };
        let forbidden = backed.iter().flat_map(forbidden).collect();
        let backed: BTreeSet<_> = backed.into_iter().map(KafkaUser::username).collect();
        // A resource that is merely unseen, after a restore or outside the watched namespaces, keeps its
        // user.
        let is_unseen = |name: &str, user: &RecordedUser| {
            let namespace = user.resource.split('/').next().unwrap_or_default();
            (user.cluster != cluster_uid || !context.tenants.is_watched(namespace))
                && !(user.deleted || present.contains(&user.resource))
                && grants.find(namespace, name.strip_prefix("CN=").unwrap_or(name)).is_some()
        };
        let stale = record.0.iter().filter(|(name, user)| !backed.contains(*name) && !is_unseen(name, user));
        (self.stale, self.forbidden) = (stale.map(|(name, _)| name.clone()).collect(), forbidden);
        Ok(Ok(verdicts))
    }

    /// Lets a deleted resource go once its user is revoked, or at once if that would block another deletion.
    async fn release(
        &mut self,
        user: &KafkaUser,
        known: &mut Known,
        input: &Input,
        waiting: Option<&Outcome>,
        context: &Context,
    ) -> Result<(), PassError> {
        if !known.is_held {
            return Ok(());
        }
        let name = user.qualified_name();
        if input.live_cluster().is_none() && !finalizer::go_with_others(&input.key.namespace, context).await?
        {
            let mark = |record: &mut TenantUserRecord| {
                record.0.values_mut().filter(|it| it.resource == name).for_each(|it| it.deleted = true);
            };
            self.update(&input.key, mark, context).await?;
        }
        if finalizer::go_with_others(&user.namespace().unwrap_or_default(), context).await? {
            return finalizer::release(user, known, context).await;
        }
        let is_revoked = self.record.as_ref().is_some_and(|it| it.0.values().all(|it| it.resource != name));
        if is_revoked || input.live_cluster().is_none() {
            finalizer::delete_secret(user, context).await?;
            return finalizer::release(user, known, context).await;
        }
        let Some(waiting) = waiting else { return Ok(()) };
        let alone = input.with_users(vec![Arc::new(user.clone())]);
        status::tell_deleted(&alone, waiting, [(name, known)].into(), context).await
    }

    /// Records the users that are about to get access or a certificate. If that fails, they get nothing.
    pub async fn enroll(&mut self, pass: &Pass<'_>, works: &mut [Work<'_>]) {
        let cluster = pass.input.cluster.as_ref().and_then(ResourceExt::uid).unwrap_or_default();
        let mut changed = BTreeMap::new();
        for work in works.iter().filter(|it| it.user.is_of_tenant() && it.action == UserAction::Settle) {
            let old = self.record.as_ref().and_then(|it| it.0.get(&work.username));
            let new = RecordedUser {
                resource: work.user.qualified_name(),
                uid: work.user.uid().unwrap_or_default(),
                cluster: cluster.clone(),
                deleted: false,
                expires: old.and_then(|it| it.expires).max(work.not_after.map(|it| it.as_second())),
            };
            changed.extend((old != Some(&new)).then(|| (work.username.clone(), new)));
        }
        if changed.is_empty() {
            return;
        }
        let add = |record: &mut TenantUserRecord| {
            for (name, new) in &changed {
                let expires = record.0.get(name).and_then(|it| it.expires).max(new.expires);
                record.0.insert(name.clone(), RecordedUser { expires, ..new.clone() });
            }
        };
        if let Err(error) = self.update(&pass.input.key, add, pass.context).await {
            for work in works.iter_mut().filter(|it| changed.contains_key(&it.username)) {
                work.failed(PassError::TenantRecord(error.to_string()));
            }
        }
    }

    /// Removes the ACLs, passwords, quotas and certificates of stale users. Returns whether any was finished.
    ///
    /// # Errors
    /// Kafka or the API server does not respond.
    pub async fn revoke(&mut self, pass: &Pass<'_>, present: &Present<'_>) -> Result<bool, PassError> {
        let (key, context) = (&pass.input.key, pass.context);
        // A team can keep its user from being reconciled, so this does not wait for that.
        for batch in self.forbidden.chunks(BATCH) {
            let acls: Vec<_> = batch.iter().map(|(principal, entry)| (principal.as_str(), entry)).collect();
            pass.admin.delete_acls(&acls).await?.into_iter().try_for_each(|it| it)?;
        }
        // Grants and resources also disappear with the cluster's namespace or the CRD.
        if self.stale.is_empty()
            || finalizer::go_with_others(&key.namespace, context).await?
            || finalizer::is_crd_deleted(finalizer::CRD, context).await?
            || finalizer::is_crd_deleted("kafkatenants.ottla.dev", context).await?
        {
            return Ok(false);
        }
        let deleted = |name: &String| tombstone::deleted_user(&key.name, name, present.held(name).made());
        let users: Vec<_> = self.stale.iter().take(BATCH).map(deleted).map(Arc::new).collect();
        let (revoked, failure) = tombstone::remove_from_kafka(pass, &users, present).await;
        let names: BTreeSet<_> = revoked.into_iter().map(KafkaUser::username).collect();
        let recorded = self.record(key, context).await?.0.iter().filter(|(name, _)| names.contains(*name));
        let certificates: Vec<_> =
            recorded.filter_map(|(name, it)| Some((name.clone(), it.expires?))).collect();
        revocation::revoke_subjects(pass, certificates).await?;
        self.update(key, |record| record.0.retain(|name, _| !names.contains(name)), context).await?;
        for name in &names {
            tracing::info!(user = name, cluster = key.name, "revoked the access of a tenant's user");
        }
        failure.map_or(Ok(!names.is_empty()), Err)
    }

    async fn record(
        &mut self,
        key: &ClusterKey,
        context: &Context,
    ) -> Result<&TenantUserRecord, kube::Error> {
        if self.record.is_none() {
            self.record = Some(TenantUserRecord::read(key, context).await?);
        }
        Ok(self.record.get_or_insert_default())
    }

    async fn update(
        &mut self,
        key: &ClusterKey,
        change: impl FnOnce(&mut TenantUserRecord),
        context: &Context,
    ) -> Result<(), PassError> {
        let mut record = self.record(key, context).await?.clone();
        change(&mut record);
        // A write can succeed without a response, so the record is read again after a failure.
        if self.record.take().as_ref() != Some(&record) {
            record.save(key, context).await?;
        }
        self.record = Some(record);
        Ok(())
    }
}
