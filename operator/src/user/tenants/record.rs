//! The record of the tenants' users that have access: a ConfigMap in the cluster's namespace.
//!
//! A user is recorded before it gets access, and removed after its access is revoked. Tenants can remove
//! finalizers and edit Secrets, so revocation depends only on this record. The ConfigMap has no owner
//! reference, because the users outlive a `KafkaCluster` whose PVCs are retained.

use super::grant_record::GrantRecord;
use crate::{
    context::Context,
    triggers::ClusterKey,
    write::{self, WriteError},
};
use k8s_openapi::{api::core::v1::ConfigMap, apimachinery::pkg::apis::meta::v1::ObjectMeta};
use kube::{Api, ResourceExt};
use ottla_api::{KafkaUser, names};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const USERS: &str = "users";
const GRANTS: &str = "grants";

/// The contents of the ConfigMap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantRecord {
    /// The users that have access.
    pub users: TenantUserRecord,
    /// The prefixes that each namespace may use. Empty in a record written by release 0.1.2.
    pub grants: GrantRecord,
}

/// Where a record is stored.
pub struct RecordLocation {
    cluster: String,
    namespace: String,
    name: String,
}

/// The users, by their name in Kafka.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TenantUserRecord(pub BTreeMap<String, RecordedUser>);

/// One user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedUser {
    /// Its resource, as `NAMESPACE/NAME`.
    pub resource: String,
    /// The UID of that resource.
    #[serde(default)]
    pub uid: String,
    /// The UID of the `KafkaCluster` when the user was recorded. A restore changes all UIDs.
    #[serde(default)]
    pub cluster: String,
    /// Whether the resource was deleted while there was no cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// The deletion time, in Unix seconds. Set only in a tenant namespace's list of deleted users.
    #[serde(default, rename = "deletedAt", skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<i64>,
    /// When the last of its certificates expires, in Unix seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<i64>,
}

impl TenantUserRecord {
    /// Whether this resource has access under its current user name. A re-created resource with the same name
    /// does not, except after a restore.
    pub fn has_access(&self, user: &KafkaUser, cluster_uid: &str) -> bool {
        self.0.get(&user.username()).is_some_and(|recorded| {
            let is_same =
                recorded.cluster != cluster_uid || Some(&recorded.uid) == user.metadata.uid.as_ref();
            recorded.resource == user.qualified_name() && is_same && !recorded.deleted
        })
    }

    /// Whether a certificate was issued for this subject.
    pub fn has_certificate(&self, subject: &str) -> bool {
        self.0.get(subject).is_some_and(|recorded| recorded.expires.is_some())
    }
}

impl RecordLocation {
    /// The cluster's record.
    pub fn of_cluster(cluster: &ClusterKey) -> Self {
        let name = names::tenant_user_record(&cluster.name);
        Self { cluster: cluster.name.clone(), namespace: cluster.namespace.clone(), name }
    }

    /// The list of deleted users in a tenant's namespace, which has the same format.
    pub fn of_tenant_namespace(cluster: &ClusterKey, namespace: &str) -> Self {
        let name = format!("{}.{}.deleted-users", cluster.name, cluster.namespace);
        Self { cluster: cluster.name.clone(), namespace: namespace.to_owned(), name }
    }
}

impl TenantRecord {
    /// Whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.users.0.is_empty() && self.grants.is_empty()
    }

    /// Reads a record. A damaged one is rebuilt from the resources.
    ///
    /// # Errors
    /// The API server does not respond.
    pub async fn read(location: &RecordLocation, context: &Context) -> Result<Self, kube::Error> {
        let map = api(&location.namespace, context).get_opt(&location.name).await?;
        let data = map.and_then(|map| map.data).unwrap_or_default();
        Ok(Self {
            users: data.get(USERS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default(),
            grants: data.get(GRANTS).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default(),
        })
    }

    /// Writes the record, or deletes the ConfigMap if the record is empty.
    ///
    /// # Errors
    /// The API server rejects the write.
    pub async fn save(&self, location: &RecordLocation, context: &Context) -> Result<(), WriteError> {
        let RecordLocation { cluster, namespace, name } = location;
        if self.is_empty() {
            let existing = api(namespace, context).get_metadata_opt(name).await;
            return match existing
                .map_err(|error| write::failed::<ConfigMap>(name, error))?
                .and_then(|map| map.uid())
            {
                Some(uid) => context.writer.delete::<ConfigMap>(namespace, name, uid).await,
                None => Ok(()),
            };
        }

        let mut labels = names::labels(cluster);
        // The cluster's reconciliation reads all objects with this label.
        labels.remove(names::CLUSTER);
        // Argo CD may treat an ownerless object with this label as part of its application, and prune it.
        labels.remove(names::INSTANCE);
        let metadata = ObjectMeta {
            name: Some(name.clone()),
            namespace: Some(namespace.clone()),
            labels: Some(labels),
            ..ObjectMeta::default()
        };

        let mut data = BTreeMap::from([(USERS.to_owned(), serde_json::json!(self.users).to_string())]);
        if !self.grants.is_empty() {
            data.insert(GRANTS.to_owned(), serde_json::json!(self.grants).to_string());
        }
        let map = ConfigMap { metadata, data: Some(data), ..ConfigMap::default() };
        context.writer.apply(namespace, &[map], &[]).await.map(drop)
    }
}

fn api(namespace: &str, context: &Context) -> Api<ConfigMap> {
    Api::namespaced(context.writer.client().clone(), namespace)
}
