//! Applies the planned user changes to Kafka, batching many users into each request.

use super::{credentials::scram::Mechanism, plan::principal, work::UserTask};
use crate::kafka::{AclEntry, Admin, KafkaError, access::ChangeResults};
use ottla_api::user::AuthenticationType;
use std::time::Duration;

/// Limit on the changes per request, so that the controller finishes well within the request timeout.
const MAX_CHANGES_PER_REQUEST: usize = 1_000;

const ACLS: &str = "spec.authorization.acls";
const AUTHENTICATION: &str = "spec.authentication";
const QUOTAS: &str = "spec.quotas";

/// Applies the changes of all active tasks. Passwords are set last, so that the ACLs and quotas are in place
/// before a client can authenticate.
pub async fn apply_changes(admin: &Admin, tasks: &mut [UserTask<'_>], now: Duration) {
    remove_passwords(admin, tasks, now).await;

    let principals: Vec<_> = tasks.iter().map(|task| principal(&task.username)).collect();
    let created = collect_changes(tasks, |task| task.plan.changes.create.iter().cloned().collect());
    for batch in created.chunks(MAX_CHANGES_PER_REQUEST) {
        let acls: Vec<_> = with_principals(batch, &principals).collect();
        record_response(tasks, batch, ACLS, admin.create_acls(&acls).await, now);
    }

    let deleted = collect_changes(tasks, |task| task.plan.changes.delete.iter().cloned().collect());
    for batch in deleted.chunks(MAX_CHANGES_PER_REQUEST) {
        let acls: Vec<_> = with_principals(batch, &principals).collect();
        record_response(tasks, batch, ACLS, admin.delete_acls(&acls).await, now);
    }

    alter_quotas(admin, tasks, now).await;

    // Kafka rejects a request that names a user twice.
    for mechanism in [Mechanism::Sha256, Mechanism::Sha512] {
        set_passwords(admin, tasks, mechanism, now).await;
    }
}

/// Collects the changes that `select` returns for each active task, each with the task's index.
fn collect_changes<T>(tasks: &[UserTask<'_>], select: impl Fn(&UserTask<'_>) -> Vec<T>) -> Vec<(usize, T)> {
    let active = tasks.iter().enumerate().filter(|(_, task)| task.is_active());
    active.flat_map(|(index, task)| select(task).into_iter().map(move |change| (index, change))).collect()
}

fn with_principals<'a>(
    batch: &'a [(usize, AclEntry)],
    principals: &'a [String],
) -> impl Iterator<Item = (&'a str, &'a AclEntry)> {
    batch.iter().filter_map(|(index, entry)| Some((principals.get(*index)?.as_str(), entry)))
}

async fn remove_passwords(admin: &Admin, tasks: &mut [UserTask<'_>], now: Duration) {
    // Kafka rejects a request that names a user twice.
    for type_ in [AuthenticationType::ScramSha256, AuthenticationType::ScramSha512] {
        let Some(mechanism) = Mechanism::of(type_) else { continue };
        let needs_removal = |task: &UserTask<'_>| task.plan.changes.remove_passwords.contains(&type_);
        let removed = collect_changes(tasks, |task| {
            needs_removal(task).then(|| task.username.clone()).into_iter().collect()
        });
        for batch in removed.chunks(MAX_CHANGES_PER_REQUEST) {
            let users: Vec<_> = batch.iter().map(|(_, name)| (name.as_str(), mechanism.code())).collect();
            record_response(tasks, batch, AUTHENTICATION, admin.remove_passwords(&users).await, now);
        }
    }
}

async fn alter_quotas(admin: &Admin, tasks: &mut [UserTask<'_>], now: Duration) {
    let changed = collect_changes(tasks, |task| {
        let changes = &task.plan.changes.quotas;
        (!changes.is_empty()).then(|| (task.username.clone(), changes.clone())).into_iter().collect()
    });

    for batch in changed.chunks(MAX_CHANGES_PER_REQUEST) {
        let changes: Vec<_> = batch.iter().map(|(_, (name, changes))| (name.as_str(), &**changes)).collect();
        record_response(tasks, batch, QUOTAS, admin.alter_quotas(&changes).await, now);
    }
}

async fn set_passwords(admin: &Admin, tasks: &mut [UserTask<'_>], mechanism: Mechanism, now: Duration) {
    let set = collect_changes(tasks, |task| {
        let passwords = task.passwords.iter().filter(|(other, _)| *other == mechanism);
        passwords.map(|(_, salted)| (task.username.clone(), salted.clone())).collect()
    });

    for batch in set.chunks(MAX_CHANGES_PER_REQUEST) {
        let passwords: Vec<_> =
            batch.iter().map(|(_, (name, salted))| ((name.as_str(), mechanism.code()), salted)).collect();
        record_response(tasks, batch, AUTHENTICATION, admin.set_passwords(&passwords).await, now);
    }
}

/// Records each result in the response on its user's task.
fn record_response<T>(
    tasks: &mut [UserTask<'_>],
    batch: &[(usize, T)],
    field: &str,
    response: Result<ChangeResults, KafkaError>,
    now: Duration,
) {
    let (results, failure) = match response {
        Ok(results) => (results, None),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };

    let mut results = results.into_iter();
    for (index, _) in batch {
        let Some(task) = tasks.get_mut(*index) else { continue };
        match results.next() {
            Some(result) => task.record_result(field, result, now),
            None => task.record_failure(super::reconcile::UserReconcileError::BatchFailed(
                failure.clone().unwrap_or_default(),
            )),
        }
    }
}
