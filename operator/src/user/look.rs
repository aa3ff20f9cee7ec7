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
pub fn skip_unchanged(pass: &Pass<'_>, works: &mut [Work<'_>]) {
    let signer = digest(pass.signer.as_ref());
    let now = clock::now();

    for work in works.iter_mut().filter(|task| task.is_due_for_a_look(pass.input.now)) {
        let namespace = work.user.namespace().unwrap_or_default();
        let is_at = |name: &str, version: &Option<String>| {
            pass.context.secret_versions.is_at(&namespace, name, version.as_deref())
        };
        let is_unchanged = work.known.look.as_ref().is_some_and(|check| {
            let [own, provided] = &check.versions;
            work.is_same_as(check)
                && check.problem.is_none()
                && check.signer == with_revocation(signer, pass, work)
                && now < check.expires
                && is_at(&work.user.name_any(), own)
                && password::source(work.user).is_none_or(|(name, _)| is_at(name, provided))
        });

        if let Some(look) = work.known.look.as_mut().filter(|_| is_unchanged) {
            look.at = pass.input.now;
        }
    }
}

fn digest(signer: Option<&CertificateAuthority>) -> u64 {
    let mut hasher = DefaultHasher::new();
    signer.map(|ca| (&ca.current.certificate, ca.trusted())).hash(&mut hasher);
    hasher.finish()
}

/// Extends the digest of the CA by the user's entry in the revocation list.
fn with_revocation(signer: u64, pass: &Pass<'_>, work: &Work<'_>) -> u64 {
    signer ^ pass.revoked.valid_from(&work.username).unwrap_or(0).unsigned_abs()
}

/// When the user's certificate is next due for renewal. One that expires with its CA is not renewed.
fn renewal_time(work: &Work<'_>, now: Timestamp) -> Option<Timestamp> {
    let renewal = certificate::wanted("", work.user.spec.authentication.as_ref()?).renewal?;
    let not_after = work.not_after?;
    Some(Some(later(not_after, -renewal)).filter(|at| *at > now).unwrap_or(not_after))
}

/// Checks the Secrets that are due, and plans the passwords to set in Kafka and the Secrets to write.
pub async fn carry_out(pass: &Pass<'_>, works: &mut [Work<'_>]) {
    let active = stream::iter(works.iter_mut().filter(|task| task.goes_on()));
    active.for_each_concurrent(AT_ONCE, |work| look(pass, work)).await;
}

async fn look(pass: &Pass<'_>, work: &mut Work<'_>) {
    let Some(type_) = work.proof() else { return };
    if !work.is_due_for_a_look(pass.input.now) {
        let problem = work.known.look.as_ref().and_then(|previous| previous.problem.clone());
        return problem.into_iter().for_each(|outcome| work.note(outcome));
    }

    let secrets = match Secrets::read(work.user, pass.context.writer.client()).await {
        Ok(secrets) => secrets,
        Err(error) => return work.failed(error),
    };

    // A Secret that is deleted with its namespace cannot be recreated, and the backup must keep its password.
    if secrets.own.is_none() && !work.stored.is_empty() {
        let namespace = work.user.namespace().unwrap_or_default();
        match finalizer::go_with_others(&namespace, pass.context).await {
            Ok(false) => {}
            Ok(true) => return,
            Err(error) => return work.failed(error),
        }
    }

    let now = clock::now();
    let check = SecretCheck {
        with: work.compared_with,
        salts: work.salts(),
        versions: secrets.versions(),
        at: pass.input.now,
        signer: with_revocation(digest(pass.signer.as_ref()), pass, work),
        // In case the watch is stuck.
        expires: later(now, DAY),
        problem: None,
    };
    let is_same = |before: &SecretCheck| {
        SecretCheck { at: check.at, signer: check.signer, expires: check.expires, ..before.clone() } == check
    };
    let is_unchanged = work.known.look.as_ref().is_some_and(is_same);
    work.looked = Some(check);

    // A certificate can become due for renewal even if nothing has changed.
    if (!is_unchanged || type_ == AuthenticationType::Tls)
        && let Err(problem) = compare(pass, work, type_, secrets).await
    {
        work.known.look =
            work.looked.take().map(|check| SecretCheck { problem: Some(problem.clone()), ..check });
        work.note(problem);
    }

    if let (Some(renewal), Some(check)) = (renewal_time(work, now), &mut work.looked) {
        check.expires = check.expires.min(renewal);
    }
}

/// Computes the desired Secret, and the credentials that must be updated in Kafka.
async fn compare(
    pass: &Pass<'_>,
    work: &mut Work<'_>,
    type_: AuthenticationType,
    secrets: Secrets,
) -> Result<(), Outcome> {
    password::refuse_foreign(work.user, &secrets)?;
    if secrets.own.is_none() && pass.client_listeners.is_changing {
        // An application starts as soon as its Secret appears, and exits if any broker rejects it.
        return Err(Outcome::progressing(
            "ClusterNotReady",
            "waiting for the brokers to apply new security settings",
        ));
    }

    let data = match Mechanism::of(type_) {
        Some(_) => {
            let password = password(work, type_, &secrets)?;
            for credential in &work.plan.made.passwords {
                let Some(mechanism) = Mechanism::of(*credential) else { continue };
                let salted = news(mechanism, work.stored.get(credential).cloned(), password.clone()).await;
                work.passwords.extend(salted.map(|salted| (mechanism, salted)));
            }
            outdated::withhold_password(work, type_);
            secret::data(&work.username, &Proof::Password(type_, &password), &pass.client_listeners)
        }
        None => {
            let issued = certified(pass, work, &secrets).await?;
            work.not_after = issued.not_after();
            secret::data(&work.username, &Proof::Certificate(&issued), &pass.client_listeners)
        }
    };

    let wanted = secret::secret(work.user, data);
    let is_new_spec = work.known.status.observed_generation != work.user.metadata.generation;
    if is_new_spec || !secrets.own.as_ref().is_some_and(|own| secret::is_as(own, &wanted)) {
        work.secret = Some((wanted, secrets.own));
    }
    Ok(())
}

fn password(work: &mut Work<'_>, type_: AuthenticationType, secrets: &Secrets) -> Result<String, Outcome> {
    let own = &work.known.status.made.passwords;
    let found =
        password::find(work.user, secrets, work.stored.keys().any(|stored_type| !own.contains(stored_type)));
    let found = found.map_err(|problem| {
        // A user that already has a password can keep using it.
        let has_password = work.stored.contains_key(&type_) && own.contains(&type_);
        let state = if has_password { State::ReadyDegraded } else { State::Degraded };
        Outcome { state, ..problem }
    });

    let generated = || work.known.unsaved_password.get_or_insert_with(password::fresh).clone();
    Ok(found?.map_or_else(generated, str::to_owned))
}

/// Returns the existing certificate if it is still valid, and otherwise issues a new one.
async fn certified(pass: &Pass<'_>, work: &mut Work<'_>, secrets: &Secrets) -> Result<Certified, Outcome> {
    let waiting = || {
        Outcome::progressing(
            "ClusterNotReady",
            "waiting to issue the user's certificate: the cluster has no clients CA yet",
        )
    };
    let (Some(ca), Some(authentication)) = (&pass.signer, &work.user.spec.authentication) else {
        return Err(waiting());
    };

    let wanted = certificate::wanted(&work.user.common_name(), authentication);
    let now = clock::now();
    let current = revocation::current_certificate(work.user, secrets.own.as_ref());
    let valid_from = later(Timestamp::UNIX_EPOCH, pass.revoked.valid_from(&work.username).unwrap_or(0));
    let why = match Certified::read(secrets.own.as_ref(), &wanted, ca, now) {
        Ok(_) if current.as_ref().is_some_and(|facts| facts.not_before < valid_from) => {
            Due::Invalid("the certificate is revoked".to_owned())
        }
        Ok(existing) => return Ok(existing),
        Err(why) => why,
    };

    tracing::info!(
        user = work.username, cluster = pass.input.key.name, reason = %why,
        "issuing a KafkaUser's certificate"
    );
    work.replaced_not_after = revocation::last_expiry(current.as_ref(), work.known);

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
pub async fn hand_out(pass: &Pass<'_>, works: &mut [Work<'_>]) {
    let ready = stream::iter(works.iter_mut().filter(|task| task.goes_on()));
    let write = async |work: &mut Work<'_>| {
        if let Err(error) = write_secret(pass, work).await {
            return work.failed(error);
        }

        if let Some(mut check) = work.looked.take() {
            for (mechanism, salted) in &work.passwords {
                check.salts.insert(mechanism.code(), salted.salt.clone().into());
            }
            work.known.look = Some(check);
        }
    };
    ready.for_each_concurrent(AT_ONCE, write).await;
}

/// A rejection becomes the user's own condition, and is retried later.
async fn write_secret(pass: &Pass<'_>, work: &mut Work<'_>) -> Result<(), WriteError> {
    let Some((wanted, present)) = work.secret.take() else { return Ok(()) };
    let is_usable = present.as_ref().is_some_and(|existing| {
        secret::text(existing, secret::PASSWORD) == secret::text(&wanted, secret::PASSWORD)
    });

    let namespace = work.user.namespace().unwrap_or_default();
    match pass.context.writer.apply(&namespace, &[wanted], present.as_slice()).await {
        Ok(written) => {
            work.known.unsaved_password = None;
            if let (Some(check), [own]) = (&mut work.looked, &*written) {
                check.versions[0] = own.resource_version();
            }
        }
        Err(error) => {
            let Some(why) = error.refusal() else { return Err(error) };
            let outcome = Outcome::degraded("ApplyRefused", why, is_usable);
            work.looked.iter_mut().for_each(|check| check.problem = Some(outcome.clone()));
            work.not_after = None;
            work.note(outcome);
        }
    }
    Ok(())
}
