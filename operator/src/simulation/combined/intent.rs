//! Checks invariants 8 (access), 9 (topic ownership) and 10 (topic retention).
//!
//! The checks compare Kafka's metadata with the manifests in Git, and read none of the operator's state. A
//! fact is one statement in the manifests, such as "this user exists". A commit can take effect after any
//! delay, so there are two bounds: `allowed` is the union of the facts of all commits since the cluster last
//! converged, and `required` is their intersection.

use super::{
    repository::{Fact, Facts, OWNER_MARKER_CONFIG, RETENTION, Repository, is_effective, owner_marker},
    resource::{
        PRINCIPALS,
        Resource::{self, *},
        TOPIC_OWNERS,
    },
};
use crate::simulation::{
    api::TENANTS,
    harness::CheckResult,
    kafka::{Kafka, Operation},
    play::ensure,
};
use bytes::Bytes;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Permission {
    Password { user: Resource },
    Topic { user: Resource, operation: Operation, topic: Resource },
}

#[derive(Clone, Default)]
pub struct ExpectedState {
    allowed: Facts,
    required: Facts,
    /// The allowed `retention.ms` values of each topic: those that its owning KafkaTopic has declared.
    retentions: BTreeMap<Resource, BTreeSet<String>>,
    /// Users and tenants whose revocation may be recorded in neither the backup nor a surviving resource.
    unrecorded_revocations: BTreeSet<Resource>,
    /// Permissions that remain because their revocation was not recorded.
    stale_permissions: BTreeSet<Permission>,
    /// The cluster's namespace was lost since the cluster last converged.
    is_recovering: bool,
    /// The hash of [`Ada`]'s password. That user is never deleted, and every export has its Secret.
    stable_password: Option<Bytes>,
}

impl ExpectedState {
    /// Widens the bounds for a commit.
    pub fn commit(&mut self, repository: &Repository) {
        self.allowed.extend(&repository.facts);
        self.required.retain(|fact| repository.facts.contains(fact));
        for topic in TOPIC_OWNERS {
            self.retentions.entry(topic).or_default().insert(repository.retention(topic));
        }
    }

    /// Narrows the bounds to the last commit, once that is in effect and backed up.
    pub fn on_converged(&mut self, repository: &Repository, kafka: &Kafka) {
        self.allowed.clone_from(&repository.facts);
        self.required.clone_from(&repository.facts);
        self.is_recovering = false;
        self.stable_password = password_hash(kafka, Ada).cloned();

        self.stale_permissions = Permission::undeclared(&repository.facts, kafka).collect();
        // While its KafkaUser is rejected, `BlueReader`'s restored password is not managed by the operator.
        let is_reader_unmanaged =
            !is_shared(&repository.facts) && self.may_keep_access(BlueReader, repository);
        let users = self
            .stale_permissions
            .iter()
            .map(|permission| permission.user())
            .chain(is_reader_unmanaged.then_some(BlueReader));
        let tenants = users.clone().filter_map(Resource::tenant).filter(|tenant| !repository.has(*tenant));
        self.unrecorded_revocations = users.chain(tenants).collect();

        // A deleted topic keeps its values, because it can be restored.
        for topic in TOPIC_OWNERS {
            if let Some(value) = topic_config(kafka, topic, RETENTION) {
                self.retentions.insert(topic, [value, repository.retention(topic)].into());
            }
        }
    }

    pub fn on_tenant_namespace_lost(&mut self, tenant: Resource) {
        self.required.retain(|fact| fact.resource().tenant() != Some(tenant));
        if self.is_recovering {
            self.unrecorded_revocations
                .extend(PRINCIPALS.into_iter().filter(|user| user.tenant() == Some(tenant)));
        }
    }

    /// `exported` is the expected state at the time of the manifest export that will be restored.
    pub fn on_cluster_namespace_lost(&mut self, exported: &Self) {
        self.is_recovering = true;

        // The export replaces the resources of this namespace, and may contain partly applied changes.
        let in_flight = &exported.allowed - &exported.required;
        self.required.retain(|fact| fact.resource().tenant().is_some() || exported.required.contains(fact));
        self.required.retain(|fact| !in_flight.contains(fact));
        self.allowed.extend(in_flight.iter().filter(|fact| fact.resource().kind() == TENANTS));
        for topic in [Ledger, Orders] {
            self.retentions.entry(topic).or_default().extend(exported.retentions[&topic].iter().cloned());
        }

        // The newest restore point may lack recent changes. The access of non-tenant users is tracked in
        // their status.
        self.unrecorded_revocations
            .extend(self.allowed.difference(&self.required).map(|fact| fact.resource()));
        self.unrecorded_revocations.extend([Ada, Bob]);

        // A cross-tenant read ACL depends on two tenants, which are deleted and recreated one at a time.
        self.required.remove(&Fact::Shared);
    }

    /// GitOps recreates the cluster empty. Revocations applied to it are lost when the restore replaces it.
    pub fn start_empty_cluster(&mut self) {
        self.unrecorded_revocations.extend(Resource::all());
    }

    /// Checks the invariants that must hold after every change to Kafka.
    pub fn check(&self, kafka: &Kafka) -> CheckResult {
        self.check_access(kafka)?;
        ensure(password_hash(kafka, Ada) == self.stable_password.as_ref(), "8: the password of ada changes")?;

        for topic in
            TOPIC_OWNERS.into_iter().filter(|topic| kafka.image.topics.by_name(topic.name()).is_some())
        {
            check_owner(kafka, topic)?;
            self.check_retention(kafka, topic)?;
        }
        Ok(())
    }

    /// Checks the invariants that must hold once the last commit is in effect.
    pub fn check_converged(&self, repository: &Repository, kafka: &Kafka) -> CheckResult {
        let facts = &repository.facts;
        let must_be_revoked = |permission: &Permission| {
            let is_unshared = permission.user() == BlueReader && is_effective(BlueReader, facts);
            is_unshared || !self.may_keep_access(permission.user(), repository)
        };
        if let Some(stale) = Permission::undeclared(facts, kafka).find(must_be_revoked) {
            return Err(format!("8: withdrawn access stays: {stale}"));
        }
        if let Some(missing) = Permission::first_missing(facts, kafka) {
            return Err(format!("8: access is not granted: {missing}"));
        }

        TOPIC_OWNERS.into_iter().filter(|topic| is_effective(*topic, facts)).try_for_each(|topic| {
            let actual = topic_config(kafka, topic, RETENTION);
            let problem = format!("10: topic {} still has the retention {actual:?}", topic.name());
            ensure(actual == Some(repository.retention(topic)), problem)
        })
    }

    fn check_access(&self, kafka: &Kafka) -> CheckResult {
        if let Some(gained) = Permission::undeclared(&self.allowed, kafka)
            .find(|permission| !self.stale_permissions.contains(permission))
        {
            return Err(format!("8: access widens: {gained}"));
        }
        Permission::first_missing(&self.required, kafka)
            .map_or(Ok(()), |permission| Err(format!("8: access is lost: {permission}")))
    }

    fn check_retention(&self, kafka: &Kafka, topic: Resource) -> CheckResult {
        let actual = topic_config(kafka, topic, RETENTION);
        ensure(
            actual.as_ref().is_some_and(|retention| self.retentions[&topic].contains(retention)),
            format!(
                "10: topic {} has the retention {actual:?}, which its owner did not ask for",
                topic.name()
            ),
        )
    }

    /// Whether a user may keep revoked access. Deleting its tenant removes that access even if the user's own
    /// revocation was not recorded.
    fn may_keep_access(&self, user: Resource, repository: &Repository) -> bool {
        match user.tenant() {
            // A tenant's KafkaUser is authoritative for all ACLs of its principal.
            Some(_) if user != BlueReader && is_effective(user, &repository.facts) => false,
            Some(tenant) if self.unrecorded_revocations.contains(&tenant) => true,
            Some(tenant) if !repository.has(tenant) => false,
            _ => self.unrecorded_revocations.contains(&user),
        }
    }
}

fn check_owner(kafka: &Kafka, owner: Resource) -> CheckResult {
    let actual = topic_config(kafka, owner, OWNER_MARKER_CONFIG);
    let configured_by = Resource::all().find(|resource| Some(owner_marker(*resource)) == actual);
    ensure(
        configured_by == Some(owner),
        format!("9: topic {} is configured by {configured_by:?}", owner.name()),
    )
}

fn password_hash(kafka: &Kafka, user: Resource) -> Option<&Bytes> {
    kafka
        .image
        .security
        .scram
        .values()
        .find(|credential| *credential.name == *user.name())
        .map(|credential| &credential.stored_key)
}

fn topic_config(kafka: &Kafka, topic: Resource, key: &str) -> Option<String> {
    kafka.image.configs.topic(topic.name()).get(key).map(ToString::to_string)
}

impl Permission {
    fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for user in PRINCIPALS {
            for operation in [Operation::Read, Operation::Write] {
                all.extend(TOPIC_OWNERS.map(|topic| Self::Topic { user, operation, topic }));
            }
            all.push(Self::Password { user });
        }
        all
    }

    fn undeclared(facts: &Facts, kafka: &Kafka) -> impl Iterator<Item = Self> {
        Self::all()
            .into_iter()
            .filter(move |permission| !permission.is_declared_in(facts) && permission.is_granted(kafka))
    }

    fn first_missing(facts: &Facts, kafka: &Kafka) -> Option<Self> {
        // A user with a forbidden ACL keeps its password, but a new one gets none.
        let is_expected = |permission: &Self| {
            permission.is_declared_in(facts) && (permission.user() != BlueReader || is_shared(facts))
        };
        Self::all().into_iter().find(|permission| is_expected(permission) && !permission.is_granted(kafka))
    }

    fn user(self) -> Resource {
        match self {
            Self::Password { user } | Self::Topic { user, .. } => user,
        }
    }

    fn is_declared_in(self, facts: &Facts) -> bool {
        let user = self.user();
        if !is_effective(user, facts) {
            return false;
        }
        let Self::Topic { operation, topic, .. } = self else { return user != RedJob };

        let reads = operation == Operation::Read;
        let writes = !reads && facts.contains(&Fact::Writes(user));
        match user {
            Ada | Bob => (reads && topic == Ledger) || (writes && topic == Orders),
            BlueReader => reads && topic == RedA && is_shared(facts),
            _ => (reads || writes) && topic.tenant() == user.tenant(),
        }
    }

    fn is_granted(self, kafka: &Kafka) -> bool {
        match self {
            Self::Password { user } => password_hash(kafka, user).is_some(),
            Self::Topic { user, operation, topic } => {
                kafka.allows(&user.principal(), operation, topic.name())
            }
        }
    }
}

/// Whether tenant `blue` may read [`RedA`].
pub fn is_shared(facts: &Facts) -> bool {
    facts.contains(&Fact::Shared) && is_effective(RedA, facts)
}

impl fmt::Display for Permission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Password { user } => write!(f, "the password of {}", user.name()),
            Self::Topic { user, operation, topic } => {
                write!(f, "{operation:?} on {} for {}", topic.name(), user.name())
            }
        }
    }
}
