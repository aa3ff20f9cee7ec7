//! Keeps users' Secrets in sync. They are checked periodically against the credentials in Kafka, and are
//! written only after all brokers accept the user.

use super::{
    credentials::{
        certificate::{self, Certified},
        password::{self, Secrets},
        scram::Mechanism,
        secret::{self, Proof},
    },
    finalizer, outdated,
    reconcile::Pass,
    revocation,
    work::{SecretCheck, Work},
};
use crate::{
    certificates::{BACKDATED, CertificateAuthority, DAY, Due, later},
    clock, ids,
    kafka::Salted,
    write::WriteError,
};
use futures::{StreamExt, stream};
use jiff::Timestamp;
use kube::ResourceExt;
use ottla_api::{
    conditions::{Outcome, State},
    user::AuthenticationType,
};
use ottla_wire::records::metadata::UserScramCredentialRecord;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Limit on the users whose Secrets are read or written concurrently.
const AT_ONCE: usize = 8;

/// Postpones the check of Secrets that are unchanged according to the watch.
pub fn skip_unchanged(reconciler: &Pass<'_>, tasks: &mut [Work<'_>]) {
    let signer = digest(reconciler.signer.as_ref());
    let now = clock::now();

    for task in tasks.iter_mut().filter(|task| task.is_due_for_a_look(reconciler.input.now)) {
        let namespace = task.user.namespace().unwrap_or_default();
        let is_at = |name: &str, version: &Option<String>| {
            reconciler.context.secret_versions.is_at(&namespace, name, version.as_deref())
        };
        let is_unchanged = task.known.look.as_ref().is_some_and(|check| {
            let [own, provided] = &check.versions;
            task.is_same_as(check)
                && check.problem.is_none()
                && check.signer == with_revocation(signer, reconciler, task)
                && now < check.expires
                && is_at(&task.user.name_any(), own)
                && password::source(task.user).is_none_or(|(name, _)| is_at(name, provided))
        });

        if let Some(check) = task.known.look.as_mut().filter(|_| is_unchanged) {
            check.at = reconciler.input.now;
        }
    }
}

fn digest(signer: Option<&CertificateAuthority>) -> u64 {
    let mut hasher = DefaultHasher::new();
    signer.map(|ca| (&ca.current.certificate, ca.trusted())).hash(&mut hasher);
    hasher.finish()
}

/// Extends the digest of the CA by the user's entry in the revocation list.
fn with_revocation(signer: u64, reconciler: &Pass<'_>, task: &Work<'_>) -> u64 {
    signer ^ reconciler.revoked.valid_from(&task.username).unwrap_or(0).unsigned_abs()
}

/// When the user's certificate is next due for renewal. One that expires with its CA is not renewed.
fn renewal_time(task: &Work<'_>, now: Timestamp) -> Option<Timestamp> {
    let renewal = certificate::wanted("", task.user.spec.authentication.as_ref()?).renewal?;
    let not_after = task.not_after?;
    Some(Some(later(not_after, -renewal)).filter(|at| *at > now).unwrap_or(not_after))
}

/// Checks the Secrets that are due, and plans the passwords to set in Kafka and the Secrets to write.
pub async fn carry_out(reconciler: &Pass<'_>, tasks: &mut [Work<'_>]) {
    let active = stream::iter(tasks.iter_mut().filter(|task| task.goes_on()));
    active.for_each_concurrent(AT_ONCE, |task| look(reconciler, task)).await;
}

async fn look(reconciler: &Pass<'_>, task: &mut Work<'_>) {
    let Some(type_) = task.proof() else { return };
    if !task.is_due_for_a_look(reconciler.input.now) {
        let problem = task.known.look.as_ref().and_then(|previous| previous.problem.clone());
        return problem.into_iter().for_each(|outcome| task.note(outcome));
    }

    let secrets = match Secrets::read(task.user, reconciler.context.writer.client()).await {
        Ok(secrets) => secrets,
        Err(error) => return task.failed(error),
    };

    // A Secret that is deleted with its namespace cannot be recreated, and the backup must keep its password.
    if secrets.own.is_none() && !task.stored.is_empty() {
        let namespace = task.user.namespace().unwrap_or_default();
        match finalizer::go_with_others(&namespace, reconciler.context).await {
            Ok(false) => {}
            Ok(true) => return,
            Err(error) => return task.failed(error),
        }
    }

    let now = clock::now();
    let check = SecretCheck {
        with: task.compared_with,
        salts: task.salts(),
        versions: secrets.versions(),
        at: reconciler.input.now,
        signer: with_revocation(digest(reconciler.signer.as_ref()), reconciler, task),
        // In case the watch is stuck.
        expires: later(now, DAY),
        problem: None,
    };
    let is_same = |before: &SecretCheck| {
        SecretCheck { at: check.at, signer: check.signer, expires: check.expires, ..before.clone() } == check
    };
    let is_unchanged = task.known.look.as_ref().is_some_and(is_same);
    task.looked = Some(check);

    // A certificate can become due for renewal even if nothing has changed.
    if (!is_unchanged || type_ == AuthenticationType::Tls)
        && let Err(problem) = compare(reconciler, task, type_, secrets).await
    {
        task.known.look =
            task.looked.take().map(|check| SecretCheck { problem: Some(problem.clone()), ..check });
        task.note(problem);
    }

    if let (Some(renewal), Some(check)) = (renewal_time(task, now), &mut task.looked) {
        check.expires = check.expires.min(renewal);
    }
}

/// Computes the desired Secret, and the credentials that must be updated in Kafka.
async fn compare(
    reconciler: &Pass<'_>,
    task: &mut Work<'_>,
    type_: AuthenticationType,
    secrets: Secrets,
) -> Result<(), Outcome> {
    password::refuse_foreign(task.user, &secrets)?;
    if secrets.own.is_none() && reconciler.client_listeners.is_changing {
        // An application starts as soon as its Secret appears, and exits if any broker rejects it.
        return Err(Outcome::progressing(
            "ClusterNotReady",
            "waiting for the brokers to apply new security settings",
        ));
    }

    let data = match Mechanism::of(type_) {
        Some(_) => {
            let password = password(task, type_, &secrets)?;
            for credential in &task.plan.made.passwords {
                let Some(mechanism) = Mechanism::of(*credential) else { continue };
                let salted = news(mechanism, task.stored.get(credential).cloned(), password.clone()).await;
                task.passwords.extend(salted.map(|salted| (mechanism, salted)));
            }
            outdated::withhold_password(task, type_);
            secret::data(&task.username, &Proof::Password(type_, &password), &reconciler.client_listeners)
        }
        None => {
            let issued = certified(reconciler, task, &secrets).await?;
            task.not_after = issued.not_after();
            secret::data(&task.username, &Proof::Certificate(&issued), &reconciler.client_listeners)
        }
    };

    let wanted = secret::secret(task.user, data);
    let is_new_spec = task.known.status.observed_generation != task.user.metadata.generation;
    if is_new_spec || !secrets.own.as_ref().is_some_and(|own| secret::is_as(own, &wanted)) {
        task.secret = Some((wanted, secrets.own));
    }
    Ok(())
}

fn password(task: &mut Work<'_>, type_: AuthenticationType, secrets: &Secrets) -> Result<String, Outcome> {
    let own = &task.known.status.made.passwords;
    let found =
        password::find(task.user, secrets, task.stored.keys().any(|stored_type| !own.contains(stored_type)));
    let found = found.map_err(|problem| {
        // A user that already has a password can keep using it.
        let has_password = task.stored.contains_key(&type_) && own.contains(&type_);
        let state = if has_password { State::ReadyDegraded } else { State::Degraded };
        Outcome { state, ..problem }
    });

    let generated = || task.known.unsaved_password.get_or_insert_with(password::fresh).clone();
    Ok(found?.map_or_else(generated, str::to_owned))
}

/// Returns the existing certificate if it is still valid, and otherwise issues a new one.
async fn certified(
    reconciler: &Pass<'_>,
    task: &mut Work<'_>,
    secrets: &Secrets,
) -> Result<Certified, Outcome> {
    let waiting = || {
        Outcome::progressing(
            "ClusterNotReady",
            "waiting to issue the user's certificate: the cluster has no clients CA yet",
        )
    };
    let (Some(ca), Some(authentication)) = (&reconciler.signer, &task.user.spec.authentication) else {
        return Err(waiting());
    };

    let wanted = certificate::wanted(&task.user.common_name(), authentication);
    let now = clock::now();
    let current = revocation::current_certificate(task.user, secrets.own.as_ref());
    let valid_from = later(Timestamp::UNIX_EPOCH, reconciler.revoked.valid_from(&task.username).unwrap_or(0));
    let why = match Certified::read(secrets.own.as_ref(), &wanted, ca, now) {
        Ok(_) if current.as_ref().is_some_and(|facts| facts.not_before < valid_from) => {
            Due::Invalid("the certificate is revoked".to_owned())
        }
        Ok(existing) => return Ok(existing),
        Err(why) => why,
    };

    tracing::info!(
        user = task.username, cluster = reconciler.input.key.name, reason = %why,
        "issuing a KafkaUser's certificate"
    );
    task.replaced_not_after = revocation::last_expiry(current.as_ref(), task.known);

    // Backdating must not move the certificate before the revocation of its name.
    let ca = ca.clone();
    let now = now.max(later(valid_from, BACKDATED));
    let issued = move || Certified::issue(&wanted, &ca, now, password::fresh());
    let issued = crate::blocking::run(issued).await.map_err(|_| waiting())?;
    issued.map_err(|error| Outcome::degraded("CertificateFailed", error.to_string(), false))
}

/// Returns a new credential if the stored one is missing or does not match `password`. Hashing takes
/// milliseconds of CPU time, so it runs on a blocking thread.
async fn news(
    mechanism: Mechanism,
    stored: Option<UserScramCredentialRecord>,
    password: String,
) -> Option<Salted> {
    let compared = crate::blocking::run(move || {
        let is_current = stored.is_some_and(|credential| mechanism.is_of(&credential, &password));
        (!is_current).then(|| mechanism.salted(&password, ids::fill))
    });
    compared.await.ok().flatten()
}

/// Writes the Secrets of the users whose changes were applied.
pub async fn hand_out(reconciler: &Pass<'_>, tasks: &mut [Work<'_>]) {
    let ready = stream::iter(tasks.iter_mut().filter(|task| task.goes_on()));
    let write = async |task: &mut Work<'_>| {
        if let Err(error) = write_secret(reconciler, task).await {
            return task.failed(error);
        }

        if let Some(mut check) = task.looked.take() {
            for (mechanism, salted) in &task.passwords {
                check.salts.insert(mechanism.code(), salted.salt.clone().into());
            }
            task.known.look = Some(check);
        }
    };
    ready.for_each_concurrent(AT_ONCE, write).await;
}

/// A rejection becomes the user's own condition, and is retried later.
async fn write_secret(reconciler: &Pass<'_>, task: &mut Work<'_>) -> Result<(), WriteError> {
    let Some((wanted, present)) = task.secret.take() else { return Ok(()) };
    let is_usable = present.as_ref().is_some_and(|existing| {
        secret::text(existing, secret::PASSWORD) == secret::text(&wanted, secret::PASSWORD)
    });

    let namespace = task.user.namespace().unwrap_or_default();
    match reconciler.context.writer.apply(&namespace, &[wanted], present.as_slice()).await {
        Ok(written) => {
            task.known.unsaved_password = None;
            if let (Some(check), [own]) = (&mut task.looked, &*written) {
                check.versions[0] = own.resource_version();
            }
        }
        Err(error) => {
            let Some(why) = error.refusal() else { return Err(error) };
            let outcome = Outcome::degraded("ApplyRefused", why, is_usable);
            task.looked.iter_mut().for_each(|check| check.problem = Some(outcome.clone()));
            task.not_after = None;
            task.note(outcome);
        }
    }
    Ok(())
}
