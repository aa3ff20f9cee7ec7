//! Writes to Kubernetes: server-side apply with a single field manager, and pruning of objects that the spec
//! no longer requires. Every write requires the Lease.

mod applied;

use crate::{
    lease::{KUBE_REQUEST_TIMEOUT, Leadership},
    telemetry::Metrics,
};
use applied::ApplyCache;
use futures::{StreamExt, stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::{
    Api, Client, Resource, ResourceExt,
    api::{DeleteParams, DynamicObject, Patch, PatchParams, Preconditions},
    core::{ApiResource, NamespaceResourceScope},
};
use ottla_api::{
    names::{self, FIELD_MANAGER},
    reasons::{
        Reason,
        cluster::{APPLY_REFUSED, NAME_TAKEN, SECRET_UNUSABLE},
    },
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Debug, sync::Arc, time::Duration};
use tokio::time::sleep;

/// A transient failure is reported to users once it has lasted this long.
pub const REPORT_AFTER: Duration = Duration::from_secs(2);
const MAX_CONCURRENT_WRITES: usize = 8;
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// Performs the operator's writes to Kubernetes objects.
#[derive(Clone)]
pub struct Writer {
    client: Client,
    leadership: Leadership,
    metrics: Arc<Metrics>,
    applied: Arc<ApplyCache>,
}

/// A failed write.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// This operator instance is not the leader.
    #[error("this operator instance does not hold the leader election Lease, so it makes no changes")]
    NotLeader,
    /// An object with this name exists and does not belong to the cluster.
    #[error(
        "{kind} {name} exists and does not belong to this cluster, which needs that name; check what uses \
         it before you rename or delete it"
    )]
    NameTaken {
        /// Kind of the object.
        kind: String,
        /// Name of the object.
        name: String,
    },
    /// A Secret with the name of one of the cluster's CAs lacks the cluster's labels.
    #[error(
        "Secret {name} exists and does not belong to this cluster, so it is left unchanged. If it holds this cluster's CA, run: kubectl label secret {name} --overwrite {}={cluster} {MANAGED_BY}={FIELD_MANAGER}",
        names::CLUSTER
    )]
    ForeignCa {
        /// Name of the Secret.
        name: String,
        /// Name of the cluster.
        cluster: String,
    },
    /// Another client created the object first.
    #[error("{kind} {name} was created by another client during this reconciliation; will retry")]
    CreatedConcurrently {
        /// Kind of the object.
        kind: String,
        /// Name of the object.
        name: String,
    },
    /// A required CA is unusable. The message names the Secret, the problem and the fix.
    #[error("{0}")]
    SecretUnusable(String),
    /// The request timed out.
    #[error("{kind} {name}: the request to the API server timed out")]
    Deadline {
        /// Kind of the object.
        kind: String,
        /// Name of the object.
        name: String,
    },
    /// A certificate for the object could not be issued.
    #[error("{0}")]
    Certificate(String),
    /// The API server rejected the request or was unreachable.
    #[error("{kind} {name}: {}", crate::api_error::describe(.source))]
    Api {
        /// Kind of the object.
        kind: String,
        /// Name of the object.
        name: String,
        /// The underlying error.
        source: Box<kube::Error>,
    },
}

impl WriteError {
    /// The error message, if the write was rejected and a retry would fail in the same way.
    pub fn rejection_message(&self) -> Option<String> {
        match self {
            Self::NameTaken { .. } | Self::ForeignCa { .. } | Self::SecretUnusable(_) => {
                Some(self.to_string())
            }
            Self::Api { kind, name, source } => match source.as_ref() {
                kube::Error::Api(status) if matches!(status.code, 400 | 403 | 422) => {
                    Some(format!("{kind} {name}: {}", status.message))
                }
                _ => None,
            },
            Self::NotLeader
            | Self::Deadline { .. }
            | Self::CreatedConcurrently { .. }
            | Self::Certificate(_) => None,
        }
    }

    /// The message for users after writes have failed for `failing_for`. A rejection is reported immediately.
    /// Other errors, such as an admission webhook timeout, are reported only if they persist.
    pub fn user_message(&self, failing_for: Duration) -> Option<String> {
        let persists = failing_for >= REPORT_AFTER && !matches!(self, Self::NotLeader);
        self.rejection_message().or_else(|| persists.then(|| self.to_string()))
    }

    /// The condition reason under which the error is reported.
    pub fn reason(&self) -> Reason {
        match self {
            Self::NameTaken { .. } | Self::ForeignCa { .. } => NAME_TAKEN,
            Self::SecretUnusable(_) => SECRET_UNUSABLE,
            _ => APPLY_REFUSED,
        }
    }

    /// Whether the object has changed since it was read.
    pub fn is_conflict(&self) -> bool {
        self.status() == Some(409)
    }

    /// Whether the object with the requested UID no longer exists. If it was recreated under the same name,
    /// newer API servers report an invalid change of `metadata.uid`.
    fn is_object_gone(&self) -> bool {
        let Self::Api { source, .. } = self else { return false };
        let kube::Error::Api(status) = source.as_ref() else { return false };
        let mut causes = status.details.iter().flat_map(|details| &details.causes);
        matches!(status.code, 404 | 409)
            || (status.code == 422 && causes.any(|cause| cause.field == "metadata.uid"))
    }

    /// The API server's HTTP code.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Api { source, .. } => match source.as_ref() {
                kube::Error::Api(status) => Some(status.code),
                _ => None,
            },
            _ => None,
        }
    }
}

impl Writer {
    /// Writes through `client` while `leadership` lasts.
    pub fn new(client: Client, leadership: Leadership, metrics: Arc<Metrics>) -> Self {
        Self { client, leadership, metrics, applied: Arc::default() }
    }

    /// Whether this instance may write.
    ///
    /// # Errors
    /// Fails if it does not hold the Lease.
    pub fn is_leading(&self) -> Result<(), WriteError> {
        self.leadership.check().map_err(|_| WriteError::NotLeader)
    }

    /// The Kubernetes client, for reads.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Applies `objects`, skipping those that are unchanged since their last apply. `existing` lists the live
    /// objects known to belong to the cluster. Returns the resulting objects in the same order.
    ///
    /// # Errors
    /// Returns the first failure. Other objects may have been applied.
    pub async fn apply<K>(&self, namespace: &str, objects: &[K], existing: &[K]) -> Result<Vec<K>, WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + Serialize
            + DeserializeOwned,
    {
        self.apply_each(namespace, objects, existing, |_| None).await.into_iter().collect()
    }

    /// Like `apply`, but goes on after a rejection, and returns a result for each object up to the first
    /// other failure. `body` can override the JSON sent for an object, to include fields that its Rust type
    /// lacks. The returned objects omit those fields.
    pub async fn apply_each<K>(
        &self,
        namespace: &str,
        objects: &[K],
        existing: &[K],
        body: impl Fn(&K) -> Option<Value>,
    ) -> Vec<Result<K, WriteError>>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + Serialize
            + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let existing = |object: &K| existing.iter().find(|p| p.name_any() == object.name_any());
        let write = |object| self.apply_one(&api, object, existing(object), body(object));
        let writes: Vec<_> = objects.iter().map(write).collect();
        let mut writes = stream::iter(writes).buffered(MAX_CONCURRENT_WRITES);

        let mut results = Vec::new();
        while let Some(result) = writes.next().await {
            let has_failed = result.as_ref().is_err_and(|error| error.rejection_message().is_none());
            results.push(result);
            if has_failed {
                break;
            }
        }
        results
    }

    async fn apply_one<K>(
        &self,
        api: &Api<K>,
        object: &K,
        existing: Option<&K>,
        body: Option<Value>,
    ) -> Result<K, WriteError>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned,
    {
        let name = object.name_any();
        match existing {
            Some(existing) if self.applied.is_current(object, existing) => return Ok(existing.clone()),
            Some(_) => {}
            None => self.check_not_foreign(api, object, &name).await?,
        }

        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        let stored = match body {
            Some(body) => {
                self.write::<K, _>(&name, api.patch(&name, &parameters, &Patch::Apply(body))).await?
            }
            None => self.write::<K, _>(&name, api.patch(&name, &parameters, &Patch::Apply(object))).await?,
        };
        self.applied.record(object, &stored);
        Ok(stored)
    }

    /// Applies an object that must not replace an existing one, not even one of the same cluster.
    ///
    /// # Errors
    /// It exists, or the API server rejects it.
    pub async fn apply_new<K>(&self, namespace: &str, object: &K) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + Serialize
            + DeserializeOwned,
    {
        let api = Api::<K>::namespaced(self.client.clone(), namespace);
        let name = object.name_any();
        if api.get_metadata_opt(&name).await.map_err(|e| failed::<K>(&name, e))?.is_some() {
            return Err(WriteError::CreatedConcurrently { kind: K::kind(&()).into_owned(), name });
        }

        let parameters = PatchParams::apply(FIELD_MANAGER);
        self.write::<K, _>(&name, api.patch(&name, &parameters, &Patch::Apply(object))).await.map(drop)
    }

    /// Validates an object with a server-side dry run.
    ///
    /// # Errors
    /// The request failed, or the API server would reject the object.
    pub async fn dry_run<K>(&self, namespace: &str, name: &str, object: &Value) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let parameters = PatchParams { dry_run: true, ..PatchParams::apply(FIELD_MANAGER).force() };
        self.write::<K, _>(name, api.patch(name, &parameters, &Patch::Apply(object))).await.map(drop)
    }

    /// Fails if the object exists without our labels, because applying would take it over from its owner.
    async fn check_not_foreign<K>(&self, api: &Api<K>, object: &K, name: &str) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
    {
        let Some(existing) = api.get_metadata_opt(name).await.map_err(|e| failed::<K>(name, e))? else {
            return Ok(());
        };
        if has_same_owner(existing.labels(), object.labels()) {
            return Ok(());
        }
        Err(WriteError::NameTaken { kind: K::kind(&()).into_owned(), name: name.to_owned() })
    }

    /// Deletes the objects in `existing` that are owned by `owner` and not in `desired_names`.
    ///
    /// # Errors
    /// The first object that cannot be deleted.
    pub async fn prune<K>(
        &self,
        namespace: &str,
        owner: &str,
        existing: &[K],
        desired_names: &[String],
    ) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let owned = |object: &&K| object.owner_references().iter().any(|o| o.uid == owner);
        for object in existing.iter().filter(owned).filter(|o| !desired_names.contains(&o.name_any())) {
            if let Some(uid) = object.uid() {
                self.delete::<K>(namespace, &object.name_any(), uid).await?;
            }
        }
        Ok(())
    }

    /// Sets only the replica count of the StatefulSet with this `uid`. Does nothing if it was deleted or
    /// recreated.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn scale(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        replicas: i32,
    ) -> Result<(), WriteError> {
        let change = json!({"metadata": {"uid": uid}, "spec": {"replicas": replicas}});
        self.patch_if_exists::<StatefulSet>(namespace, name, &change).await
    }

    /// Sets or removes a label of the object with this `uid`. Does nothing if it was deleted or recreated.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn label<K>(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        key: &str,
        value: Option<&str>,
    ) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let change = json!({"metadata": {"uid": uid, "labels": {key: value}}});
        self.patch_if_exists::<K>(namespace, name, &change).await
    }

    /// Like `patch`, but does nothing if the object was deleted. If `change` includes the `uid`, a recreated
    /// object is also left unchanged.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn patch_if_exists<K>(
        &self,
        namespace: &str,
        name: &str,
        change: &Value,
    ) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        match self.patch::<K>(namespace, name, change).await {
            Err(error) if error.is_object_gone() => Ok(()),
            result => result.map(drop),
        }
    }

    /// Deletes the object with this `uid`. Does nothing if it was already deleted or recreated.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn delete<K>(&self, namespace: &str, name: &str, uid: String) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let preconditions = Preconditions { uid: Some(uid), resource_version: None };
        self.delete_if::<K>(namespace, name, preconditions).await.map(drop)
    }

    /// Checks a deletion with a server-side dry run.
    ///
    /// # Errors
    /// The request failed, or the API server would reject the deletion.
    pub async fn dry_run_delete<K>(&self, namespace: &str, name: &str) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        self.write::<K, _>(name, api.delete(name, &DeleteParams::default().dry_run())).await.map(drop)
    }

    /// Deletes `object` unless it has changed in any way since it was read. Returns whether it did.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn delete_unchanged<K>(&self, object: &K) -> Result<bool, WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let preconditions = Preconditions { uid: object.uid(), resource_version: object.resource_version() };
        self.delete_if::<K>(&object.namespace().unwrap_or_default(), &object.name_any(), preconditions).await
    }

    async fn delete_if<K>(
        &self,
        namespace: &str,
        name: &str,
        preconditions: Preconditions,
    ) -> Result<bool, WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let parameters = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);

        match self.write::<K, _>(name, api.delete(name, &parameters)).await {
            Err(error) if error.is_object_gone() => Ok(false),
            result => result.map(|_| true),
        }
    }

    /// Applies a JSON merge patch, regardless of field ownership. Returns the updated object.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn patch<K>(&self, namespace: &str, name: &str, change: &Value) -> Result<K, WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let parameters =
            PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        self.write::<K, _>(name, api.patch(name, &parameters, &Patch::Merge(change))).await
    }

    /// Applies a status. Uses the dynamic API, so that it also works for an object that does not parse.
    ///
    /// # Errors
    /// The request failed or was rejected.
    pub async fn status<K>(
        &self,
        namespace: &str,
        name: &str,
        status: &impl Serialize,
    ) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = ()>,
    {
        let kind = ApiResource::erase::<K>(&());
        let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), namespace, &kind);
        let body = json!({ "apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": name}, "status": status });
        let parameters = PatchParams::apply(FIELD_MANAGER).force();

        match self.write::<K, _>(name, api.patch_status(name, &parameters, &Patch::Apply(&body))).await {
            // The object was deleted in the meantime.
            Err(error) if error.status() == Some(404) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Merge-patches the status of the object with this UID. [`Self::status`] preserves the patched fields.
    ///
    /// # Errors
    /// The API server rejects the patch, also if the object is gone.
    pub async fn patch_status<K>(&self, object: &K, change: &Value) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = ()>,
    {
        let namespace = object.namespace().unwrap_or_default();
        let name = object.name_any();
        let kind = ApiResource::erase::<K>(&());
        let api: Api<DynamicObject> = Api::namespaced_with(self.client.clone(), &namespace, &kind);
        let body = json!({
            "apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"uid": object.uid()}, "status": change,
        });

        let parameters =
            PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        self.write::<K, _>(&name, api.patch_status(&name, &parameters, &Patch::Merge(&body))).await.map(drop)
    }

    /// Every write goes through here. It starts only while the Lease is held, and is cancelled when the Lease
    /// is lost or after [`KUBE_REQUEST_TIMEOUT`].
    async fn write<K: Resource<DynamicType = ()>, T>(
        &self,
        name: &str,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, WriteError> {
        self.is_leading()?;
        self.metrics.count_write();

        tokio::select! {
            biased;
            () = self.leadership.ended() => Err(WriteError::NotLeader),
            result = request => result.map_err(|e| failed::<K>(name, e)),
            () = sleep(KUBE_REQUEST_TIMEOUT) => {
                Err(WriteError::Deadline { kind: K::kind(&()).into_owned(), name: name.to_owned() })
            }
        }
    }
}

/// Whether a write succeeded that only speeds something up, so that a rejection is no error.
///
/// # Errors
/// Any other failure.
pub fn optional(result: Result<(), WriteError>) -> Result<bool, WriteError> {
    match result {
        Err(error) if error.rejection_message().is_some() => {
            tracing::debug!(%error, "the API server rejected an optional write; continuing without it");
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

/// Whether two sets of labels name the same cluster and manager. Readers must use the same test as the
/// writer, which would otherwise overwrite an object that they considered missing.
pub fn has_same_owner(actual: &BTreeMap<String, String>, desired: &BTreeMap<String, String>) -> bool {
    [names::CLUSTER, MANAGED_BY].into_iter().all(|key| actual.get(key) == desired.get(key))
}

/// The error for a failed request about an object.
pub fn failed<K: Resource<DynamicType = ()>>(name: &str, source: kube::Error) -> WriteError {
    WriteError::Api { kind: K::kind(&()).into_owned(), name: name.to_owned(), source: Box::new(source) }
}

#[cfg(test)]
pub(crate) mod tests;
