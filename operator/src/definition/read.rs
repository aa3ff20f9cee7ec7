//! Reads a definition's objects from the API server, one page at a time.

use super::DefinitionError;
use crate::{cluster::observe::ignore_forbidden, context::Context, triggers::ClusterKey};
use k8s_openapi::{
    api::core::v1::{ConfigMap, Namespace, Secret},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{
    Api, Client,
    api::{ApiResource, DynamicObject, ListParams},
    core::PartialObjectMeta,
};
use ottla_api::{
    KafkaCluster, KafkaConnect, KafkaConnector, KafkaObjectStore, KafkaTenant, KafkaTopic, KafkaUser, names,
};
use ottla_definition::{
    collect::{Collector, Resources},
    object::{CONNECT, CONNECTOR},
};
use serde_json::{Value, json};

pub const PAGE_SIZE: u32 = 250;

/// One kind of object in a cluster's namespace.
pub struct Objects {
    api: Api<DynamicObject>,
    kind: ApiResource,
}

impl Objects {
    fn new(kind: ApiResource, key: &ClusterKey, client: &Client) -> Self {
        Self { api: Api::namespaced_with(client.clone(), &key.namespace, &kind), kind }
    }

    pub fn secrets(key: &ClusterKey, client: &Client) -> Self {
        Self::new(ApiResource::erase::<Secret>(&()), key, client)
    }

    pub async fn get(&self, name: &str) -> Result<Option<Value>, kube::Error> {
        Ok(self.api.get_opt(name).await?.map(|object| self.to_json(object)))
    }

    pub async fn for_each(
        &self,
        selection: ListParams,
        mut visit: impl FnMut(&Value) -> Result<(), DefinitionError>,
    ) -> Result<(), DefinitionError> {
        let mut page = selection.limit(PAGE_SIZE);
        loop {
            let list = self.api.list(&page).await?;
            for object in list.items {
                visit(&self.to_json(object))?;
            }

            let Some(token) = list.metadata.continue_.filter(|token| !token.is_empty()) else {
                return Ok(());
            };
            page = page.continue_token(&token);
        }
    }

    pub async fn for_each_metadata(&self, mut visit: impl FnMut(ObjectMeta)) -> Result<(), kube::Error> {
        let mut page = ListParams::default().limit(PAGE_SIZE);
        loop {
            let list = self.api.list_metadata(&page).await?;
            for object in list.items {
                visit(object.metadata);
            }

            let Some(token) = list.metadata.continue_.filter(|token| !token.is_empty()) else {
                return Ok(());
            };
            page = page.continue_token(&token);
        }
    }

    /// The items of a list can lack their type.
    fn to_json(&self, mut object: DynamicObject) -> Value {
        object.metadata.managed_fields = None;
        let mut json = object.data;
        for (key, value) in [
            ("apiVersion", json!(self.kind.api_version)),
            ("kind", json!(self.kind.kind)),
            ("metadata", json!(object.metadata)),
        ] {
            ottla_api::json::set(&mut json, &[key], value);
        }
        json
    }
}

/// Ottla's kinds besides `KafkaCluster`.
pub fn resource_kinds(context: &Context) -> Vec<ApiResource> {
    let mut kinds = vec![
        ApiResource::erase::<KafkaObjectStore>(&()),
        ApiResource::erase::<KafkaTenant>(&()),
        ApiResource::erase::<KafkaTopic>(&()),
        ApiResource::erase::<KafkaUser>(&()),
    ];
    if !context.connect_scopes.is_empty() {
        kinds.extend([ApiResource::erase::<KafkaConnect>(&()), ApiResource::erase::<KafkaConnector>(&())]);
    }
    kinds
}

/// The operator also runs without the CRDs of Kafka Connect, or without the permission for them.
fn is_optional(kind: &ApiResource) -> bool {
    [CONNECT, CONNECTOR].contains(&kind.kind.as_str())
}

pub async fn resources(
    key: &ClusterKey,
    cluster: &Value,
    context: &Context,
) -> Result<Resources, DefinitionError> {
    let client = context.writer.client();
    let mut collector = Collector::new(cluster, None);
    for kind in resource_kinds(context) {
        let is_optional = is_optional(&kind);
        let add = |object: &Value| {
            collector.add(object);
            Ok(())
        };
        match Objects::new(kind, key, client).for_each(ListParams::default(), add).await {
            Err(DefinitionError::Read(kube::Error::Api(status)))
                if is_optional && [403, 404].contains(&status.code) => {}
            result => result?,
        }
    }

    let config_maps = Objects::new(ApiResource::erase::<ConfigMap>(&()), key, client);
    if let Some(tenant_users) = config_maps.get(&names::tenant_user_record(&key.name)).await? {
        collector.add(&tenant_users);
    }
    Ok(collector.finish())
}

/// Resources disappear one by one with their namespace or their CRD. The backup must keep them for the
/// restore.
pub async fn check_not_terminating(key: &ClusterKey, context: &Context) -> Result<(), DefinitionError> {
    let client = context.writer.client();
    let is_active = |metadata: Option<ObjectMeta>| metadata.is_some_and(|it| it.deletion_timestamp.is_none());

    let crds: Api<PartialObjectMeta<CustomResourceDefinition>> = Api::all(client.clone());
    for kind in resource_kinds(context).iter().chain([&ApiResource::erase::<KafkaCluster>(&())]) {
        let name = format!("{}.{}", kind.plural, kind.group);
        let Some(crd) = ignore_forbidden(crds.get_opt(&name).await)? else { continue };
        let is_unused = crd.is_none() && is_optional(kind);
        if !is_unused && !is_active(crd.map(|crd| crd.metadata)) {
            return Err(DefinitionError::Terminating(format!("the CRD {name}")));
        }
    }

    let namespaces: Api<PartialObjectMeta<Namespace>> = Api::all(client.clone());
    let is_namespace_active = match ignore_forbidden(namespaces.get_opt(&key.namespace).await)? {
        Some(namespace) => is_active(namespace.map(|namespace| namespace.metadata)),
        None => accepts_new_objects(key, context).await,
    };
    if !is_namespace_active {
        return Err(DefinitionError::Terminating("the namespace".to_owned()));
    }

    let clusters: Api<PartialObjectMeta<KafkaCluster>> = Api::namespaced(client.clone(), &key.namespace);
    if !is_active(clusters.get_opt(&key.name).await?.map(|cluster| cluster.metadata)) {
        return Err(DefinitionError::Terminating("the KafkaCluster".to_owned()));
    }
    Ok(())
}

/// An operator without a ClusterRole cannot read its namespace, but a terminating one rejects a dry run.
async fn accepts_new_objects(key: &ClusterKey, context: &Context) -> bool {
    let name = format!("{}.namespace-check", key.name);
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
    match context.writer.dry_run::<ConfigMap>(&key.namespace, &name, &object).await {
        Ok(()) => true,
        // A quota or a policy may reject it too.
        Err(error) => error.rejection_message().is_some_and(|message| !message.contains("being terminated")),
    }
}
