//! Resources that were deleted while they lacked the finalizer, as right after `kubectl replace`.
//!
//! The watch's delete event is their only trace. They are handled like users that are deleted while their
//! cluster is gone: their certificates are revoked, and a [`tombstone`](super::tombstone) lists the ACLs,
//! passwords and quotas to delete.

use super::{
    finalizer,
    reconcile::{UserInput, UserReconcileError},
    revocation,
    work::{CachedUser, has_credentials},
};
use crate::{clock, context::Context};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use ottla_api::KafkaUser;
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

/// One cluster's `KafkaUser`s that were deleted without a finalizer, by name.
#[derive(Default)]
pub struct RemovedUsers(BTreeMap<String, (Arc<KafkaUser>, CachedUser)>);

impl RemovedUsers {
    /// Adds the resource of a delete event, unless it went through its finalizer or has nothing to revoke.
    pub fn add(&mut self, mut user: KafkaUser) {
        // Tenant users are revoked through the stored list of tenant users instead.
        let has_access = !user.belongs_to_tenant() && user.status.as_ref().is_some_and(has_credentials);
        if user.metadata.deletion_timestamp.is_none() && has_access {
            user.metadata.deletion_timestamp = Some(Time(clock::now()));
            let cached = CachedUser::of_removed(&user);
            self.0.insert(user.name_any(), (Arc::new(user), cached));
        }
    }

    /// Adds the resources of `other`.
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Whether none is left.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a deleted resource with this name still needs its tombstone. A new resource with the same name
    /// must wait.
    pub fn contains(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    /// Revokes the certificates, writes the tombstones and deletes the Secrets.
    ///
    /// # Errors
    /// The API server does not respond, or rejects a write. The remaining resources are kept.
    pub async fn record(&mut self, input: &UserInput, context: &Context) -> Result<(), UserReconcileError> {
        if finalizer::is_crd_deleted(finalizer::CRD, context).await? {
            self.0.clear();
            return Ok(());
        }

        let input = input.with_users(self.0.values().map(|(user, _)| Arc::clone(user)).collect());
        let revocation_result =
            revocation::revoke_pending(&input, self.cached_users(), &mut None, context).await;
        let tombstone_result =
            finalizer::finalize_without_cluster(&input, &mut self.cached_users(), context).await;

        self.0.retain(|_, (_, cached)| cached.has_finalizer);
        revocation_result.and(tombstone_result)
    }

    fn cached_users(&mut self) -> HashMap<String, &mut CachedUser> {
        self.0.iter_mut().map(|(name, (_, cached))| (name.clone(), cached)).collect()
    }
}
