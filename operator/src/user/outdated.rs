//! `KafkaUser`s from an export that is older than the restored backup.
//!
//! An allow ACL or a password that such a resource has and the backup lacks was withdrawn in between, so it
//! is not applied. That ends with the resource's annotation, which the operator removes once the two agree.

use super::{
    acl::{self, Entries},
    credentials::scram::Mechanism,
    plan::{Present, Wanted},
    reconcile::Pass,
    work::Work,
};
use crate::tenant::withdrawals::ACCESS_WITHDRAWN;
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kube::ResourceExt;
use ottla_api::{
    KafkaUser,
    conditions::Outcome,
    user::{AuthenticationType, EXPORTED_AT},
};
use serde_json::json;

/// Concurrent requests.
const AT_ONCE: usize = 8;

/// Takes the allow ACLs that Kafka lacks out of `wanted`. Returns `None` unless the resource is outdated.
pub fn withhold_acls(user: &KafkaUser, wanted: &mut Wanted, present: &Present<'_>) -> Option<Entries> {
    let exported: Timestamp = user.annotations().get(EXPORTED_AT)?.parse().ok()?;
    if present.restored_point_ms()? <= exported.as_millisecond() {
        return None;
    }

    let held = present.held(&user.username()).acls;
    let withheld: Entries =
        wanted.acls.difference(&held).filter(|entry| entry.permission != acl::DENY).cloned().collect();
    wanted.acls.retain(|entry| !withheld.contains(entry));
    Some(withheld)
}

/// Keeps an outdated resource from setting a password that differs from the restored one.
pub fn withhold_password(work: &mut Work<'_>, type_: AuthenticationType) {
    let differs = work.passwords.iter().any(|(mechanism, _)| Some(*mechanism) == Mechanism::of(type_));
    // A password that was generated just now is not from the export.
    let is_rotation = work.known.unsaved_password.is_some() && work.stored.contains_key(&type_);

    work.known.is_password_withheld = work.withheld_acls.is_some() && differs && !is_rotation;
    if work.known.is_password_withheld {
        work.passwords.clear();
    }
}

/// The condition of a resource from which something is withheld.
pub fn outcome(work: &Work<'_>) -> Option<Outcome> {
    let acls = work.withheld_acls.as_ref()?;
    let mut missing = Vec::new();
    if work.known.is_password_withheld && !work.plan.made.passwords.is_empty() {
        missing.push("the password in its Secret".to_owned());
    }
    if let Some(first) = acls.first() {
        missing.push(format!("{} of its ACLs, such as \"{}\"", acls.len(), acl::text(first)));
    }
    if missing.is_empty() {
        return None;
    }

    let message = format!(
        "the restored backup is newer than this exported KafkaUser, and lacks {}. That access stays \
         withdrawn. Delete or correct the KafkaUser, or remove the annotation {EXPORTED_AT} to apply it",
        missing.join(" and ")
    );
    Some(Outcome::degraded(ACCESS_WITHDRAWN, message, false))
}

/// Removes the annotation from the resources that agree with the backup, so that later changes apply.
pub async fn finish(pass: &Pass<'_>, works: &mut [Work<'_>]) {
    let agrees =
        |task: &&mut Work<'_>| task.withheld_acls.is_some() && task.goes_on() && outcome(task).is_none();
    let finished = stream::iter(works.iter_mut().filter(agrees));
    finished.for_each_concurrent(AT_ONCE, |work| remove_annotation(pass, work)).await;
}

async fn remove_annotation(pass: &Pass<'_>, work: &mut Work<'_>) {
    let namespace = work.user.namespace().unwrap_or_default();
    let name = work.user.name_any();
    let patch = json!({"metadata": {"uid": work.user.uid(), "annotations": {EXPORTED_AT: null}}});
    if let Err(error) = pass.context.writer.amend_if_there::<KafkaUser>(&namespace, &name, &patch).await {
        work.failed(error);
    }
}
