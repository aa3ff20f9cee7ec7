//! One reconciliation of a cluster's users: compare, change, wait for all brokers, write the Secrets, and
//! update statuses. An up-to-date user costs only a comparison with the cluster's metadata, and its Secrets
//! are read again only when they have changed.

use super::{
    changes,
    confirm::wait_for_propagation,
    credentials::client_listeners::{self, ClientListeners},
    enforcement, finalizer, outdated,
    owners::{self, UserOwnership},
    plan::{ExistingUsers, UserSettings},
    removed::RemovedUsers,
    revocation, secret_sync,
    status::{self, report_outcome},
    tenants::TenantUsers,
    tombstone,
    work::{CachedUser, REJECTION_BACKOFF, UserAction, UserTask},
};
use crate::{
    certificates::{self, CertificateAuthority},
    context::Context,
    kafka::{Admin, KafkaError},
    ownership::{self, OwnedKind, OwnerRecords},
    telemetry::Expiries,
    triggers::ClusterKey,
    write::{REPORT_AFTER, WriteError},
};
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaUser,
    conditions::{self, Outcome},
    names,
    reasons::user::{APPLY_REFUSED, CLUSTER_UNREACHABLE},
    user::AuthenticationType,
};
use ottla_client::admin::RevocationList;
use ottla_quorum::MetadataImage;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

/// Limit on the users that one reconciliation changes, or whose Secrets it checks.
const MAX_USERS_PER_RECONCILE: usize = 250;
/// A ready cluster that does not respond for this long is reported as unreachable. Elections and restarts
/// finish sooner.
const UNREACHABLE_AFTER: Duration = Duration::from_secs(30);

/// Requeue delay while brokers apply new security settings. No watch event signals that they have finished.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// An error that ends a reconciliation early.
#[derive(Debug, thiserror::Error)]
pub enum UserReconcileError {
    /// A Kafka request failed.
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    /// A batched Kafka request for several users failed.
    #[error("{0}")]
    BatchFailed(String),
    /// No current metadata is available from the controllers.
    #[error("the operator has not loaded the cluster's metadata")]
    MetadataUnavailable,
    /// A read from the API server failed.
    #[error("failed to read from the Kubernetes API: {}", crate::api_error::describe(.0))]
    Read(#[from] kube::Error),
    /// A write to the API server failed.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The Secret that holds the revocation list is missing.
    #[error("cannot revoke certificates until the Secret of the clients CA exists")]
    NoClientsCa,
    /// The revocation list was not written for several users.
    #[error("failed to update the revocation list: {0}")]
    RevocationList(String),
    /// The stored list of tenant users could not be updated, which affects several users.
    #[error("failed to record the users of tenants: {0}")]
    TenantRecord(String),
    /// The reconciliation exceeded its deadline.
    #[error("reconciliation timed out")]
    Deadline,
}

/// The inputs of one reconciliation.
pub struct UserInput {
    /// The cluster's name.
    pub key: ClusterKey,
    /// The cluster, if it exists and can be parsed.
    pub cluster: Option<KafkaCluster>,
    /// All `KafkaUser`s that refer to the cluster.
    pub users: Vec<Arc<KafkaUser>>,
    /// Monotonic time.
    pub now: Duration,
}

impl UserInput {
    /// The cluster, unless it is gone or terminating.
    pub fn live_cluster(&self) -> Option<&KafkaCluster> {
        self.cluster.as_ref().filter(|cluster| cluster.metadata.deletion_timestamp.is_none())
    }

    /// The same cluster with other resources.
    pub fn with_users(&self, users: Vec<Arc<KafkaUser>>) -> Self {
        Self { key: self.key.clone(), cluster: self.cluster.clone(), users, now: self.now }
    }
}

/// Per-cluster state that is kept between reconciliations.
#[derive(Default)]
pub struct UserCache {
    users: CachedUsers,
    /// The users of other namespaces.
    tenants: TenantUsers,
    /// Resources that were deleted without their finalizer, and have no tombstone yet.
    pub removed: RemovedUsers,
    /// Deleted users that are yet to be revoked; `None` until they are read.
    tombstones: Option<Vec<Arc<KafkaUser>>>,
    /// The `KafkaCluster` under which the tombstones were read.
    cluster_uid: Option<String>,
    /// The Secret with the CA bundle for clients, as it was last read.
    trust_secret: Option<Secret>,
    /// The Secret of the clients CA, as it was last read.
    clients_ca: Option<Secret>,
}

impl UserCache {
    /// Whether nothing is cached.
    pub fn is_empty(&self) -> bool {
        self.users.0.is_empty()
            && self.tombstones.is_none()
            && self.removed.is_empty()
            && self.tenants.is_empty()
    }

    /// When each user's certificate expires, for the metric.
    pub fn expiries(&self) -> Expiries {
        let expiry = |(name, cached): (&String, &CachedUser)| {
            let at: jiff::Timestamp = cached.status.certificate_not_after.as_ref()?.parse().ok()?;
            Some((("user", name.clone()), at.as_second()))
        };
        self.users.0.iter().filter_map(expiry).collect()
    }

    async fn tombstones(
        &mut self,
        cluster: &ClusterKey,
        context: &Context,
    ) -> Result<&mut Vec<Arc<KafkaUser>>, kube::Error> {
        if self.tombstones.is_none() {
            self.tombstones = Some(tombstone::read(cluster, context).await?);
        }
        Ok(self.tombstones.get_or_insert_default())
    }

    async fn revoke_certificates(
        &mut self,
        input: &UserInput,
        context: &Context,
    ) -> Result<Option<Duration>, UserReconcileError> {
        let mut ca = self.clients_ca.take();
        let result =
            revocation::revoke_pending(input, self.users.refresh(&input.users), &mut ca, context).await;
        self.clients_ca = ca;
        result
    }

    async fn write_tombstones(
        &mut self,
        input: &UserInput,
        context: &Context,
    ) -> Result<(), UserReconcileError> {
        if self.removed.is_empty() {
            return Ok(());
        }

        (self.tombstones, self.clients_ca) = (None, None);
        self.removed.record(input, context).await
    }
}

/// The cached state of each resource, by qualified name.
#[derive(Default)]
struct CachedUsers(HashMap<String, CachedUser>);

impl CachedUsers {
    fn keep_only(&mut self, users: &[Arc<KafkaUser>]) {
        let existing: BTreeSet<_> = users.iter().map(|user| user.qualified_name()).collect();
        self.0.retain(|name, _| existing.contains(name));
    }

    /// Refreshes the entries of `users`, and returns all entries.
    fn refresh(&mut self, users: &[Arc<KafkaUser>]) -> HashMap<String, &mut CachedUser> {
        for user in users {
            let cached = self.0.entry(user.qualified_name()).or_insert_with(|| CachedUser::of(user));
            if cached.uid != user.metadata.uid {
                *cached = CachedUser::of(user);
            }
            cached.observe_finalizer(user);
            cached.recover_status(user);
        }

        self.0.iter_mut().map(|(name, cached)| (name.clone(), cached)).collect()
    }
}

/// Reconciles a cluster's users. Returns the requeue delay, if any.
///
/// # Errors
/// Fails if a request to Kafka or the API server fails. Earlier changes are not rolled back.
pub async fn reconcile_cluster(
    input: &UserInput,
    cache: &mut UserCache,
    context: &Context,
) -> Result<Option<Duration>, UserReconcileError> {
    cache.users.0.values_mut().for_each(|entry| entry.is_reported = false);
    if input.live_cluster().is_some_and(KafkaCluster::is_reconciliation_paused) {
        return report_paused(input, cache, context).await.map(|()| None);
    }

    // A failure in these steps blocks only its own users.
    let tombstone_result = cache.write_tombstones(input, context).await;
    let users = input.users.iter().filter(|user| !cache.removed.contains(&user.qualified_name()));
    let input = &input.with_users(users.cloned().collect());
    cache.users.keep_only(&input.users);

    let cached = cache.users.refresh(&input.users);
    let (users, admission_result) = cache.tenants.admit(input, cached, &mut cache.clients_ca, context).await;
    let input = &input.with_users(users);

    let finalizer_result =
        finalizer::restore_finalizers(&input.users, cache.users.refresh(&input.users), context).await;
    let revocation_result = cache.revoke_certificates(input, context).await;
    let requeue_after = reconcile_users(input, cache, context).await?;

    tombstone_result.and(admission_result).and(finalizer_result)?;
    let remaining = (!cache.removed.is_empty()).then_some(POLL_INTERVAL);
    Ok(requeue_after.into_iter().chain(revocation_result?).chain(remaining).min())
}

/// Tells new and deleted users why they wait. All others keep their status, including rejected ones.
async fn report_paused(
    input: &UserInput,
    cache: &mut UserCache,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let outcome = input.key.paused();
    let is_new = |cached: &CachedUser| cached.status.conditions.is_empty();

    cache.users.keep_only(&input.users);
    status::report_blocked_deletions(input, &outcome, cache.users.refresh(&input.users), context).await?;
    report_outcome(input, &outcome, is_new, cache.users.refresh(&input.users), context).await
}

async fn reconcile_users(
    input: &UserInput,
    cache: &mut UserCache,
    context: &Context,
) -> Result<Option<Duration>, UserReconcileError> {
    let Some(cluster) = input.live_cluster() else {
        cache.tombstones = None;
        let mut cached = cache.users.refresh(&input.users);
        finalizer::finalize_without_cluster(input, &mut cached, context).await?;
        return report_outcome(input, &input.key.not_found_for_member(), |_| true, cached, context)
            .await
            .map(|()| None);
    };

    // A restore brings tombstones back, possibly before any reconciliation noticed that the cluster was gone.
    if std::mem::replace(&mut cache.cluster_uid, cluster.uid()) != cluster.uid() {
        cache.tombstones = None;
    }

    let image = context.metadata.image(&input.key);
    let has_owners =
        image.as_ref().is_some_and(|image| !OwnerRecords::read(OwnedKind::User, image).is_empty());
    let has_no_users = input.users.is_empty() && !cache.tenants.has_work() && !has_owners;
    if has_no_users && cache.tombstones(&input.key, context).await?.is_empty() {
        return Ok(None);
    }

    let is_in_use = image.as_ref().is_some_and(|image| !image.topics.is_empty());
    let is_paused = cluster.is_hibernated();
    let is_restoring = image.as_ref().is_some_and(|image| ownership::is_restoring(cluster, image));
    if is_paused || is_restoring || !(is_ready(cluster) || is_in_use) {
        let problem = if is_paused { "is hibernated" } else { "is not ready yet" };
        let outcome = input.key.not_ready(problem);
        status::report_blocked_deletions(input, &outcome, cache.users.refresh(&input.users), context).await?;
        return report_outcome(input, &outcome, is_not_ready, cache.users.refresh(&input.users), context)
            .await
            .map(|()| None);
    }

    let admin = context.kafka.any_broker(&input.key);
    let client_listeners = client_listeners::read(cluster, &mut cache.trust_secret, context).await?;
    let signer = load_clients_ca(input, &mut cache.clients_ca, context).await?;
    let revocation_list = certificates::revocation::read(cache.clients_ca.as_ref());
    let image = image.ok_or(UserReconcileError::MetadataUnavailable)?;

    let reconciler =
        UserReconciler { input, admin, client_listeners, signer, revocation_list, image, context };
    let poll_delay = reconciler.client_listeners.is_changing.then_some(POLL_INTERVAL);
    Ok(reconciler.reconcile(cache).await?.into_iter().chain(poll_delay).min())
}

async fn load_clients_ca(
    input: &UserInput,
    secret: &mut Option<Secret>,
    context: &Context,
) -> Result<Option<CertificateAuthority>, kube::Error> {
    let type_ = |user: &KafkaUser| user.spec.authentication.as_ref().map(|auth| auth.type_);
    if !input.users.iter().any(|user| type_(user) == Some(AuthenticationType::Tls)) {
        return Ok(None);
    }

    let name = names::clients_ca_secret(&input.key.name);
    context.secret_versions.refresh(secret, context.writer.client(), &input.key.namespace, &name).await?;
    Ok(certificates::read_clients_ca(secret.as_ref(), &input.key.name))
}

fn is_ready(cluster: &KafkaCluster) -> bool {
    cluster.status.as_ref().is_some_and(|status| conditions::is_ready(&status.conditions))
}

/// Ready users keep their status. A broker restart is reported on the cluster, not on every user.
fn is_not_ready(cached: &CachedUser) -> bool {
    !conditions::is_ready(&cached.status.conditions)
}

/// A reconciliation of the users of an existing cluster.
pub struct UserReconciler<'a> {
    /// The resources to reconcile.
    pub input: &'a UserInput,
    /// The admin client that applies changes.
    pub admin: Admin,
    /// The listeners that users connect to.
    pub client_listeners: ClientListeners,
    /// The clients CA. It is loaded only if a user needs a certificate.
    pub signer: Option<CertificateAuthority>,
    /// The revocation list, read from the same Secret as `signer`.
    pub revocation_list: RevocationList,
    /// The cluster's metadata.
    pub image: Arc<MetadataImage>,
    /// State shared by all controllers.
    pub context: &'a Context,
}

impl UserReconciler<'_> {
    /// Reconciles one batch of users. Returns the requeue delay, if any.
    ///
    /// # Errors
    /// See `reconcile_cluster`.
    pub async fn reconcile(&self, cache: &mut UserCache) -> Result<Option<Duration>, UserReconcileError> {
        let existing_users = ExistingUsers::new(&self.image);
        let tombstones = cache.tombstones(&self.input.key, self.context).await?;
        let count = tombstones.len();
        tombstone::revoke(self, tombstones, &existing_users).await?;
        if tombstones.len() < count {
            // Requeue, so that re-created users are compared with metadata that includes the revocation.
            return Ok(Some(Duration::ZERO));
        }

        let mut unrevoked: BTreeSet<_> = tombstones.iter().map(|user| user.username()).collect();
        let revocation_result = cache.tenants.revoke(self, &existing_users).await;
        if matches!(revocation_result, Ok(true)) {
            return Ok(Some(Duration::ZERO));
        }
        unrevoked.extend(cache.tenants.pending_revocations().cloned());

        let mut cached = cache.users.refresh(&self.input.users);
        let is_terminating = |user: &&Arc<KafkaUser>| user.metadata.deletion_timestamp.is_some();
        let (terminating, live): (Vec<_>, Vec<_>) = self.input.users.iter().partition(is_terminating);
        if !terminating.is_empty()
            && finalizer::is_crd_or_namespace_terminating(&self.input.key.namespace, self.context).await?
        {
            finalizer::release_without_cleanup(&self.input.users, &mut cached, self.context).await?;
            return Ok(None);
        }

        let user_ownership = self.record_owners(live, &mut cache.tenants, &existing_users).await?;
        self.protect_owner_entries(&terminating, &user_ownership.owners, &mut cached);
        let (mut tasks, has_more) =
            self.plan_tasks(&terminating, &user_ownership.owners, &mut cached, &existing_users);
        let awaits_revocation = |task: &UserTask<'_>| {
            unrevoked.contains(&task.username) || revocation::is_pending(task.user, task.cached)
        };
        tasks.retain(|task| task.action != UserAction::Apply || !awaits_revocation(task));

        secret_sync::check_secrets(self, &mut tasks).await;
        revocation::record_replaced_expiry(self, &mut tasks).await;
        cache.tenants.record_users(self, &mut tasks).await;
        status::record_intents(self, &mut tasks).await;

        changes::apply_changes(&self.admin, &mut tasks, self.input.now).await;
        wait_for_propagation(self, &tasks).await;
        secret_sync::write_secrets(self, &mut tasks).await;

        finalizer::finish(self, &mut tasks).await;
        outdated::finish(self, &mut tasks).await;
        status::report_results(self, &mut tasks).await;
        status::report_conflicts(self, &user_ownership.rejected, cached).await?;

        let requeue_after = requeue_delay(&tasks, has_more, self.input.now);
        tasks
            .into_iter()
            .find_map(|task| task.failure)
            .or(revocation_result.err())
            .map_or(Ok(requeue_after), Err)
    }

    /// Decides which resource owns each user. Saves the owners of conflicting names in Kafka before any
    /// change.
    async fn record_owners<'a>(
        &self,
        users: Vec<&'a Arc<KafkaUser>>,
        tenants: &mut TenantUsers,
        existing_users: &ExistingUsers<'_>,
    ) -> Result<UserOwnership<'a>, KafkaError> {
        if let Some(prefixes) = tenants.prefix_owners.take() {
            prefixes.save(&self.admin).await?;
        }

        let mut records =
            tenants.user_owners.take().unwrap_or_else(|| OwnerRecords::read(OwnedKind::User, &self.image));
        let user_ownership = owners::resolve_ownership(users, &mut records, existing_users);
        let mut referenced_names = std::mem::take(&mut tenants.referenced_names);
        referenced_names.extend(user_ownership.rejected.iter().map(|(user, _)| user.username()));
        records.remove_unused(|name| referenced_names.contains(name) || owners::exists(name, existing_users));

        records.save(&self.admin).await?;
        Ok(user_ownership)
    }

    /// Stops a deleted duplicate `KafkaUser` from removing ACLs, quotas or passwords that the real owner
    /// needs. Its `status.made` (the entries that it manages) can list them if it was applied to an empty
    /// cluster before a restore.
    fn protect_owner_entries(
        &self,
        terminating: &[&Arc<KafkaUser>],
        owners: &[&Arc<KafkaUser>],
        cached: &mut HashMap<String, &mut CachedUser>,
    ) {
        let records = OwnerRecords::read(OwnedKind::User, &self.image);
        for user in terminating {
            let Some(recorded) = records.owner(&user.username()) else { continue };
            let Some(owner) = owners.iter().find(|owner| owner.qualified_name() == recorded) else {
                continue;
            };
            let Some(cached) = cached.get_mut(&user.qualified_name()) else { continue };

            let needed = UserSettings::of(owner).to_managed();
            let managed = &mut cached.status.made;
            managed.acls.retain(|acl| !needed.acls.contains(acl));
            managed.quotas.retain(|quota| !needed.quotas.contains(quota));
            if !needed.passwords.is_empty() {
                managed.passwords.clear();
            }
        }
    }

    /// Creates the users' tasks, limiting the number that have work to do. Also returns whether any were
    /// deferred.
    fn plan_tasks<'a>(
        &self,
        terminating: &[&'a Arc<KafkaUser>],
        owners: &[&'a Arc<KafkaUser>],
        cached: &mut HashMap<String, &'a mut CachedUser>,
        existing_users: &ExistingUsers<'_>,
    ) -> (Vec<UserTask<'a>>, bool) {
        let now = self.input.now;
        let all = terminating.iter().chain(owners).copied();
        let mut tasks: Vec<_> = all
            .filter_map(|user| {
                Some(UserTask::new(
                    user,
                    cached.remove(&user.qualified_name())?,
                    existing_users,
                    &self.client_listeners,
                    now,
                ))
            })
            .collect();
        enforcement::drop_outdated_refusals(self, &mut tasks);
        secret_sync::skip_unchanged(self, &mut tasks);

        let being_removed: BTreeSet<_> = tasks
            .iter()
            .filter(|task| task.action != UserAction::Apply)
            .map(|task| task.username.clone())
            .collect();
        let mut due = 0;
        let mut has_more = false;
        tasks.retain(|task| {
            // A resource that takes over a username waits until the previous owner is cleaned up.
            let awaits_cleanup = task.action == UserAction::Apply && being_removed.contains(&task.username);
            let is_due =
                task.action != UserAction::Apply || task.changes_kafka() || task.is_secret_check_due(now);
            due += usize::from(is_due);
            let is_selected = !awaits_cleanup && (!is_due || due <= MAX_USERS_PER_RECONCILE);
            has_more |= !is_selected;
            is_selected
        });
        (tasks, has_more)
    }
}

/// The delay until the next reconciliation. It is zero if work was deferred.
fn requeue_delay(tasks: &[UserTask<'_>], has_more: bool, now: Duration) -> Option<Duration> {
    if has_more || tasks.iter().any(|task| task.action == UserAction::Rename) {
        return Some(Duration::ZERO);
    }

    let has_problems = tasks.iter().any(|task| task.problem.is_some() || task.warning.is_some());
    // Ignore zero delays. A Secret that was just checked only appears due because its new password is not in
    // the metadata yet.
    let checks = tasks.iter().filter_map(|task| task.next_secret_check(now)).filter(|delay| !delay.is_zero());
    checks.chain(has_problems.then_some(REJECTION_BACKOFF)).min()
}

/// Reports `error` in the status of waiting users, if reconciliation has been failing for long enough.
///
/// # Errors
/// Fails if a status write fails.
pub async fn report_failure(
    input: &UserInput,
    error: &UserReconcileError,
    failing_for: Duration,
    cache: &mut UserCache,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let name = &input.key.name;
    let outcome = match error {
        UserReconcileError::Write(error) => {
            error.user_message(failing_for).map(|message| Outcome::degraded(APPLY_REFUSED, message, false))
        }
        UserReconcileError::Kafka(_)
        | UserReconcileError::BatchFailed(_)
        | UserReconcileError::MetadataUnavailable => {
            let message = format!(
                "failed to reach KafkaCluster {name} to reconcile its users: {error}. The operator \
                 retries; if this persists, check the cluster's conditions and that the operator can \
                 reach ports 9090 and 9091"
            );
            let unreachable = Outcome::degraded(CLUSTER_UNREACHABLE, message, false);
            if input.cluster.as_ref().is_some_and(is_ready) {
                (failing_for >= UNREACHABLE_AFTER).then_some(unreachable)
            } else {
                (failing_for >= REPORT_AFTER).then(|| input.key.not_ready("is not ready yet"))
            }
        }
        UserReconcileError::Read(_)
        | UserReconcileError::NoClientsCa
        | UserReconcileError::RevocationList(_)
        | UserReconcileError::TenantRecord(_)
        | UserReconcileError::Deadline => None,
    };

    // Overwriting a user's own outcome would flip its status in every reconciliation, and trigger the next.
    let is_waiting = |cached: &CachedUser| is_not_ready(cached) && !cached.is_reported;
    match outcome {
        Some(outcome) => {
            report_outcome(input, &outcome, is_waiting, cache.users.refresh(&input.users), context).await
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
