//! Writing: server-side apply with one field manager, and pruning of what the spec does not ask for any more.
//! Only while the Lease is held.

mod applied;

use crate::{
    lease::{Leadership, REQUEST},
    telemetry::Metrics,
};
use applied::Applied;
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::{
    Api, Client, Resource, ResourceExt,
    api::{DeleteParams, DynamicObject, Patch, PatchParams, Preconditions},
    core::{ApiResource, NamespaceResourceScope},
};
use ottla_api::names::{self, FIELD_MANAGER};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{collections::BTreeMap, fmt::Debug, sync::Arc, time::Duration};
use tokio::time::sleep;

/// What fails for so long is told to users.
pub const TOLD_AFTER: Duration = Duration::from_secs(2);
/// Objects that are written at the same time.
const AT_ONCE: usize = 8;
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";

/// The one way to change the Kubernetes cluster.
#[derive(Clone)]
pub struct Writer {
    client: Client,
    leadership: Leadership,
    metrics: Arc<Metrics>,
    applied: Arc<Applied>,
}

/// Why a write did not happen.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// Another instance of the operator writes.
    #[error("this operator instance does not hold the leader election Lease, so it makes no changes")]
    NotLeader,
    /// Somebody else's object has the name.
    #[error(
        "{kind} {name} exists and does not belong to this cluster, which needs that name; check what uses \
         it before you rename or delete it"
    )]
    NameTaken {
        /// Kind of the object.
        kind: String,
        /// Its name.
        name: String,
    },
    /// A Secret with the name of one of the cluster's CAs lacks the cluster's labels.
    #[error(
        "Secret {name} exists and does not belong to this cluster, so it is left unchanged. If it holds this cluster's CA, run: kubectl label secret {name} --overwrite {}={cluster} {MANAGED_BY}={FIELD_MANAGER}",
        names::CLUSTER
    )]
    ForeignAuthority {
        /// Name of the Secret.
        name: String,
        /// Name of the cluster.
        cluster: String,
    },
    /// An object that was to be created exists by now.
    #[error("{kind} {name} was created by another client during this reconciliation; will retry")]
    Appeared {
        /// Kind of the object.
        kind: String,
        /// Its name.
        name: String,
    },
    /// The cluster cannot go on without a CA: the Secret, the problem and the fix.
    #[error("{0}")]
    SecretUnusable(String),
    /// The API server did not answer in time.
    #[error("{kind} {name}: the request to the API server timed out")]
    Deadline {
        /// Kind of the object.
        kind: String,
        /// Its name.
        name: String,
    },
    /// What was to be written cannot be made.
    #[error("{0}")]
    Certificate(String),
    /// The API server refused, or could not be asked.
    #[error("{kind} {name}: {}", crate::api_error::describe(.source))]
    Api {
        /// Kind of the object.
        kind: String,
        /// Its name.
        name: String,
        /// The answer.
        source: Box<kube::Error>,
    },
}

impl WriteError {
    /// The API server's message, where it judged the object and the same request would be judged the same
    /// again.
    pub fn refusal(&self) -> Option<String> {
        match self {
            Self::NameTaken { .. } | Self::ForeignAuthority { .. } | Self::SecretUnusable(_) => {
                Some(self.to_string())
            }
            Self::Api { kind, name, source } => match source.as_ref() {
                kube::Error::Api(status) if matches!(status.code, 400 | 403 | 422) => {
                    Some(format!("{kind} {name}: {}", status.message))
                }
                _ => None,
            },
            Self::NotLeader | Self::Deadline { .. } | Self::Appeared { .. } | Self::Certificate(_) => None,
        }
    }

    /// What users are to know when nothing else has come for the time `failing_for`: a refusal at once.
    /// Anything else, such as an admission webhook that does not answer, once it has lasted.
    pub fn told(&self, failing_for: Duration) -> Option<String> {
        let lasts = failing_for >= TOLD_AFTER && !matches!(self, Self::NotLeader);
        self.refusal().or_else(|| lasts.then(|| self.to_string()))
    }

    /// Whether the object has changed since it was read.
    pub fn is_conflict(&self) -> bool {
        self.status() == Some(409)
    }

    /// Whether the very object that was meant is gone. Where another one has its name, newer API servers call
    /// the uid an invalid change of that one.
    fn is_of_the_gone(&self) -> bool {
        let Self::Api { source, .. } = self else { return false };
        let kube::Error::Api(status) = source.as_ref() else { return false };
        let mut causes = status.details.iter().flat_map(|details| &details.causes);
        matches!(status.code, 404 | 409)
            || (status.code == 422 && causes.any(|it| it.field == "metadata.uid"))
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
    /// When it may not.
    pub fn is_leading(&self) -> Result<(), WriteError> {
        self.leadership.check().map_err(|_| WriteError::NotLeader)
    }

    /// For reading.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Applies those of `objects` that are not as they were left; `present` are those that are known to
    /// belong to the cluster. What they are then, in the same order.
    ///
    /// # Errors
    /// The first object that is refused. Others may be applied.
    pub async fn apply<K>(&self, namespace: &str, objects: &[K], present: &[K]) -> Result<Vec<K>, WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + Serialize
            + DeserializeOwned,
    {
        self.apply_as(namespace, objects, present, |_| None).await
    }

    /// The same with objects that are sent `as` something else: with fields that their types lack. What they
    /// are then is read without these.
    ///
    /// # Errors
    /// As [`Self::apply`].
    pub async fn apply_as<K>(
        &self,
        namespace: &str,
        objects: &[K],
        present: &[K],
        sent: impl Fn(&K) -> Option<Value>,
    ) -> Result<Vec<K>, WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope>
            + Clone
            + Debug
            + Serialize
            + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let present = |object: &K| present.iter().find(|p| p.name_any() == object.name_any());
        let write = |object| self.apply_one(&api, object, present(object), sent(object));
        let writes: Vec<_> = objects.iter().map(write).collect();
        stream::iter(writes).buffered(AT_ONCE).try_collect().await
    }

    async fn apply_one<K>(
        &self,
        api: &Api<K>,
        object: &K,
        present: Option<&K>,
        sent: Option<Value>,
    ) -> Result<K, WriteError>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned,
    {
        let name = object.name_any();
        match present {
            Some(present) if self.applied.is_current(object, present) => return Ok(present.clone()),
            Some(_) => {}
            None => self.refuse_foreign(api, object, &name).await?,
        }
        let parameters = PatchParams::apply(FIELD_MANAGER).force();
        let became = match sent {
            Some(sent) => {
                self.write::<K, _>(&name, api.patch(&name, &parameters, &Patch::Apply(sent))).await?
            }
            None => self.write::<K, _>(&name, api.patch(&name, &parameters, &Patch::Apply(object))).await?,
        };
        self.applied.note(object, &became);
        Ok(became)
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
            return Err(WriteError::Appeared { kind: K::kind(&()).into_owned(), name });
        }
        let parameters = PatchParams::apply(FIELD_MANAGER);
        self.write::<K, _>(&name, api.patch(&name, &parameters, &Patch::Apply(object))).await.map(drop)
    }

    /// Has the API server judge an object without writing it.
    ///
    /// # Errors
    /// When it would refuse.
    pub async fn try_out<K>(&self, namespace: &str, name: &str, object: &Value) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let parameters = PatchParams { dry_run: true, ..PatchParams::apply(FIELD_MANAGER).force() };
        self.write::<K, _>(name, api.patch(name, &parameters, &Patch::Apply(object))).await.map(drop)
    }

    /// An object that is there without our labels is somebody's own; applying would take it over.
    async fn refuse_foreign<K>(&self, api: &Api<K>, object: &K, name: &str) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
    {
        let Some(found) = api.get_metadata_opt(name).await.map_err(|e| failed::<K>(name, e))? else {
            return Ok(());
        };
        if has_same_owner(found.labels(), object.labels()) {
            return Ok(());
        }
        Err(WriteError::NameTaken { kind: K::kind(&()).into_owned(), name: name.to_owned() })
    }

    /// Deletes what is `present`, owned by `owner` and not among `wanted`.
    ///
    /// # Errors
    /// The first object that cannot be deleted.
    pub async fn prune<K>(
        &self,
        namespace: &str,
        owner: &str,
        present: &[K],
        wanted: &[String],
    ) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let owned = |object: &&K| object.owner_references().iter().any(|o| o.uid == owner);
        for object in present.iter().filter(owned).filter(|o| !wanted.contains(&o.name_any())) {
            if let Some(uid) = object.uid() {
                self.delete::<K>(namespace, &object.name_any(), uid).await?;
            }
        }
        Ok(())
    }

    /// Gives the StatefulSet with this very `uid` so many replicas, and changes nothing else of it; one that
    /// is gone or has a successor is left alone.
    ///
    /// # Errors
    /// When the API server refuses.
    pub async fn scale(
        &self,
        namespace: &str,
        name: &str,
        uid: &str,
        replicas: i32,
    ) -> Result<(), WriteError> {
        let change = json!({"metadata": {"uid": uid}, "spec": {"replicas": replicas}});
        self.amend_if_there::<StatefulSet>(namespace, name, &change).await
    }

    /// Sets a label of the object with this very `uid`, or takes it off; one that is gone or has a successor
    /// is left alone.
    ///
    /// # Errors
    /// When the API server refuses.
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
        self.amend_if_there::<K>(namespace, name, &change).await
    }

    /// As [`Writer::amend`], where the object is there still: with the `uid` in the change it is this very
    /// one.
    ///
    /// # Errors
    /// When the API server refuses.
    pub async fn amend_if_there<K>(
        &self,
        namespace: &str,
        name: &str,
        change: &Value,
    ) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        match self.amend::<K>(namespace, name, change).await {
            Err(error) if error.is_of_the_gone() => Ok(()),
            result => result.map(drop),
        }
    }

    /// Deletes the object with this very `uid`; one that is gone or has a successor is left alone.
    ///
    /// # Errors
    /// When the API server refuses.
    pub async fn delete<K>(&self, namespace: &str, name: &str, uid: String) -> Result<(), WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let preconditions = Some(Preconditions { uid: Some(uid), resource_version: None });
        let parameters = DeleteParams { preconditions, ..DeleteParams::default() };
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        match self.write::<K, _>(name, api.delete(name, &parameters)).await {
            Err(error) if error.is_of_the_gone() => Ok(()),
            result => result.map(drop),
        }
    }

    /// Changes some fields of an object, whoever else has set them; the object as it is then.
    ///
    /// # Errors
    /// When the API server refuses.
    pub async fn amend<K>(&self, namespace: &str, name: &str, change: &Value) -> Result<K, WriteError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let parameters =
            PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
        self.write::<K, _>(name, api.patch(name, &parameters, &Patch::Merge(change))).await
    }

    /// Applies a status. By its text alone, so that it works for an object that does not parse.
    ///
    /// # Errors
    /// When the API server refuses.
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
            // Gone meanwhile.
            Err(error) if error.status() == Some(404) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Changes some fields of the status of this very object. [`Self::status`] leaves them alone.
    ///
    /// # Errors
    /// The API server rejects the patch, also if the object is gone.
    pub async fn amend_status<K>(&self, object: &K, change: &Value) -> Result<(), WriteError>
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

    /// Every write goes through here: begun while the Lease is held, and given up when it is not any more, or
    /// after [`REQUEST`].
    async fn write<K: Resource<DynamicType = ()>, T>(
        &self,
        name: &str,
        request: impl Future<Output = Result<T, kube::Error>>,
    ) -> Result<T, WriteError> {
        self.is_leading()?;
        self.metrics.writes();
        tokio::select! {
            biased;
            () = self.leadership.ended() => Err(WriteError::NotLeader),
            result = request => result.map_err(|e| failed::<K>(name, e)),
            () = sleep(REQUEST) => {
                Err(WriteError::Deadline { kind: K::kind(&()).into_owned(), name: name.to_owned() })
            }
        }
    }
}

/// Whether two sets of labels name the same cluster and manager. Readers must use the same test as the
/// writer, which would otherwise overwrite an object that they took for missing.
pub fn has_same_owner(found: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> bool {
    [names::CLUSTER, MANAGED_BY].into_iter().all(|key| found.get(key) == wanted.get(key))
}

/// The error for a failed request about an object.
pub fn failed<K: Resource<DynamicType = ()>>(name: &str, source: kube::Error) -> WriteError {
    WriteError::Api { kind: K::kind(&()).into_owned(), name: name.to_owned(), source: Box::new(source) }
}

#[cfg(test)]
pub(crate) mod tests;
