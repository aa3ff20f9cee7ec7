//! Writes the statuses of `KafkaUser`s: ownership before anything is created in Kafka, and the outcome
//! afterward.

use super::{
    enforcement, finalizer, outdated,
    reconcile::{UserInput, UserReconcileError, UserReconciler},
    revocation,
    work::{CachedUser, UserAction, UserTask},
};
use crate::{
    clock,
    context::{Context, report},
    write::WriteError,
};
use futures::{StreamExt, stream};
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    KafkaUser, KafkaUserStatus,
    conditions::{self, ConditionType, Outcome},
    reasons::{
        events::CERTIFICATE_SHORTENED,
        user::{ADDRESS_PENDING, CREATING, NO_LISTENER},
    },
    user::AuthenticationType,
};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

const MAX_CONCURRENT_WRITES: usize = 8;
/// Limit on the events that one batch publishes. Further users get only their condition.
const MAX_EVENTS: usize = 10;

/// Adds the finalizer, and records in `status.made` the entries that are about to be created. If the
/// reconciliation is then interrupted, they are not mistaken for unmanaged entries.
pub async fn record_intents(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    let has_intent = |task: &&mut UserTask<'_>| {
        // A resource that only adopts existing entries needs the finalizer too.
        let adopts =
            !task.cached.has_finalizer && (!task.plan.managed.is_empty() || task.not_after.is_some());
        task.is_active()
            && task.action == UserAction::Apply
            && (task.changes_kafka() || task.secret.is_some() || adopts)
    };

    let record = async |task: &mut UserTask<'_>| {
        if let Err(error) = record_intent(reconciler.context, task).await {
            task.record_failure(error);
        }
    };
    stream::iter(tasks.iter_mut().filter(has_intent))
        .for_each_concurrent(MAX_CONCURRENT_WRITES, record)
        .await;
}

async fn record_intent(context: &Context, task: &mut UserTask<'_>) -> Result<(), UserReconcileError> {
    finalizer::add_finalizer(task.user, task.cached, context).await?;

    let managed = task.managed_during_changes();
    if task.changes_kafka() && (task.cached.status.made != managed || task.cached.is_status_uncertain) {
        let username = Some(task.username.clone());
        let mut status = KafkaUserStatus { made: managed, username, ..task.cached.status.clone() };
        if status.conditions.is_empty() {
            let creating = Outcome::progressing(CREATING, "the user is being created");
            status.conditions = creating.conditions(&[], task.user.metadata.generation, clock::now());
        }
        write(context, task.user, task.cached, status).await?;
    }
    Ok(())
}

/// Writes each task's outcome to its user's status.
pub async fn report_results(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    let events = AtomicUsize::new(0);
    let update_status = async |task: &mut UserTask<'_>| {
        let secret = task.credential_type().and_then(|_| {
            let previous = task.cached.status.secret.clone();
            if task.problem.is_none() { Some(task.user.name_any()) } else { previous }
        });
        let outcome = outcome(task, reconciler);

        let is_new = task.not_after.map(|time| time.to_string()) != task.cached.status.certificate_not_after;
        if let Some(note) =
            early_expiry_warning(task, reconciler).filter(|_| is_new && task.not_after.is_some())
            && events.fetch_add(1, Ordering::Relaxed) < MAX_EVENTS
        {
            let user = task.user.object_ref(&());
            report::event(reconciler.context, &user, EventType::Warning, CERTIFICATE_SHORTENED, note).await;
        }

        let mut status = task.status(&outcome, secret, clock::now());
        if let Some(time) = revocation::revoked_before_for_status(reconciler, task) {
            status.certificates_revoked_before = Some(time);
        }
        if let Err(error) =
            write_if_changed(reconciler.context, task.user, task.cached, status, &outcome, &events).await
        {
            task.record_failure(error);
        }
    };

    let completed =
        tasks.iter_mut().filter(|task| task.failure.is_none() && task.action == UserAction::Apply);
    stream::iter(completed).for_each_concurrent(MAX_CONCURRENT_WRITES, update_status).await;
}

fn outcome(task: &UserTask<'_>, reconciler: &UserReconciler<'_>) -> Outcome {
    let problem = task.problem.as_ref().or(task.warning.as_ref());
    let cluster = &reconciler.input.key.name;
    let listener_problem = || {
        let type_ = task.user.spec.authentication.as_ref()?.type_;
        if reconciler.client_listeners.for_user_type(type_).is_none()
            && super::credentials::client_listeners::has_listener(reconciler.input.cluster.as_ref()?, type_)
        {
            let message = format!(
                "the listener of KafkaCluster {cluster} for this user's authentication type has no address \
                 yet; see the cluster's ListenersReady condition"
            );
            return Some(Outcome {
                reason: ADDRESS_PENDING,
                message,
                state: conditions::State::ReadyProgressing,
            });
        }

        let type_ = serde_json::to_value(
            Some(type_).filter(|type_| reconciler.client_listeners.for_user_type(*type_).is_none())?,
        )
        .ok()?;
        let listener_type = type_.as_str()?.trim_end_matches("-external");
        let message = format!(
            "spec.authentication: no listener of KafkaCluster {cluster} uses authentication type \
             {listener_type}; change spec.authentication.type, or add such a listener to the cluster"
        );
        Some(Outcome::warning(NO_LISTENER, message))
    };

    let ready = || {
        let mut message = "the user is as specified".to_owned();
        let unmanaged_count = task.plan.unmanaged_acls.len();
        if unmanaged_count > 0 {
            message += &format!(
                "; {unmanaged_count} ACL(s) that this KafkaUser does not manage also apply, see status.otherAcls"
            );
        }
        if let Some(note) = early_expiry_warning(task, reconciler) {
            message += &format!("; {note}");
        }
        Outcome::ready(message)
    };

    problem
        .cloned()
        .or_else(|| outdated::outcome(task))
        .or_else(listener_problem)
        .or_else(|| enforcement::warning(reconciler, task.user))
        .unwrap_or_else(ready)
}

/// Explains a certificate that expires with the clients CA, and so earlier than its spec requests.
fn early_expiry_warning(task: &UserTask<'_>, reconciler: &UserReconciler<'_>) -> Option<String> {
    task.credential_type().filter(|type_| *type_ == AuthenticationType::Tls)?;
    let recorded = || task.cached.status.certificate_not_after.as_ref()?.parse().ok();
    let not_after = task.not_after.or_else(recorded)?;
    (not_after == reconciler.signer.as_ref()?.current.info.not_after).then(|| {
        format!(
            "the certificate expires with the clients CA at {not_after}, earlier than validityDays allows. Renew the CA before then"
        )
    })
}

/// Reports the same outcome on all users that match `is_affected`.
///
/// # Errors
/// The API server does not accept a status.
pub async fn report_outcome(
    input: &UserInput,
    outcome: &Outcome,
    is_affected: impl Fn(&CachedUser) -> bool,
    mut cached: HashMap<String, &mut CachedUser>,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let events = AtomicUsize::new(0);
    let live = input.users.iter().filter(|user| user.metadata.deletion_timestamp.is_none());
    let affected = live.filter_map(|user| {
        Some((user, cached.remove(&user.qualified_name()).filter(|entry| is_affected(entry))?))
    });
    let affected: Vec<_> = affected.collect();

    let update_status = async |(user, cached): (&Arc<KafkaUser>, &mut CachedUser)| {
        let status = with_outcome(user, cached, outcome);
        write_if_changed(context, user, cached, status, outcome, &events).await
    };
    let results: Vec<_> =
        stream::iter(affected).map(update_status).buffer_unordered(MAX_CONCURRENT_WRITES).collect().await;
    results.into_iter().try_for_each(|result| result.map_err(UserReconcileError::from))
}

/// Reports on terminating users why their deletion is blocked.
///
/// # Errors
/// The API server does not accept a status.
pub async fn report_blocked_deletions(
    input: &UserInput,
    blocker: &Outcome,
    mut cached: HashMap<String, &mut CachedUser>,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let message = format!(
        "{}, so the user's credentials and ACLs cannot be deleted yet. The deletion completes when the cluster \
         runs; do not remove the finalizer",
        blocker.message
    );
    let outcome = Outcome { message, ..blocker.clone() };

    let events = AtomicUsize::new(0);
    for user in input.users.iter().filter(|user| user.metadata.deletion_timestamp.is_some()) {
        if let Some(cached) =
            cached.remove(&user.qualified_name()).filter(|entry| entry.has_finalizer && !entry.is_removed)
        {
            let status = with_outcome(user, cached, &outcome);
            write_if_changed(context, user, cached, status, &outcome, &events).await?;
        }
    }
    Ok(())
}

/// Reports why a tenant's user has no access, and clears the status fields that describe the user in Kafka.
///
/// # Errors
/// The API server does not accept the status.
pub async fn reject(
    user: &KafkaUser,
    cached: &mut CachedUser,
    outcome: &Outcome,
    events: &AtomicUsize,
    context: &Context,
) -> Result<(), UserReconcileError> {
    (cached.last_check, cached.revocation_checked) = (None, None);
    let KafkaUserStatus { observed_generation, conditions, secret, certificates_revoked_before, .. } =
        with_outcome(user, cached, outcome);
    let status = KafkaUserStatus {
        observed_generation,
        conditions,
        secret,
        certificates_revoked_before,
        ..KafkaUserStatus::default()
    };
    Ok(write_if_changed(context, user, cached, status, outcome, events).await?)
}

/// Reports why a tenant's user is pending. An existing result for its current spec is kept, unless `outcome`
/// is an error.
///
/// # Errors
/// The API server does not accept the status.
pub async fn report_waiting(
    user: &KafkaUser,
    cached: &mut CachedUser,
    outcome: &Outcome,
    events: &AtomicUsize,
    context: &Context,
) -> Result<(), UserReconcileError> {
    let has_result = cached.status.observed_generation == user.metadata.generation
        || conditions::is_ready(&cached.status.conditions);
    cached.is_reported = true;
    if has_result && outcome.state != conditions::State::Degraded {
        return Ok(());
    }

    let status = with_outcome(user, cached, outcome);
    Ok(write_if_changed(context, user, cached, status, outcome, events).await?)
}

/// The current status with the conditions of `outcome`.
fn with_outcome(user: &KafkaUser, cached: &CachedUser, outcome: &Outcome) -> KafkaUserStatus {
    let generation = user.metadata.generation;
    KafkaUserStatus {
        observed_generation: generation,
        conditions: outcome.conditions(&cached.status.conditions, generation, clock::now()),
        ..cached.status.clone()
    }
}

/// Writes the status if it has changed, and publishes an event if the reason has changed.
async fn write_if_changed(
    context: &Context,
    user: &KafkaUser,
    cached: &mut CachedUser,
    status: KafkaUserStatus,
    outcome: &Outcome,
    events: &AtomicUsize,
) -> Result<(), WriteError> {
    cached.is_reported = true;
    if cached.status == status && !cached.is_status_uncertain {
        return Ok(());
    }

    let before = cached.status.conditions.clone();
    write(context, user, cached, status).await?;

    let is_new_reason = conditions::find(ConditionType::Ready, &before)
        .is_none_or(|condition| condition.reason != outcome.reason);
    if is_new_reason && events.fetch_add(1, Ordering::Relaxed) < MAX_EVENTS {
        context.publish_outcome(&user.object_ref(&()), &before, outcome).await;
    }
    Ok(())
}

async fn write(
    context: &Context,
    user: &KafkaUser,
    cached: &mut CachedUser,
    status: KafkaUserStatus,
) -> Result<(), WriteError> {
    let namespace = user.namespace().unwrap_or_default();
    cached.is_status_uncertain = true;
    context.writer.status::<KafkaUser>(&namespace, &user.name_any(), &status).await?;

    cached.status = status;
    cached.is_status_uncertain = false;
    Ok(())
}

/// Reports a conflict on the resources whose username is owned by another resource.
///
/// # Errors
/// The API server does not accept a status.
pub async fn report_conflicts(
    reconciler: &UserReconciler<'_>,
    rejected: &[(&KafkaUser, Outcome)],
    mut cached: HashMap<String, &mut CachedUser>,
) -> Result<(), UserReconcileError> {
    let events = AtomicUsize::new(0);
    for (user, outcome) in rejected {
        let Some(cached) = cached.remove(&user.qualified_name()) else { continue };
        let status = with_outcome(user, cached, outcome);
        write_if_changed(reconciler.context, user, cached, status, outcome, &events).await?;
    }
    Ok(())
}
