//! Handles `KafkaUser`s from a manifest export that is older than the restored backup.
//!
//! If such a resource has an allow ACL or a password that the backup lacks, that access was revoked after the
//! export, so it is withheld (not applied). This lasts while the resource has the export annotation, which
//! the operator removes once the spec matches the restored state.

use super::{
    acl::{self, AclSet},
    credentials::scram::Mechanism,
    plan::{ExistingUsers, UserSettings},
    reconcile::UserReconciler,
    work::UserTask,
};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kube::ResourceExt;
use ottla_api::{
    KafkaUser,
    conditions::Outcome,
    reasons::user::ACCESS_WITHDRAWN,
    user::{AuthenticationType, EXPORTED_AT},
};
use ottla_wire::acl::DENY;
use serde_json::json;

const MAX_CONCURRENT_REQUESTS: usize = 8;

/// Removes from `desired` the allow ACLs that Kafka lacks, adds the deny ACLs that only Kafka has, and
/// returns both. `None` if the resource is not outdated.
pub fn withhold_acls(
    user: &KafkaUser,
    desired: &mut UserSettings,
    existing_users: &ExistingUsers<'_>,
) -> Option<AclSet> {
    let exported_at: Timestamp = user.annotations().get(EXPORTED_AT)?.parse().ok()?;
    if existing_users.restored_access_ms()? <= exported_at.as_millisecond() {
        return None;
    }

    let restored_acls = existing_users.settings_of(&user.username()).acls;
    let withheld: AclSet =
        desired.acls.difference(&restored_acls).filter(|entry| entry.permission != DENY).cloned().collect();
    desired.acls.retain(|entry| !withheld.contains(entry));
    // A DENY rule may have been added after the export.
    let denials = restored_acls.into_iter().filter(|entry| entry.permission == DENY);
    let added_denials: AclSet = denials.filter(|entry| !desired.acls.contains(entry)).collect();
    desired.acls.extend(added_denials.iter().cloned());
    Some(withheld.into_iter().chain(added_denials).collect())
}

/// Keeps an outdated resource from setting a password that differs from the restored one.
pub fn withhold_password(task: &mut UserTask<'_>, type_: AuthenticationType) {
    let differs = task.passwords.iter().any(|(mechanism, _)| Some(*mechanism) == Mechanism::of(type_));
    // A password that was generated just now is not from the export.
    let is_rotation = task.cached.unsaved_password.is_some() && task.stored_credentials.contains_key(&type_);

    task.cached.is_password_withheld = task.withheld_acls.is_some() && differs && !is_rotation;
    if task.cached.is_password_withheld {
        task.passwords.clear();
    }
}

/// The condition of a resource from which something is withheld.
pub fn outcome(task: &UserTask<'_>) -> Option<Outcome> {
    let acls = task.withheld_acls.as_ref()?;
    let (denied, allowed): (Vec<_>, Vec<_>) = acls.iter().partition(|entry| entry.permission == DENY);
    let mut differences = Vec::new();
    if task.cached.is_password_withheld && !task.plan.managed.passwords.is_empty() {
        differences.push("lacks the password in its Secret".to_owned());
    }
    if let Some(first) = allowed.first() {
        differences.push(format!("lacks {} of its ACLs, such as \"{}\"", allowed.len(), acl::text(first)));
    }
    if let Some(first) = denied.first() {
        differences.push(format!("has {} more DENY rules, such as \"{}\"", denied.len(), acl::text(first)));
    }
    if differences.is_empty() {
        return None;
    }

    let message = format!(
        "the restored backup is newer than this exported KafkaUser, and {}. That access stays withdrawn. \
         Delete or correct the KafkaUser, or remove the annotation {EXPORTED_AT} to apply it",
        differences.join(" and ")
    );
    Some(Outcome::degraded(ACCESS_WITHDRAWN, message, false))
}

/// Removes the export annotation from resources that match the restored state, so that later spec changes
/// apply.
pub async fn finish(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    let matches_backup = |task: &&mut UserTask<'_>| {
        task.withheld_acls.is_some() && task.is_active() && outcome(task).is_none()
    };
    let finished = stream::iter(tasks.iter_mut().filter(matches_backup));
    finished.for_each_concurrent(MAX_CONCURRENT_REQUESTS, |task| remove_annotation(reconciler, task)).await;
}

async fn remove_annotation(reconciler: &UserReconciler<'_>, task: &mut UserTask<'_>) {
    let namespace = task.user.namespace().unwrap_or_default();
    let name = task.user.name_any();
    let patch = json!({"metadata": {"uid": task.user.uid(), "annotations": {EXPORTED_AT: null}}});
    if let Err(error) =
        reconciler.context.writer.patch_if_exists::<KafkaUser>(&namespace, &name, &patch).await
    {
        task.record_failure(error);
    }
}
