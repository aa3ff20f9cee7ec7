//! Describes and alters the configs of topics, brokers, loggers, groups and client metrics subscriptions.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::Request;
use ottla_wire::Str;
use ottla_wire::messages::describe_configs_request::DescribeConfigsResource;
use ottla_wire::messages::describe_configs_response::DescribeConfigsResourceResult;
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::{
    DescribeConfigsRequest, IncrementalAlterConfigsRequest, ListConfigResourcesRequest,
};

use super::{Client, Result, check};

/// A config resource type. The discriminants are the protocol's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResourceKind {
    /// A topic.
    Topic = 2,
    /// One broker, or the cluster-wide defaults if the name is empty.
    Broker = 4,
    /// The loggers of a broker.
    Loggers = 8,
    /// A client metrics subscription.
    ClientMetrics = 16,
    /// A group.
    Group = 32,
}

/// A config resource: its type and name.
#[derive(Debug, Clone)]
pub struct Resource(pub ResourceKind, pub Str);

/// A config name with its new value. `None` deletes the config.
pub type ConfigChange = (String, Option<String>);

impl Resource {
    /// The node that must handle requests for this resource, or `None` if any node can.
    fn node(&self) -> Option<i32> {
        self.1.parse().ok().filter(|_| matches!(self.0, ResourceKind::Broker | ResourceKind::Loggers))
    }
}

impl Client {
    /// Returns the configs of each resource, sorted by name.
    pub async fn configs(&self, resources: &[Resource]) -> Result<Vec<Vec<DescribeConfigsResourceResult>>> {
        let mut all = Vec::new();
        for batch in resources.chunk_by(|one, other| one.node() == other.node()) {
            let entry = |resource: &Resource| DescribeConfigsResource {
                resource_type: resource.0 as i8,
                resource_name: resource.1.clone(),
                configuration_keys: None,
                ..Default::default()
            };
            let resources = batch.iter().map(entry).collect();
            let request = DescribeConfigsRequest { resources, include_synonyms: true, ..Default::default() };
            let response = self.send_to_node_or_any(batch.first().and_then(Resource::node), &request).await?;

            let mut results: BTreeMap<_, _> =
                response.results.into_iter().map(|result| (result.resource_name.clone(), result)).collect();
            for Resource(_, name) in batch {
                let mut result = results.remove(name).unwrap_or_default();
                check(result.error_code, result.error_message.as_ref())?;
                result.configs.sort_by(|one, other| one.name.cmp(&other.name));
                all.push(result.configs);
            }
        }

        Ok(all)
    }

    /// Lists the names of the config resources of one type.
    pub async fn list_config_resources(&self, kind: ResourceKind) -> Result<BTreeSet<Str>> {
        let request = ListConfigResourcesRequest { resource_types: vec![kind as i8], ..Default::default() };
        let response = self.send(&request).await?;
        check(response.error_code, None)?;
        Ok(response.config_resources.into_iter().map(|resource| resource.resource_name).collect())
    }

    /// Sets and deletes configs.
    pub async fn alter_configs(&self, resource: &Resource, changes: &[ConfigChange]) -> Result<()> {
        let entry = |(key, value): &ConfigChange| AlterableConfig {
            name: key.as_str().into(),
            config_operation: value.is_none().into(),
            value: value.as_deref().map(Str::from),
            ..Default::default()
        };
        let resources = vec![AlterConfigsResource {
            resource_type: resource.0 as i8,
            resource_name: resource.1.clone(),
            configs: changes.iter().map(entry).collect(),
            ..Default::default()
        }];

        // Of the controllers, only the active one can alter a broker's configs.
        let node = resource.node().filter(|_| !self.to_controllers || resource.0 == ResourceKind::Loggers);
        let response = self
            .send_to_node_or_any(node, &IncrementalAlterConfigsRequest { resources, ..Default::default() })
            .await?;
        Ok(response
            .responses
            .iter()
            .try_for_each(|result| check(result.error_code, result.error_message.as_ref()))?)
    }

    /// Sends a request to `node`, or to any node if it is `None`.
    pub async fn send_to_node_or_any<R: Request>(
        &self,
        node: Option<i32>,
        request: &R,
    ) -> Result<R::Response> {
        match node {
            Some(id) => self.send_to_node(id, request).await,
            None => self.send(request).await,
        }
    }
}
