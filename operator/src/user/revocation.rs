//! Revokes the certificates of users that are deleted, or no longer of type `tls` (docs/dev/decisions/0031).
//!
//! Revocation only writes the revocation list, so it does not wait for Kafka. The user's Secret, status and
//! finalizer stay unchanged until the list is written, because nothing else shows that certificates were
//! issued.

use super::{
    credentials::{
        certificate,
        secret::{is_managed_secret, text},
    },
    finalizer,
    reconcile::{UserInput, UserReconcileError, UserReconciler},
    work::{CachedUser, UserTask},
};
use crate::{
    certificates::{
        self, BACKDATE_SECONDS, CertificateAuthority, CertificateInfo,
        authority::CA_VALIDITY,
        revocation::{self, HOW_TO_SHORTEN},
    },
    clock,
    context::{Context, report},
    triggers::ClusterKey,
};
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ObjectReference, Secret};
use kube::{Api, Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    KafkaUser,
    conditions::{self, ConditionType},
    names,
    reasons::{events::CERTIFICATE_NOT_REVOKED, user::CONFLICT},
    user::AuthenticationType,
};
use ottla_client::admin::{Revocation, RevocationList};
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};

const MAX_CHECKS_PER_RECONCILE: usize = 250;
const MAX_CONCURRENT_REQUESTS: usize = 8;
/// Delay before the remaining users are checked.
const REQUEUE_DELAY: Duration = Duration::from_millis(200);

/// The result of checking a user for certificates to revoke.
enum CertificateCheck {
    /// It has no certificate.
    NoCertificate,
    /// The cached resource is stale.
    Outdated,
    /// Its certificates are to be revoked. The second field is the `notBefore` of the one in its Secret.
    Issued(Revocation, Option<i64>),
}

/// The generation of a resource, and whether it is being deleted.
fn version(user: &KafkaUser) -> (Option<i64>, bool) {
    (user.metadata.generation, user.metadata.deletion_timestamp.is_some())
}

/// Whether the operator issues the user's certificates.
pub fn is_tls(user: &KafkaUser) -> bool {
    user.spec.authentication.as_ref().is_some_and(|auth| auth.type_ == AuthenticationType::Tls)
}

/// The subject of the user's certificates, whatever its authentication type is now.
pub fn subject(user: &KafkaUser) -> String {
    format!("CN={}", user.common_name())
}

/// Whether the user may have certificates that are yet to be revoked.
pub fn is_pending(user: &KafkaUser, cached: &CachedUser) -> bool {
    let status = &cached.status;
    // A tenant can put any certificate into its Secret, and must not be able to fill the list that way.
    if user.belongs_to_tenant() && !cached.has_recorded_certificate {
        return false;
    }

    // The status is written after the Secret, and a restore can lose it.
    let is_current =
        status.observed_generation == user.metadata.generation && conditions::is_ready(&status.conditions);
    cached.revocation_checked != Some(version(user))
        && match user.metadata.deletion_timestamp {
            Some(_) => cached.has_finalizer,
            None => !is_tls(user) && (status.certificate_not_after.is_some() || !is_current),
        }
}

/// Adds the users that need revocation to the revocation list. Returns the requeue delay if some remain. `ca`
/// is the cached Secret of the clients CA, which is dropped when the list changes.
///
/// # Errors
/// The API server does not respond or rejects the list, or the cluster lacks its clients CA.
pub async fn revoke_pending(
    input: &UserInput,
    mut cached: HashMap<String, &mut CachedUser>,
    ca: &mut Option<Secret>,
    context: &Context,
) -> Result<Option<Duration>, UserReconcileError> {
    let all = input.users.iter().filter_map(|user| Some((&**user, cached.remove(&user.qualified_name())?)));
    let mut due: Vec<_> = all.filter(|(user, cached)| is_pending(user, cached)).collect();
    let is_deleted = |user: &KafkaUser| user.metadata.deletion_timestamp.is_some();
    if due.iter().any(|candidate| is_deleted(candidate.0))
        && finalizer::is_crd_or_namespace_terminating(&input.key.namespace, context).await?
    {
        due.retain(|candidate| !is_deleted(candidate.0));
    }

    // Creating thousands of users must not delay a revocation.
    due.sort_by_key(|(_, cached)| cached.status.certificate_not_after.is_none());
    let checks: Vec<_> = due
        .iter()
        .take(MAX_CHECKS_PER_RECONCILE)
        .map(|(user, cached)| check(user, cached, context))
        .collect();
    let results: Vec<_> = stream::iter(checks).buffered(MAX_CONCURRENT_REQUESTS).try_collect().await?;

    let mut to_revoke = Vec::new();
    for ((user, cached), result) in due.iter_mut().zip(results) {
        match result {
            CertificateCheck::NoCertificate => cached.revocation_checked = Some(version(user)),
            CertificateCheck::Outdated => {}
            CertificateCheck::Issued(entry, current) => to_revoke.push((*user, cached, entry, current)),
        }
    }

    if !to_revoke.is_empty() {
        *ca = None;
        let entries: Vec<_> =
            to_revoke.iter().map(|(user, _, entry, current)| (*user, *entry, *current)).collect();
        revoke(input, &entries, context).await?;
        for (user, cached, ..) in to_revoke {
            cached.revocation_checked = Some(version(user));
        }
    }

    Ok(due.iter().any(|(user, cached)| is_pending(user, cached)).then_some(REQUEUE_DELAY))
}

async fn check(
    user: &KafkaUser,
    cached: &CachedUser,
    context: &Context,
) -> Result<CertificateCheck, kube::Error> {
    let client = context.writer.client();
    let namespace = user.namespace().unwrap_or_default();
    let secret = Api::<Secret>::namespaced(client.clone(), &namespace).get_opt(&user.name_any()).await?;
    let current = current_certificate(user, secret.as_ref());
    if let Some(certificate) = &current
        && conditions::is_false_with_reason(ConditionType::Ready, CONFLICT, &cached.status.conditions)
        && is_from_discarded_ca(certificate, user, context).await?
    {
        return Ok(CertificateCheck::NoCertificate);
    }

    let Some(expires) = last_expiry(current.as_ref(), cached) else {
        return Ok(CertificateCheck::NoCertificate);
    };
    let latest = Api::<KafkaUser>::namespaced(client.clone(), &namespace).get_opt(&user.name_any()).await?;
    if !cached.is_removed
        && latest.is_some_and(|latest| latest.uid() != user.uid() || version(&latest) != version(user))
    {
        return Ok(CertificateCheck::Outdated);
    }
    let now = clock::now().as_second();
    let current = current.map(|info| info.not_before.as_second());
    // The operator that issued the certificate may have had a faster clock.
    let newest = current.unwrap_or(0).clamp(now - BACKDATE_SECONDS, now);
    let entry = Revocation { issued_before: newest + 1, expires: expires.as_second().min(now + CA_VALIDITY) };
    Ok(CertificateCheck::Issued(entry, current))
}

/// Whether the certificate's CA is no longer trusted. A duplicate `KafkaUser` can have such a certificate
/// from an empty cluster that ran before a restore. No broker accepts it, so revoking its subject would only
/// lock out the real owner.
async fn is_from_discarded_ca(
    certificate: &CertificateInfo,
    user: &KafkaUser,
    context: &Context,
) -> Result<bool, kube::Error> {
    let namespace = user.spec.cluster_namespace.clone().or_else(|| user.namespace()).unwrap_or_default();
    let api = Api::<Secret>::namespaced(context.writer.client().clone(), &namespace);
    let secret = api.get_opt(&names::clients_ca_secret(&user.spec.cluster)).await?;
    let Some(clients_ca) = certificates::read_clients_ca(secret.as_ref(), &user.spec.cluster) else {
        return Ok(false);
    };

    let trusted = clients_ca.trust_bundle();
    Ok(certificates::split_bundle(&trusted).all(|(_, ca)| ca.subject != certificate.issuer))
}

/// The certificate in the user's own Secret.
pub fn current_certificate(user: &KafkaUser, secret: Option<&Secret>) -> Option<CertificateInfo> {
    let secret = secret.filter(|secret| is_managed_secret(secret, &user.spec.cluster))?;
    CertificateInfo::read(text(secret, certificate::CERTIFICATE)?)
        .filter(|info| info.subject == subject(user))
}

/// The later of the expiry times in the user's Secret and in its status.
pub fn last_expiry(current: Option<&CertificateInfo>, cached: &CachedUser) -> Option<Timestamp> {
    let recorded = cached.status.certificate_not_after.as_ref().and_then(|time| time.parse().ok());
    current.map(|info| info.not_after).max(recorded)
}

async fn revoke(
    input: &UserInput,
    to_revoke: &[(&KafkaUser, Revocation, Option<i64>)],
    context: &Context,
) -> Result<(), UserReconcileError> {
    let entries = |list: &RevocationList| {
        // Revoking again after an operator restart would affect a resource that has since taken over the
        // name.
        let is_done = |user: &KafkaUser, current: Option<i64>| {
            !is_tls(user)
                && current
                    .zip(list.valid_from(&subject(user)))
                    .is_some_and(|(not_before, from)| not_before < from)
        };
        let new = to_revoke.iter().filter(|(user, _, current)| !is_done(user, *current));
        new.map(|(user, entry, _)| (subject(user), *entry)).collect()
    };

    let has_cluster =
        input.cluster.as_ref().is_some_and(|cluster| cluster.metadata.deletion_timestamp.is_none());
    let rejected = match add_to_list(&input.key, entries, context).await {
        // The CA was deleted with the cluster.
        Err(UserReconcileError::NoClientsCa) if !has_cluster => return Ok(()),
        result => result?,
    };

    for (user, ..) in to_revoke {
        let subject = subject(user);
        let cluster = &input.key.name;
        if rejected.contains(&subject) {
            report_list_full(&subject, &user.object_ref(&()), cluster, context).await;
        } else {
            tracing::info!(user = subject, cluster, "added the user's certificates to the revocation list");
        }
    }
    Ok(())
}

/// Revokes all certificates of these subjects. Each subject comes with its latest certificate expiry, in Unix
/// seconds.
///
/// # Errors
/// The API server does not respond or rejects the list, or the cluster lacks its clients CA.
pub async fn revoke_subjects(
    reconciler: &UserReconciler<'_>,
    subjects: Vec<(String, i64)>,
) -> Result<(), UserReconcileError> {
    if subjects.is_empty() {
        return Ok(());
    }

    let entries = |list: &RevocationList| {
        let entry = |(subject, expires): (String, i64)| {
            // A certificate issued after an earlier revocation has that revocation's time as its `notBefore`.
            let newest = clock::now().as_second().max(list.valid_from(&subject).unwrap_or(0));
            (subject, Revocation { issued_before: newest + 1, expires: expires.min(newest + CA_VALIDITY) })
        };
        subjects.into_iter().map(entry).collect()
    };
    add_to_list_or_report_full(reconciler, entries).await
}

/// The value of `status.certificatesRevokedBefore`. A tenant's resource can outlive the revocation list.
pub fn revoked_before_for_status(reconciler: &UserReconciler<'_>, task: &UserTask<'_>) -> Option<String> {
    let seconds = reconciler.revocation_list.valid_from(&task.username)?;
    let time = Timestamp::from_second(seconds).ok()?;
    (task.user.belongs_to_tenant() && entry_missing_after_restore(reconciler, task).is_none())
        .then(|| time.to_string())
}

/// The revocation that a user's status records, if a restored revocation list lacks it.
pub fn entry_missing_after_restore(
    reconciler: &UserReconciler<'_>,
    task: &UserTask<'_>,
) -> Option<(String, Revocation)> {
    let time: Timestamp = task.cached.status.certificates_revoked_before.as_ref()?.parse().ok()?;
    let entry = Revocation { issued_before: time.as_second(), expires: time.as_second() + CA_VALIDITY };
    let is_lost = is_tls(task.user)
        && reconciler.revocation_list.valid_from(&task.username) < Some(entry.issued_before);
    is_lost.then(|| (task.username.clone(), entry))
}

/// Puts the results of [`entry_missing_after_restore`] back into the list.
///
/// # Errors
/// The API server does not respond or rejects the list, or the cluster lacks its clients CA.
pub async fn restore_entries(
    reconciler: &UserReconciler<'_>,
    entries: Vec<(String, Revocation)>,
) -> Result<(), UserReconcileError> {
    if entries.is_empty() {
        return Ok(());
    }
    add_to_list_or_report_full(reconciler, |_| entries).await
}

async fn add_to_list_or_report_full(
    reconciler: &UserReconciler<'_>,
    entries: impl FnOnce(&RevocationList) -> Vec<(String, Revocation)>,
) -> Result<(), UserReconcileError> {
    for subject in add_to_list(&reconciler.input.key, entries, reconciler.context).await? {
        let Some(cluster) = &reconciler.input.cluster else { continue };
        report_list_full(&subject, &cluster.object_ref(&()), &reconciler.input.key.name, reconciler.context)
            .await;
    }
    Ok(())
}

async fn report_list_full(subject: &str, object: &ObjectReference, cluster: &str, context: &Context) {
    let note = format!(
        "the certificates of {subject} stay valid, because the revocation list of KafkaCluster {cluster} is full: {HOW_TO_SHORTEN}"
    );
    tracing::warn!(
        user = subject,
        cluster,
        "failed to revoke a user's certificates, which stay valid, because the revocation list is full: \
         {HOW_TO_SHORTEN}"
    );
    report::event(context, object, EventType::Warning, CERTIFICATE_NOT_REVOKED, note).await;
}

/// Records the expiry of certificates that outlive their replacement, as after `validityDays` was lowered. A
/// later revocation then lasts long enough.
pub async fn record_replaced_expiry(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    let entry = |task: &UserTask<'_>| {
        let expires =
            task.replaced_not_after.filter(|not_after| Some(*not_after) > task.not_after)?.as_second();
        Some((subject(task.user), Revocation { issued_before: 0, expires }))
    };
    let entries: Vec<_> = tasks.iter().filter_map(entry).collect();

    if !entries.is_empty()
        && let Err(error) = add_to_list(&reconciler.input.key, |_| entries, reconciler.context).await
    {
        let message = error.to_string();
        for task in tasks.iter_mut().filter(|task| entry(task).is_some()) {
            task.record_failure(UserReconcileError::RevocationList(message.clone()));
        }
    }
}

/// Adds entries to the stored list. Returns the subjects that exceed its size limit.
async fn add_to_list(
    cluster: &ClusterKey,
    entries: impl FnOnce(&RevocationList) -> Vec<(String, Revocation)>,
    context: &Context,
) -> Result<BTreeSet<String>, UserReconcileError> {
    let name = names::clients_ca_secret(&cluster.name);
    let api = Api::<Secret>::namespaced(context.writer.client().clone(), &cluster.namespace);
    let ca =
        api.get_opt(&name).await?.filter(|secret| secret.labels().get(names::CLUSTER) == Some(&cluster.name));
    let ca = ca.ok_or(UserReconcileError::NoClientsCa)?;

    let mut list = revocation::read(Some(&ca));
    let entries = entries(&list);
    revocation::prune(&mut list, CertificateAuthority::read(&ca).as_ref(), clock::now());
    let rejected = revocation::extend(&mut list, entries);

    let mut write_result = Ok(());
    if let Some(patch) = revocation::patch(&ca, &list) {
        write_result = context.writer.patch::<Secret>(&cluster.namespace, &name, &patch).await.map(drop);
    }

    // The cluster's reconciliation copies the list to the nodes. A write can succeed without a response.
    context.metadata.trigger_reconcile(cluster);
    Ok(write_result.map(|()| rejected)?)
}
