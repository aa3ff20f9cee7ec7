//! The reconciliation of one user: its cached state, the planned changes, and their results. `status.made`
//! lists the ACLs, passwords and quotas that the resource manages.

use super::{
    acl::{self, AclSet},
    credentials::{client_listeners::ClientListeners, scram::Mechanism},
    outdated,
    plan::{ExistingUsers, UserChanges, UserPlan, UserSettings, add_credentials, merge_managed, plan},
    reconcile::UserReconcileError,
};
use crate::kafka::{KafkaError, SaltedPassword};
use bytes::Bytes;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use ottla_api::{
    KafkaUser, KafkaUserStatus,
    conditions::{Outcome, State},
    reasons::user::{ACLS_NOT_ENFORCED, REFUSED},
    user::{AuthenticationType, ManagedEntries},
};
use ottla_wire::acl::DENY;
use ottla_wire::records::metadata::UserScramCredentialRecord;
use std::{
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
    time::Duration,
};

/// The finalizer of every `KafkaUser` that may have created something in its cluster.
pub const FINALIZER: &str = "ottla.dev/user";
/// Delay before retrying rejected changes. Different changes are not delayed.
pub const REJECTION_BACKOFF: Duration = Duration::from_secs(8);
/// Interval at which valid Secrets are checked again, against the watch or else by reading them.
const SECRET_CHECK_INTERVAL: Duration = Duration::from_secs(50);

/// Per-user state that is kept between reconciliations.
#[derive(Default)]
pub struct CachedUser {
    /// UID of the resource.
    pub uid: Option<String>,
    /// The status as last written, or as first read. It can be newer than the watch's copy.
    pub status: KafkaUserStatus,
    /// The last status write failed or was interrupted. It may have been applied, so `status` may be stale.
    pub is_status_uncertain: bool,
    /// Whether the resource has the finalizer.
    pub has_finalizer: bool,
    /// The resource version from which `has_finalizer` was last read.
    resource_version: Option<String>,
    /// The resource no longer exists: it was deleted while it lacked the finalizer.
    pub is_removed: bool,
    /// The current reconciliation has reported an outcome for it.
    pub is_reported: bool,
    /// A generated password that is not in the Secret yet. Retries use it again.
    pub unsaved_password: Option<String>,
    /// The last check of its Secrets.
    pub last_check: Option<SecretCheck>,
    /// Changes that the cluster has rejected.
    pub rejected: Option<RejectedChanges>,
    /// The resource's generation and terminating flag when it was last found to have no certificate to
    /// revoke.
    pub revocation_checked: Option<(Option<i64>, bool)>,
    /// Set while its tenant does not allow its spec.
    pub restriction: Option<Restriction>,
    /// Whether the stored list of tenant users shows that this user was issued a certificate.
    pub has_recorded_certificate: bool,
    /// The Secret has a password from an old manifest export. The restored backup lacks it, so it is not
    /// applied.
    pub is_password_withheld: bool,
}

/// The ACLs and quotas that a tenant's user keeps while its spec violates the tenant's rules.
#[derive(Clone, Debug, PartialEq)]
pub struct Restriction {
    /// Why the spec is not applied.
    pub outcome: Outcome,
    /// Replaces the ACLs of the spec.
    pub acls: AclSet,
    /// Replaces the quotas of the spec.
    pub quotas: BTreeMap<&'static str, f64>,
}

/// The result of checking a user's Secrets.
#[derive(Clone, Debug, PartialEq)]
pub struct SecretCheck {
    /// Digest of the inputs that the Secrets were compared with, except the password.
    pub inputs_digest: u64,
    /// The salts of the credentials that the cluster has stored since the check, by mechanism code.
    pub salts: BTreeMap<i8, Bytes>,
    /// The versions of the Secrets' contents.
    pub versions: [Option<String>; 2],
    /// The time of the check.
    pub at: Duration,
    /// Digest of the clients CA.
    pub ca_digest: u64,
    /// When the Secrets are read again even if nothing has changed.
    pub expires: Timestamp,
    /// The problem that the check found, if any.
    pub problem: Option<Outcome>,
}

/// Changes that the cluster rejected, with the outcome to report and the time of the attempt.
pub struct RejectedChanges {
    generation: Option<i64>,
    changes: UserChanges,
    outcome: Outcome,
    at: Duration,
}

/// The action that a reconciliation takes for a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UserAction {
    /// Create or update the user to match the resource.
    Apply,
    /// The username has changed: delete the previous user from Kafka.
    Rename,
    /// The resource was deleted: delete the user from Kafka.
    Delete,
}

/// The state of one user during a reconciliation.
pub struct UserTask<'a> {
    /// The resource.
    pub user: &'a Arc<KafkaUser>,
    /// Its name in Kafka.
    pub username: String,
    /// The action to take.
    pub action: UserAction,
    /// State from earlier reconciliations.
    pub cached: &'a mut CachedUser,
    /// The planned changes in Kafka.
    pub plan: UserPlan,
    /// Set if the resource is older than the restored backup: its allow ACLs that the backup lacks.
    pub withheld_acls: Option<AclSet>,
    /// The user's current SCRAM credentials in Kafka.
    pub stored_credentials: BTreeMap<AuthenticationType, UserScramCredentialRecord>,
    /// Digest of the other inputs that its Secret depends on.
    pub inputs_digest: u64,
    /// This reconciliation's check of the Secrets. It is cached only after all resulting writes are done.
    pub pending_check: Option<SecretCheck>,
    /// The credentials to store in the cluster.
    pub passwords: Vec<(Mechanism, SaltedPassword)>,
    /// The certificate's expiry time, if it was checked in this reconciliation.
    pub not_after: Option<Timestamp>,
    /// When the certificate that a new one replaces expires.
    pub replaced_not_after: Option<Timestamp>,
    /// The Secret to write, and the existing Secret, if any.
    pub secret: Option<(Secret, Option<Secret>)>,
    /// A problem that blocks further changes to the user.
    pub problem: Option<Outcome>,
    /// A problem that leaves the user usable, but with part of its spec not in effect.
    pub warning: Option<Outcome>,
    /// A failed request to Kafka or the API server.
    pub failure: Option<UserReconcileError>,
}

impl CachedUser {
    /// The initial state of a resource that has not been reconciled yet.
    pub fn of(user: &KafkaUser) -> Self {
        Self {
            uid: user.uid(),
            status: user.status.clone().unwrap_or_default(),
            has_finalizer: has_finalizer(user),
            resource_version: user.resource_version(),
            ..Self::default()
        }
    }

    /// The state of a resource that was deleted while it lacked the finalizer.
    pub fn of_removed(user: &KafkaUser) -> Self {
        Self { has_finalizer: true, is_removed: true, ..Self::of(user) }
    }

    /// Notices that a client has removed the finalizer, as `kubectl replace` does.
    pub fn observe_finalizer(&mut self, user: &KafkaUser) {
        // An unchanged version may predate the operator's own write.
        let is_tracked = user.metadata.deletion_timestamp.is_none() || user.belongs_to_tenant();
        if self.resource_version != user.metadata.resource_version && is_tracked {
            (self.has_finalizer, self.resource_version) = (has_finalizer(user), user.resource_version());
        }
    }

    /// A tenant's resource owns its user's passwords and allow ACLs, even those that it did not create.
    /// Otherwise a tenant could keep an ACL by re-creating the resource without its finalizer.
    fn apply_tenant_rules(&mut self, desired: &mut UserSettings, mut current: UserSettings) {
        current.acls.retain(|entry| entry.permission != DENY);
        current.quotas.clear();

        let before = &self.status.made;
        let current = current.to_managed();
        let is_recorded = current.acls.iter().all(|entry| before.acls.contains(entry))
            && current.passwords.iter().all(|type_| before.passwords.contains(type_));
        if !is_recorded {
            self.status.made = merge_managed(before, &current);
        }

        if let Some(restriction) = &self.restriction {
            // The restriction also has the deny ACLs and quotas that the cluster's owner set. If the resource
            // adopted those, it would delete them once its spec is fixed.
            let managed = &self.status.made;
            let mut acls = restriction.acls.clone();
            acls.retain(|entry| desired.acls.contains(entry) || managed.acls.contains(&acl::text(entry)));
            let mut quotas = restriction.quotas.clone();
            quotas.retain(|key, _| managed.quotas.iter().any(|managed_key| managed_key == key));

            desired.acls = acls;
            desired.quotas = quotas;
        }
    }

    /// Rebuilds a lost status from the spec. A restore keeps the finalizer but drops the status, so a
    /// resource that is deleted before its first reconciliation would otherwise leave its user with access.
    pub fn recover_status(&mut self, user: &KafkaUser) {
        let is_recorded = |status: &KafkaUserStatus| status.username.is_some() || !status.made.is_empty();
        let has_record = is_recorded(&self.status) || user.status.as_ref().is_some_and(is_recorded);
        if user.metadata.deletion_timestamp.is_some() && self.has_finalizer && !has_record {
            (self.status.username, self.status.made) =
                (Some(user.username()), UserSettings::of(user).to_managed());
        }
    }
}

fn has_finalizer(user: &KafkaUser) -> bool {
    user.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
}

/// Whether a status records anything that a deletion must revoke.
pub fn has_credentials(status: &KafkaUserStatus) -> bool {
    !status.made.is_empty() || status.secret.is_some() || status.certificate_not_after.is_some()
}

impl<'a> UserTask<'a> {
    /// Plans the changes by comparing the resource with the cluster's metadata.
    pub fn new(
        user: &'a Arc<KafkaUser>,
        cached: &'a mut CachedUser,
        existing_users: &ExistingUsers<'_>,
        client_listeners: &ClientListeners,
        now: Duration,
    ) -> Self {
        let before = cached.status.username.clone().filter(|_| !cached.status.made.is_empty());
        let username = user.username();
        let action = match &before {
            _ if user.metadata.deletion_timestamp.is_some() => UserAction::Delete,
            Some(before) if *before != username => UserAction::Rename,
            _ => UserAction::Apply,
        };

        let mut desired =
            if action == UserAction::Apply { UserSettings::of(user) } else { UserSettings::default() };
        let username = if action == UserAction::Apply { username } else { before.unwrap_or(username) };
        add_credentials(&mut desired.passwords, &client_listeners.credentials);
        if action == UserAction::Delete {
            // A status that was recovered from the spec lists only the user's own type.
            add_credentials(&mut cached.status.made.passwords, &client_listeners.credentials);
        }
        if action == UserAction::Apply && user.belongs_to_tenant() {
            cached.apply_tenant_rules(&mut desired, existing_users.settings_of(&username));
        }

        let withheld_acls = match action {
            UserAction::Apply => outdated::withhold_acls(user, &mut desired, existing_users),
            UserAction::Rename | UserAction::Delete => None,
        };

        let warning = cached.restriction.as_ref().map(|restriction| restriction.outcome.clone());
        let plan = plan(&username, &desired, &cached.status.made, existing_users);
        let stored_credentials = desired
            .passwords
            .iter()
            .filter_map(|type_| Some((*type_, existing_users.password(&username, *type_)?.clone())))
            .collect();
        let mut digest = DefaultHasher::new();
        (user.metadata.generation, client_listeners, withheld_acls.is_some()).hash(&mut digest);

        let mut task = Self {
            user,
            username,
            action,
            cached,
            plan,
            withheld_acls,
            stored_credentials,
            inputs_digest: digest.finish(),
            pending_check: None,
            passwords: Vec::new(),
            not_after: None,
            replaced_not_after: None,
            secret: None,
            problem: None,
            warning,
            failure: None,
        };
        task.skip_recently_rejected(now);
        task
    }

    /// Drops the planned changes if they were rejected recently, and reports that rejection again.
    fn skip_recently_rejected(&mut self, now: Duration) {
        let is_same = |previous: &&RejectedChanges| {
            previous.generation == self.user.metadata.generation
                && self.plan.changes.is_subset_of(&previous.changes)
                && now.saturating_sub(previous.at) < REJECTION_BACKOFF
        };
        let rejected = self.cached.rejected.as_ref().filter(is_same);
        if let Some(outcome) = rejected.map(|previous| previous.outcome.clone()) {
            self.record_problem(outcome);
            self.plan.changes = UserChanges::default();
        }
    }

    /// The authentication type, if the operator must provide a credential for it.
    pub fn credential_type(&self) -> Option<AuthenticationType> {
        let type_ = self.user.spec.authentication.as_ref()?.type_;
        (type_ != AuthenticationType::TlsExternal && self.action == UserAction::Apply).then_some(type_)
    }

    /// The time until the next check of the user's Secrets. `None` if it needs no Secret.
    pub fn next_secret_check(&self, now: Duration) -> Option<Duration> {
        self.credential_type()?;
        let recent = self.cached.last_check.as_ref().filter(|check| self.has_same_inputs(check));
        let interval = |check: &SecretCheck| match &check.problem {
            // Unenforced ACLs can affect all users for good, and their end does not show in a Secret.
            Some(problem) if problem.reason != ACLS_NOT_ENFORCED => REJECTION_BACKOFF,
            _ => SECRET_CHECK_INTERVAL,
        };
        Some(recent.map_or(Duration::ZERO, |check| (check.at + interval(check)).saturating_sub(now)))
    }

    /// Whether the user's Secrets must be checked now.
    pub fn is_secret_check_due(&self, now: Duration) -> bool {
        self.next_secret_check(now) == Some(Duration::ZERO)
    }

    /// Whether all inputs other than the Secrets themselves are unchanged since `check`.
    pub fn has_same_inputs(&self, check: &SecretCheck) -> bool {
        check.inputs_digest == self.inputs_digest && check.salts == self.salts()
    }

    /// The salts of the stored credentials, by mechanism code.
    pub fn salts(&self) -> BTreeMap<i8, Bytes> {
        self.stored_credentials
            .values()
            .map(|credential| (credential.mechanism, credential.salt.clone()))
            .collect()
    }

    /// Whether the task can continue, because it has had no blocking problem or failure.
    pub fn is_active(&self) -> bool {
        self.problem.is_none() && self.failure.is_none()
    }

    /// Whether any change in Kafka is planned.
    pub fn changes_kafka(&self) -> bool {
        !self.plan.changes.is_empty() || !self.passwords.is_empty()
    }

    /// The value of `status.made` while changes are in progress. It covers both the old and the new entries.
    pub fn managed_during_changes(&self) -> ManagedEntries {
        merge_managed(&self.cached.status.made, &self.plan.managed)
    }

    /// Records that the cluster rejected the planned changes.
    pub fn record_rejection(&mut self, outcome: Outcome, now: Duration) {
        let changes = self.plan.changes.clone();
        let generation = self.user.metadata.generation;
        self.cached.rejected =
            Some(RejectedChanges { generation, changes, outcome: outcome.clone(), at: now });
        self.record_problem(outcome);
    }

    /// Records a problem. It is only a warning if the user stays ready.
    pub fn record_problem(&mut self, outcome: Outcome) {
        match outcome.state {
            State::ReadyDegraded => self.warning = Some(outcome),
            _ => self.problem = Some(outcome),
        }
    }

    /// Records a failed request. Only the first failure is kept.
    pub fn record_failure(&mut self, error: impl Into<UserReconcileError>) {
        self.failure.get_or_insert(error.into());
    }

    /// Records Kafka's response to a change of the spec field `field`.
    pub fn record_result(&mut self, field: &str, response: Result<(), KafkaError>, now: Duration) {
        match response {
            Ok(()) => {}
            Err(error) => match rejection_outcome(field, &error) {
                Some(outcome) => self.record_rejection(outcome, now),
                None => self.record_failure(error),
            },
        }
    }

    /// The status to write at the end of the reconciliation.
    pub fn status(&self, outcome: &Outcome, secret: Option<String>, at: Timestamp) -> KafkaUserStatus {
        let is_done = self.is_active() && self.warning.is_none();
        let previous = &self.cached.status;
        let not_after =
            self.not_after.map(|time| time.to_string()).or(previous.certificate_not_after.clone());

        let generation = self.user.metadata.generation;
        KafkaUserStatus {
            observed_generation: generation,
            conditions: outcome.conditions(&previous.conditions, generation, at),
            username: Some(self.username.clone()),
            secret,
            certificate_not_after: not_after
                .filter(|_| self.credential_type() == Some(AuthenticationType::Tls)),
            certificates_revoked_before: previous.certificates_revoked_before.clone(),
            made: if is_done { self.plan.managed.clone() } else { previous.made.clone() },
            other_acls: self.plan.unmanaged_acls.iter().map(acl::text).collect(),
        }
    }
}

/// Converts a permanent rejection into a `Degraded` outcome. Returns `None` for a retriable error.
fn rejection_outcome(field: &str, error: &KafkaError) -> Option<Outcome> {
    let KafkaError::Broker { message, .. } = error else { return None };
    error.is_permanent().then(|| Outcome::degraded(REFUSED, format!("{field}: {message}"), false))
}
