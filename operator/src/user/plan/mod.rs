//! Plans the changes to one user in Kafka, as a pure function of the spec, the status and the cluster's
//! metadata.
//!
//! Kafka does not record who created an ACL, password or quota. `status.made` lists the ones that a resource
//! manages, and only those are ever deleted. An existing entry that matches the spec is adopted.

use super::{
    acl::{self, AclSet},
    credentials::scram::Mechanism,
};
use crate::kafka::{AclEntry, QuotaChange};
use ottla_api::{
    KafkaUser,
    user::{AuthenticationType, ManagedEntries, Quotas},
};
use ottla_quorum::{MetadataImage, image::QuotaEntity};
use ottla_wire::acl::DENY;
use ottla_wire::{Str, records::metadata::UserScramCredentialRecord};
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's name of the quota.
pub const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";
/// Kafka's name of the quota.
pub const CONSUMER_BYTE_RATE: &str = "consumer_byte_rate";
const REQUEST_PERCENTAGE: &str = "request_percentage";
const CONTROLLER_MUTATION_RATE: &str = "controller_mutation_rate";

/// A view of the users' ACLs, credentials and quotas in the cluster's metadata.
pub struct ExistingUsers<'a> {
    image: &'a MetadataImage,
    acls: BTreeMap<&'a str, AclSet>,
}

/// The ACLs, credential types and quotas of one user, either desired or actual.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UserSettings {
    /// The user's ACLs.
    pub acls: AclSet,
    /// The SCRAM credentials of the password.
    pub passwords: Vec<AuthenticationType>,
    /// Quota values by Kafka quota name.
    pub quotas: BTreeMap<&'static str, f64>,
}

/// Changes to one user.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UserChanges {
    /// ACLs to create.
    pub create: AclSet,
    /// ACLs to delete.
    pub delete: AclSet,
    /// Quotas to set or remove.
    pub quotas: Vec<QuotaChange>,
    /// SCRAM credentials to delete.
    pub remove_passwords: Vec<AuthenticationType>,
}

impl UserChanges {
    /// Whether there is nothing to change.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Whether `others` includes all of these changes.
    pub fn is_subset_of(&self, others: &Self) -> bool {
        self.create.is_subset(&others.create)
            && self.delete.is_subset(&others.delete)
            && self.quotas.iter().all(|change| others.quotas.contains(change))
            && self.remove_passwords.iter().all(|type_| others.remove_passwords.contains(type_))
    }
}

/// The plan for one user.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct UserPlan {
    /// The changes that make the user match its spec.
    pub changes: UserChanges,
    /// The value of `status.made` once the changes are applied.
    pub managed: ManagedEntries,
    /// The user's ACLs that this resource does not manage.
    pub unmanaged_acls: AclSet,
}

/// The ACL principal of a user, such as `User:ada`.
pub fn principal(username: &str) -> String {
    format!("User:{username}")
}

/// A user name without the `CN=` of a certificate's subject.
pub fn plain_name(username: &str) -> &str {
    username.strip_prefix("CN=").unwrap_or(username)
}

impl<'a> ExistingUsers<'a> {
    /// Indexes the ACLs of `image` by principal.
    pub fn new(image: &'a MetadataImage) -> Self {
        Self { image, acls: acl::by_principal(&image.security.acls) }
    }

    /// The user's stored SCRAM credential of this type.
    pub fn password(&self, username: &str, type_: AuthenticationType) -> Option<&UserScramCredentialRecord> {
        self.image.security.scram.get(&(Mechanism::of(type_)?.code(), username.into()))
    }

    /// The user's current ACLs, credentials and quotas, including unmanaged ones.
    pub fn settings_of(&self, username: &str) -> UserSettings {
        let passwords = [AuthenticationType::ScramSha512, AuthenticationType::ScramSha256];
        let quotas = [PRODUCER_BYTE_RATE, CONSUMER_BYTE_RATE, REQUEST_PERCENTAGE, CONTROLLER_MUTATION_RATE];
        UserSettings {
            acls: self.acls.get(principal(username).as_str()).cloned().unwrap_or_default(),
            passwords: passwords
                .into_iter()
                .filter(|type_| self.password(username, *type_).is_some())
                .collect(),
            quotas: quotas.into_iter().filter_map(|key| Some((key, self.quota(username, key)?))).collect(),
        }
    }

    /// Whether a user has exactly this ACL.
    pub fn has_acl(&self, username: &str, entry: &AclEntry) -> bool {
        self.acls.get(principal(username).as_str()).is_some_and(|acls| acls.contains(entry))
    }

    /// Whether a user has a password or an allow ACL.
    pub fn has_access(&self, username: &str) -> bool {
        let current = self.settings_of(username);
        !current.passwords.is_empty() || allows_any(&current.acls)
    }

    /// All users that have a password, an allow ACL or a delegation token.
    pub fn usernames(&self) -> BTreeSet<&str> {
        let security = &self.image.security;
        let allowed = self.acls.iter().filter(|(_, acls)| allows_any(acls)).map(|(principal, _)| *principal);
        let principals = allowed.chain(security.tokens.values().map(|token| &*token.owner));
        let with_password = security.scram.values().map(|credential| &*credential.name);
        principals.filter_map(|principal| principal.strip_prefix("User:")).chain(with_password).collect()
    }

    /// The time as of which a restored cluster got its passwords and ACLs, in Unix milliseconds.
    pub fn restored_access_ms(&self) -> Option<i64> {
        ottla_backup::state::access_time(self.image).map(|time| time.0)
    }

    fn quota(&self, username: &str, key: &str) -> Option<f64> {
        let entity: QuotaEntity = vec![(Str::from_static("user"), Some(username.into()))];
        self.image.security.quotas.get(&entity)?.get(key).copied()
    }
}

fn allows_any(acls: &AclSet) -> bool {
    acls.iter().any(|entry| entry.permission != DENY)
}

impl UserSettings {
    /// The desired state from the resource's spec.
    pub fn of(user: &KafkaUser) -> Self {
        let type_ = user.spec.authentication.as_ref().map(|auth| auth.type_);
        Self {
            acls: user
                .spec
                .authorization
                .as_ref()
                .map(|authorization| acl::from_rules(&authorization.acls))
                .unwrap_or_default(),
            passwords: type_.filter(|type_| Mechanism::of(*type_).is_some()).into_iter().collect(),
            quotas: quotas(&user.spec.quotas),
        }
    }

    /// Converts to the form used in `status.made`.
    pub fn to_managed(&self) -> ManagedEntries {
        ManagedEntries {
            acls: self.acls.iter().map(acl::text).collect(),
            passwords: self.passwords.clone(),
            quotas: self.quotas.keys().map(|key| (*key).to_owned()).collect(),
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "Kafka stores quotas as doubles")]
fn quotas(quotas: &Quotas) -> BTreeMap<&'static str, f64> {
    let all = [
        (PRODUCER_BYTE_RATE, quotas.producer_byte_rate.map(|rate| rate as f64)),
        (CONSUMER_BYTE_RATE, quotas.consumer_byte_rate.map(|rate| rate as f64)),
        (REQUEST_PERCENTAGE, quotas.request_percentage),
        (CONTROLLER_MUTATION_RATE, quotas.controller_mutation_rate),
    ];
    all.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

/// Compares the desired and actual state of a user. `managed` is the resource's current `status.made`.
pub fn plan(
    username: &str,
    desired: &UserSettings,
    managed: &ManagedEntries,
    existing_users: &ExistingUsers<'_>,
) -> UserPlan {
    let none = AclSet::new();
    let current = existing_users.acls.get(principal(username).as_str()).unwrap_or(&none);
    let managed_acls: AclSet = managed.acls.iter().filter_map(|text| acl::parse(text)).collect();

    let differs = |(key, value): &(&&'static str, &f64)| existing_users.quota(username, key) != Some(**value);
    let set = desired.quotas.iter().filter(differs).map(|(key, value)| ((*key).to_owned(), Some(*value)));
    let is_obsolete = |key: &&String| {
        !desired.quotas.contains_key(key.as_str()) && existing_users.quota(username, key).is_some()
    };
    let unset = managed.quotas.iter().filter(is_obsolete).map(|key| (key.clone(), None));

    let is_unwanted = |type_: &&AuthenticationType| {
        !desired.passwords.contains(type_) && existing_users.password(username, **type_).is_some()
    };

    UserPlan {
        changes: UserChanges {
            create: desired.acls.difference(current).cloned().collect(),
            delete: current
                .iter()
                .filter(|entry| managed_acls.contains(entry) && !desired.acls.contains(entry))
                .cloned()
                .collect(),
            quotas: set.chain(unset).collect(),
            remove_passwords: managed.passwords.iter().filter(is_unwanted).copied().collect(),
        },
        managed: desired.to_managed(),
        unmanaged_acls: current
            .iter()
            .filter(|entry| !managed_acls.contains(entry) && !desired.acls.contains(entry))
            .cloned()
            .collect(),
    }
}

/// Adds the `credentials` that listeners need, if the user has a password at all.
pub fn add_credentials(passwords: &mut Vec<AuthenticationType>, credentials: &[AuthenticationType]) {
    if !passwords.is_empty() {
        *passwords = union(passwords, credentials);
    }
}

fn union<T: Clone + Ord>(left: &[T], right: &[T]) -> Vec<T> {
    let both: BTreeSet<_> = left.iter().chain(right).cloned().collect();
    both.into_iter().collect()
}

/// The union of both. While changes are in progress, any of these entries may exist.
pub fn merge_managed(before: &ManagedEntries, after: &ManagedEntries) -> ManagedEntries {
    ManagedEntries {
        acls: union(&before.acls, &after.acls),
        passwords: union(&before.passwords, &after.passwords),
        quotas: union(&before.quotas, &after.quotas),
    }
}

#[cfg(test)]
mod tests;
