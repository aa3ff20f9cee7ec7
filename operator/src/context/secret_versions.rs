//! The resource version of every Secret, as last seen by [`crate::secret_watch`].
//!
//! The versions are only used to skip rereading an unchanged Secret. They never supply contents or prove
//! absence, so a lagging watch can delay a change but cannot cause a wrong write.

use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Client, ResourceExt};
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
};

/// Maps each watched namespace (`None` for all namespaces) to its Secrets' hashed names and versions.
type Scopes = HashMap<Option<String>, HashMap<u64, u64>>;

/// The versions of all watched Secrets. Stores only hashes, because most Secrets belong to other
/// applications.
#[derive(Debug, Default)]
pub struct SecretVersions {
    hasher: RandomState,
    scopes: Mutex<Scopes>,
}

impl SecretVersions {
    /// Records a Secret's version, or with `None` its deletion.
    pub fn set(&self, scope: Option<&str>, namespace: &str, name: &str, version: Option<&str>) {
        let mut scopes = self.scopes.lock();
        let key = self.hasher.hash_one((namespace, name));
        let versions = scopes.entry(scope.map(str::to_owned)).or_default();
        match version {
            Some(version) => versions.insert(key, self.hasher.hash_one(version)),
            None => versions.remove(&key),
        };
    }

    /// Drops the versions of a namespace whose watch restarts or has ended.
    pub fn clear(&self, scope: Option<&str>) {
        self.scopes.lock().remove(&scope.map(str::to_owned));
    }

    /// Whether the watch last saw the Secret at this version.
    pub fn is_at(&self, namespace: &str, name: &str, version: Option<&str>) -> bool {
        let scopes = self.scopes.lock();
        let key = self.hasher.hash_one((namespace, name));
        let scope = scopes.get(&None).or_else(|| scopes.get(&Some(namespace.to_owned())));
        let watched_version = scope.and_then(|versions| versions.get(&key));
        version.is_some_and(|version| watched_version == Some(&self.hasher.hash_one(version)))
    }

    /// Reads a Secret into `cached`, unless `cached` already has the latest watched version.
    ///
    /// # Errors
    /// The API server does not respond.
    pub async fn refresh(
        &self,
        cached: &mut Option<Secret>,
        client: &Client,
        namespace: &str,
        name: &str,
    ) -> Result<(), kube::Error> {
        if !self.is_at(namespace, name, cached.as_ref().and_then(ResourceExt::resource_version).as_deref()) {
            *cached = Api::namespaced(client.clone(), namespace).get_opt(name).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_version_seen_by_the_watch_is_unchanged() {
        for scope in [None, Some("shop")] {
            let versions = SecretVersions::default();
            let is_at = |version| versions.is_at("shop", "ada", version);
            assert!(!is_at(Some("1")) && !is_at(None), "the watch never proves absence");

            versions.set(scope, "shop", "ada", Some("1"));
            assert!(is_at(Some("1")) && !is_at(Some("2")) && !versions.is_at("other", "ada", Some("1")));

            versions.set(scope, "shop", "ada", None);
            assert!(!is_at(Some("1")));

            versions.set(scope, "shop", "ada", Some("3"));
            versions.clear(scope);
            assert!(!is_at(Some("3")));
        }
    }
}
