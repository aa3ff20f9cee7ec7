//! Keeps users' Secrets in sync. They are checked periodically against the credentials in Kafka, and are
//! written only after all brokers accept the user.

use super::{
    credentials::{
        certificate::{self, UserCertificate},
        password::{self, Secrets},
        scram::Mechanism,
        secret::{self, UserCredential},
    },
    enforcement, finalizer, outdated,
    reconcile::UserReconciler,
    revocation,
    work::{SecretCheck, UserTask},
};
use crate::{
    certificates::{BACKDATE_SECONDS, CertificateAuthority, DAY, IssueReason, add_seconds},
    clock, ids,
    kafka::SaltedPassword,
    write::WriteError,
};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kube::ResourceExt;
use ottla_api::{
    conditions::{Outcome, State},
    reasons::user::{APPLY_REFUSED, CERTIFICATE_FAILED, CLUSTER_NOT_READY},
    user::AuthenticationType,
};
use ottla_wire::records::metadata::UserScramCredentialRecord;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Limit on the users whose Secrets are read or written concurrently.
const CONCURRENCY: usize = 8;

/// Postpones the check of Secrets that are unchanged according to the watch.
pub fn skip_unchanged(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    let ca_digest = digest(reconciler.signer.as_ref());
    let now = clock::now();

    for task in tasks.iter_mut().filter(|task| task.is_secret_check_due(reconciler.input.now)) {
        let namespace = task.user.namespace().unwrap_or_default();
        let has_version = |name: &str, version: &Option<String>| {
            reconciler.context.secret_versions.is_at(&namespace, name, version.as_deref())
        };
        let is_unchanged = task.cached.last_check.as_ref().is_some_and(|check| {
            let [user_secret_version, password_secret_version] = &check.versions;
            task.has_same_inputs(check)
                && check.problem.is_none()
                && check.ca_digest == digest_with_revocation(ca_digest, reconciler, task)
                && now < check.expires
                && has_version(&task.user.name_any(), user_secret_version)
                && password::source(task.user)
                    .is_none_or(|(name, _)| has_version(name, password_secret_version))
        });

        if let Some(check) = task.cached.last_check.as_mut().filter(|_| is_unchanged) {
            check.at = reconciler.input.now;
        }
    }
}

fn digest(signer: Option<&CertificateAuthority>) -> u64 {
    let mut hasher = DefaultHasher::new();
    signer.map(|ca| (&ca.current.certificate, ca.trust_bundle())).hash(&mut hasher);
    hasher.finish()
}

/// Extends the digest of the CA by the user's entry in the revocation list.
fn digest_with_revocation(ca_digest: u64, reconciler: &UserReconciler<'_>, task: &UserTask<'_>) -> u64 {
    ca_digest ^ reconciler.revocation_list.valid_from(&task.username).unwrap_or(0).unsigned_abs()
}

/// When the user's certificate is next due for renewal. One that expires with its CA is not renewed.
fn renewal_time(task: &UserTask<'_>, now: Timestamp) -> Option<Timestamp> {
    let renewal =
        certificate::desired_certificate("", task.user.spec.authentication.as_ref()?).renew_before?;
    let not_after = task.not_after?;
    Some(Some(add_seconds(not_after, -renewal)).filter(|at| *at > now).unwrap_or(not_after))
}

/// Checks the Secrets that are due, and plans the passwords to set in Kafka and the Secrets to write.
pub async fn check_secrets(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    let active = stream::iter(tasks.iter_mut().filter(|task| task.is_active()));
    active.for_each_concurrent(CONCURRENCY, |task| check_user_secrets(reconciler, task)).await;
}

async fn check_user_secrets(reconciler: &UserReconciler<'_>, task: &mut UserTask<'_>) {
    let Some(type_) = task.credential_type() else { return };
    if !task.is_secret_check_due(reconciler.input.now) {
        let problem = task.cached.last_check.as_ref().and_then(|previous| previous.problem.clone());
        return problem.into_iter().for_each(|outcome| task.record_problem(outcome));
    }

    let secrets = match Secrets::read(task.user, reconciler.context.writer.client()).await {
        Ok(secrets) => secrets,
        Err(error) => return task.record_failure(error),
    };

    // A Secret that is deleted with its namespace cannot be recreated, and the backup must keep its password.
    if secrets.user_secret.is_none() && !task.stored_credentials.is_empty() {
        let namespace = task.user.namespace().unwrap_or_default();
        match finalizer::is_crd_or_namespace_terminating(&namespace, reconciler.context).await {
            Ok(false) => {}
            Ok(true) => return,
            Err(error) => return task.record_failure(error),
        }
    }

    let now = clock::now();
    let check = SecretCheck {
        inputs_digest: task.inputs_digest,
        salts: task.salts(),
        versions: secrets.versions(),
        at: reconciler.input.now,
        ca_digest: digest_with_revocation(digest(reconciler.signer.as_ref()), reconciler, task),
        // Recheck daily, in case the watch is stuck.
        expires: add_seconds(now, DAY),
        problem: None,
    };
    let is_same = |before: &SecretCheck| {
        SecretCheck { at: check.at, ca_digest: check.ca_digest, expires: check.expires, ..before.clone() }
            == check
    };
    let is_unchanged = task.cached.last_check.as_ref().is_some_and(is_same);
    task.pending_check = Some(check);

    // A certificate can become due for renewal even if nothing has changed.
    if (!is_unchanged || type_ == AuthenticationType::Tls)
        && let Err(problem) = plan_credentials(reconciler, task, type_, secrets).await
    {
        task.cached.last_check =
            task.pending_check.take().map(|check| SecretCheck { problem: Some(problem.clone()), ..check });
        task.record_problem(problem);
    }

    if let (Some(renewal), Some(check)) = (renewal_time(task, now), &mut task.pending_check) {
        check.expires = check.expires.min(renewal);
    }
}

/// Computes the desired Secret, and the credentials that must be updated in Kafka.
async fn plan_credentials(
    reconciler: &UserReconciler<'_>,
    task: &mut UserTask<'_>,
    type_: AuthenticationType,
    secrets: Secrets,
) -> Result<(), Outcome> {
    password::check_secret_ownership(task.user, &secrets)?;
    if secrets.user_secret.is_none() && reconciler.client_listeners.is_changing {
        // An application starts as soon as its Secret appears, and exits if any broker rejects it.
        return Err(Outcome::progressing(
            CLUSTER_NOT_READY,
            "waiting for the brokers to apply new security settings",
        ));
    }
    if let Some(refusal) = enforcement::refusal(reconciler, task)
        && !secrets.user_secret.as_ref().is_some_and(enforcement::holds_credentials)
    {
        return Err(refusal);
    }

    let data = match Mechanism::of(type_) {
        Some(_) => {
            let password = password(task, type_, &secrets)?;
            for credential in &task.plan.managed.passwords {
                let Some(mechanism) = Mechanism::of(*credential) else { continue };
                let salted = credential_if_changed(
                    mechanism,
                    task.stored_credentials.get(credential).cloned(),
                    password.clone(),
                )
                .await;
                task.passwords.extend(salted.map(|salted| (mechanism, salted)));
            }
            outdated::withhold_password(task, type_);
            secret::data(
                &task.username,
                &UserCredential::Password(type_, &password),
                &reconciler.client_listeners,
            )
        }
        None => {
            let issued = ensure_certificate(reconciler, task, &secrets).await?;
            task.not_after = issued.not_after();
            secret::data(&task.username, &UserCredential::Certificate(&issued), &reconciler.client_listeners)
        }
    };

    let desired = secret::secret(task.user, data);
    let is_new_spec = task.cached.status.observed_generation != task.user.metadata.generation;
    if is_new_spec
        || !secrets.user_secret.as_ref().is_some_and(|existing| secret::is_up_to_date(existing, &desired))
    {
        task.secret = Some((desired, secrets.user_secret));
    }
    Ok(())
}

fn password(
    task: &mut UserTask<'_>,
    type_: AuthenticationType,
    secrets: &Secrets,
) -> Result<String, Outcome> {
    let managed_types = &task.cached.status.made.passwords;
    let existing = password::find(
        task.user,
        secrets,
        task.stored_credentials.keys().any(|stored_type| !managed_types.contains(stored_type)),
    );
    let existing = existing.map_err(|problem| {
        // A user that already has a password can keep using it.
        let has_password = task.stored_credentials.contains_key(&type_) && managed_types.contains(&type_);
        let state = if has_password { State::ReadyDegraded } else { State::Degraded };
        Outcome { state, ..problem }
    });

    let generated = || task.cached.unsaved_password.get_or_insert_with(password::generate).clone();
    Ok(existing?.map_or_else(generated, str::to_owned))
}

/// Returns the existing certificate if it is still valid, and otherwise issues a new one.
async fn ensure_certificate(
    reconciler: &UserReconciler<'_>,
    task: &mut UserTask<'_>,
    secrets: &Secrets,
) -> Result<UserCertificate, Outcome> {
    let waiting = || {
        Outcome::progressing(
            CLUSTER_NOT_READY,
            "waiting to issue the user's certificate: the cluster has no clients CA yet",
        )
    };
    let (Some(ca), Some(authentication)) = (&reconciler.signer, &task.user.spec.authentication) else {
        return Err(waiting());
    };

    let desired = certificate::desired_certificate(&task.user.common_name(), authentication);
    let now = clock::now();
    let current = revocation::current_certificate(task.user, secrets.user_secret.as_ref());
    let valid_from = add_seconds(
        Timestamp::UNIX_EPOCH,
        reconciler.revocation_list.valid_from(&task.username).unwrap_or(0),
    );
    let issue_reason = match UserCertificate::read(secrets.user_secret.as_ref(), &desired, ca, now) {
        Ok(_) if current.as_ref().is_some_and(|info| info.not_before < valid_from) => {
            IssueReason::Invalid("the certificate is revoked".to_owned())
        }
        Ok(existing) => return Ok(existing),
        Err(issue_reason) => issue_reason,
    };

    tracing::info!(
        user = task.username, cluster = reconciler.input.key.name, reason = %issue_reason,
        "issuing a KafkaUser's certificate"
    );
    task.replaced_not_after = revocation::last_expiry(current.as_ref(), task.cached);

    // Backdating must not move the certificate before the revocation of its name.
    let ca = ca.clone();
    let now = now.max(add_seconds(valid_from, BACKDATE_SECONDS));
    let issued = move || UserCertificate::issue(&desired, &ca, now, password::generate());
    let issued = crate::blocking::run(issued).await.map_err(|_| waiting())?;
    issued.map_err(|error| Outcome::degraded(CERTIFICATE_FAILED, error.to_string(), false))
}

/// Returns a new credential if the stored one is missing or does not match `password`. Hashing takes
/// milliseconds of CPU time, so it runs on a blocking thread.
async fn credential_if_changed(
    mechanism: Mechanism,
    stored: Option<UserScramCredentialRecord>,
    password: String,
) -> Option<SaltedPassword> {
    let comparison = crate::blocking::run(move || {
        let is_current = stored.is_some_and(|credential| mechanism.matches(&credential, &password));
        (!is_current).then(|| mechanism.salted(&password, ids::fill))
    });
    comparison.await.ok().flatten()
}

/// Writes the Secrets of the users whose changes were applied.
pub async fn write_secrets(reconciler: &UserReconciler<'_>, tasks: &mut [UserTask<'_>]) {
    let ready = stream::iter(tasks.iter_mut().filter(|task| task.is_active()));
    let write = async |task: &mut UserTask<'_>| {
        if let Err(error) = write_secret(reconciler, task).await {
            return task.record_failure(error);
        }

        if let Some(mut check) = task.pending_check.take() {
            for (mechanism, salted) in &task.passwords {
                check.salts.insert(mechanism.code(), salted.salt.clone().into());
            }
            task.cached.last_check = Some(check);
        }
    };
    ready.for_each_concurrent(CONCURRENCY, write).await;
}

/// Writes the user's Secret. If the API server rejects it, the error goes into the user's condition and the
/// write is retried later.
async fn write_secret(reconciler: &UserReconciler<'_>, task: &mut UserTask<'_>) -> Result<(), WriteError> {
    let Some((desired, current)) = task.secret.take() else { return Ok(()) };
    let is_usable = current.as_ref().is_some_and(|existing| {
        secret::text(existing, secret::PASSWORD) == secret::text(&desired, secret::PASSWORD)
    });

    let namespace = task.user.namespace().unwrap_or_default();
    match reconciler.context.writer.apply(&namespace, &[desired], current.as_slice()).await {
        Ok(written) => {
            task.cached.unsaved_password = None;
            if let (Some(check), [applied_secret]) = (&mut task.pending_check, &*written) {
                check.versions[0] = applied_secret.resource_version();
            }
        }
        Err(error) => {
            let Some(message) = error.rejection_message() else { return Err(error) };
            let outcome = Outcome::degraded(APPLY_REFUSED, message, is_usable);
            task.pending_check.iter_mut().for_each(|check| check.problem = Some(outcome.clone()));
            task.not_after = None;
            task.record_problem(outcome);
        }
    }
    Ok(())
}
