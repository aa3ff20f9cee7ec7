//! Handles users whose ACLs nothing enforces. Their credentials would give full access, so the operator
//! issues no first ones. A user that already has credentials keeps them, and reports `Degraded`. Does no I/O.

use super::{
    credentials::{
        scram::Mechanism,
        secret::{self, PASSWORD},
    },
    reconcile::UserReconciler,
    work::UserTask,
};
use crate::cluster::spec::protections;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaUser, cluster::EnforcementMode, conditions::Outcome, connect, names,
    reasons::user::ACLS_NOT_ENFORCED,
};
use ottla_client::admin::MissingSecurity;

/// The condition of a user that gets no credentials, unless [`holds_credentials`] is true of its Secret.
pub fn refusal(reconciler: &UserReconciler<'_>, task: &UserTask<'_>) -> Option<Outcome> {
    let (cause, fix) = cause_and_fix(reconciler, task.user)?;
    if has_credentials(reconciler, task) || is_migrating_clients(reconciler.input.cluster.as_ref()?) {
        return None;
    }

    let message = format!(
        "spec.authorization.acls: {cause}, so the user would have full access, and gets no credentials. \
         {fix}, or remove the ACLs if full access is intended"
    );
    Some(Outcome::degraded(ACLS_NOT_ENFORCED, message, false))
}

/// Makes the check of a refused user's Secret due once the refusal no longer applies.
pub fn drop_outdated_refusals(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    for task in tasks {
        let problem = task.cached.last_check.as_ref().and_then(|check| check.problem.as_ref());
        if let Some(problem) = problem.filter(|problem| problem.reason == ACLS_NOT_ENFORCED)
            && refusal(reconciler, task).as_ref() != Some(problem)
        {
            task.cached.last_check = None;
        }
    }
}

/// The condition of a user that is otherwise as specified.
pub fn warning(reconciler: &UserReconciler<'_>, user: &KafkaUser) -> Option<Outcome> {
    let (cause, fix) = cause_and_fix(reconciler, user)?;
    let message = format!(
        "spec.authorization.acls: {cause}, so the user has full access. {fix}, or remove the ACLs if full \
         access is intended"
    );
    Some(Outcome::warning(ACLS_NOT_ENFORCED, message))
}

/// Whether a user's own Secret has a password or a certificate, as after a restore or an adoption.
pub fn holds_credentials(user_secret: &Secret) -> bool {
    [PASSWORD, "user.crt"]
        .into_iter()
        .any(|key| secret::text(user_secret, key).is_some_and(|value| !value.is_empty()))
}

/// `None` if the user asks for no ACLs, or the cluster has an authorizer, be it in permissive mode.
fn cause_and_fix(reconciler: &UserReconciler<'_>, user: &KafkaUser) -> Option<(String, &'static str)> {
    let cluster = reconciler.input.cluster.as_ref()?;
    let has_acls = user.spec.authorization.as_ref().is_some_and(|section| !section.acls.is_empty());
    if !has_acls || is_generated_for_workers(user) {
        return None;
    }

    let name = cluster.name_any();
    if cluster.spec.authorization.is_none() {
        let fix = "Set spec.authorization on the cluster (with spec.security.target: closed if it has \
            clients that lack ACLs)";
        return Some((format!("KafkaCluster {name} has no spec.authorization"), fix));
    }

    // The last valid spec stays in effect if the one that adds the field is rejected.
    let is_absent = mode(cluster, protections::AUTHORIZATION) == Some(EnforcementMode::Absent);
    (is_absent && !reconciler.client_listeners.is_changing).then(|| {
        let cause = format!("spec.authorization of KafkaCluster {name} is not in effect");
        (cause, "Fix what the cluster's conditions report")
    })
}

/// The operator derives the ACLs of Kafka Connect workers, so that they keep working once authorization is
/// enabled. They are not a restriction that anyone asked for.
fn is_generated_for_workers(user: &KafkaUser) -> bool {
    let labels = user.labels();
    labels.contains_key(connect::names::CONNECT)
        && labels.get("app.kubernetes.io/managed-by").is_some_and(|manager| manager == names::FIELD_MANAGER)
}

/// Whether Kafka has a password of the user, or the operator has issued credentials for it. Deleting the
/// Secret to replace them must keep working.
fn has_credentials(reconciler: &UserReconciler<'_>, task: &UserTask<'_>) -> bool {
    let has_password = [Mechanism::Sha256, Mechanism::Sha512].into_iter().any(|mechanism| {
        reconciler.image.security.scram.contains_key(&(mechanism.code(), task.username.as_str().into()))
    });
    has_password || task.cached.status.secret.is_some() || task.cached.has_recorded_certificate
}

/// Whether a listener's authentication is in permissive mode. Its clients need users to move to, and have
/// full access without them.
fn is_migrating_clients(cluster: &KafkaCluster) -> bool {
    cluster.spec.listeners.iter().any(|listener| {
        let setting = protections::name(&listener.name, MissingSecurity::Authentication);
        mode(cluster, &setting) == Some(EnforcementMode::Trial)
    })
}

fn mode(cluster: &KafkaCluster, setting: &str) -> Option<EnforcementMode> {
    cluster.status.as_ref()?.security.as_ref()?.protections.get(setting).copied()
}
