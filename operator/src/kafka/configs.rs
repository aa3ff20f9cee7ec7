//! Describes and alters the configs of topics, brokers and loggers (KIP-226, KIP-339, KIP-412).

use super::{admin::Admin, error::KafkaError};
use ottla_client::CallError;
use ottla_quorum::image::{ConfigResource, resource_type};
use ottla_wire::{
    Str,
    messages::{
        DescribeConfigsRequest, IncrementalAlterConfigsRequest,
        describe_configs_request::DescribeConfigsResource,
        incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
    },
};
use std::{borrow::Borrow, collections::BTreeMap};

/// Kafka's limit for the value of a topic config or a dynamic broker property.
pub const MAX_VALUE_BYTES: usize = 32_767;

/// `AlterConfigOp`.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// The config resource for a node's log levels. They are local to the node and are lost on restart.
pub fn loggers(id: i32) -> ConfigResource {
    ConfigResource { resource_type: resource_type::BROKER_LOGGER, ..ConfigResource::broker(id) }
}

/// Describes a config resource for messages.
pub fn describe_resource(resource: &ConfigResource) -> String {
    let name = &resource.name;
    match resource.resource_type {
        resource_type::TOPIC => format!("topic {name}"),
        resource_type::BROKER_LOGGER => format!("loggers of node {name}"),
        _ if name.is_empty() => "all brokers".to_owned(),
        _ => format!("broker {name}"),
    }
}

/// `ConfigSource` of a value that is set on the resource itself.
fn source(resource: &ConfigResource) -> i8 {
    match resource.resource_type {
        resource_type::TOPIC => 1,
        resource_type::BROKER_LOGGER => 6,
        _ if resource.name.is_empty() => 3,
        _ => 2,
    }
}

/// A property and its new value. `None` deletes the override.
pub type ConfigChange = (String, Option<String>);

/// Read access to a collection of config properties.
pub trait ConfigEntries {
    /// The value of `key`.
    fn value(&self, key: &str) -> Option<&str>;
    /// All entries, sorted by key.
    fn entries(&self) -> impl Iterator<Item = (&str, &str)>;
}

impl<T: Borrow<str> + Ord> ConfigEntries for BTreeMap<T, T> {
    fn value(&self, key: &str) -> Option<&str> {
        self.get(key).map(Borrow::borrow)
    }

    fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter().map(|(key, value)| (key.borrow(), value.borrow()))
    }
}

/// The slice must be sorted by key.
impl ConfigEntries for Box<[(Box<str>, Box<str>)]> {
    fn value(&self, key: &str) -> Option<&str> {
        let at = self.binary_search_by(|(entry_key, _)| (**entry_key).cmp(key)).ok()?;
        self.get(at).map(|(_, value)| &**value)
    }

    fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        self.iter().map(|(key, value)| (&**key, &**value))
    }
}

/// The changes that turn `current` into `desired`. A property missing from `desired` is deleted only if
/// `is_managed` returns true for it.
pub fn changes(
    desired: &impl ConfigEntries,
    current: &impl ConfigEntries,
    is_managed: impl Fn(&str) -> bool,
) -> Vec<ConfigChange> {
    let set = desired
        .entries()
        .filter(|(key, value)| {
            !current.value(key).is_some_and(|current_value| same_value(current_value, value))
        })
        .map(|(key, value)| (key.to_owned(), Some(value.to_owned())));
    let reset = current
        .entries()
        .filter(|(key, _)| is_managed(key) && desired.value(key).is_none())
        .map(|(key, _)| (key.to_owned(), None));
    set.chain(reset).collect()
}

/// Compares two values after Kafka's normalization, which removes whitespace from lists and lowercases
/// booleans.
fn same_value(left: &str, right: &str) -> bool {
    if left == right {
        return true;
    }

    let normalize = |text: &str| text.split(',').map(str::trim).collect::<Vec<_>>().join(",");
    let left = normalize(left);
    let right = normalize(right);
    let boolean = |text: &str| text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false");
    left == right || (boolean(&left) && left.eq_ignore_ascii_case(&right))
}

impl Admin {
    /// The overrides set directly on each resource, optionally limited to `keys`. Broker and logger resources
    /// must be requested from the node in question.
    ///
    /// # Errors
    /// The request failed for at least one resource.
    pub async fn configs(
        &self,
        resources: &[ConfigResource],
        keys: Option<&[String]>,
    ) -> Result<BTreeMap<ConfigResource, BTreeMap<String, String>>, KafkaError> {
        if resources.is_empty() {
            return Ok(BTreeMap::new());
        }

        let to_request = |resource: &ConfigResource| DescribeConfigsResource {
            resource_type: resource.resource_type,
            resource_name: resource.name.clone(),
            configuration_keys: keys.map(|keys| keys.iter().map(|key| key.as_str().into()).collect()),
            ..DescribeConfigsResource::default()
        };
        let request = DescribeConfigsRequest {
            resources: resources.iter().map(to_request).collect(),
            ..DescribeConfigsRequest::default()
        };

        let mut configs = BTreeMap::new();
        for result in self.send(&request).await?.results {
            KafkaError::check(result.error_code, result.error_message.as_ref())?;
            let matches_result = |r: &&ConfigResource| {
                r.resource_type == result.resource_type && r.name == result.resource_name
            };
            let resource = resources.iter().find(matches_result).ok_or(CallError::Protocol(
                "the DescribeConfigs response has a config resource that was not requested",
            ))?;
            let overrides = result.configs.into_iter().filter(|c| c.config_source == source(resource));
            let overrides = overrides.filter_map(|c| Some((c.name.to_string(), c.value?.to_string())));
            configs.insert(resource.clone(), overrides.collect());
        }
        Ok(configs)
    }

    /// Applies `changes` to one resource atomically.
    ///
    /// # Errors
    /// The request failed, or the broker rejected the changes.
    pub async fn alter_configs(
        &self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
    ) -> Result<(), KafkaError> {
        let changes = BTreeMap::from([(resource.clone(), changes.to_vec())]);
        let results = self.alter_all(&changes).await?;
        results
            .into_iter()
            .next()
            .map(|(_, result)| result)
            .ok_or(CallError::Protocol("the IncrementalAlterConfigs response has no result"))?
    }

    /// Alters the configs of several resources. Returns the name and result of each.
    ///
    /// # Errors
    /// The request as a whole failed.
    pub async fn alter_all(
        &self,
        changes: &BTreeMap<ConfigResource, Vec<ConfigChange>>,
    ) -> Result<Vec<(Str, Result<(), KafkaError>)>, KafkaError> {
        let change = |(key, value): &ConfigChange| AlterableConfig {
            name: key.as_str().into(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.as_deref().map(Str::from),
            ..AlterableConfig::default()
        };
        let resources = changes.iter().map(|(resource, changes)| AlterConfigsResource {
            resource_type: resource.resource_type,
            resource_name: resource.name.clone(),
            configs: changes.iter().map(change).collect(),
            ..AlterConfigsResource::default()
        });
        let request = IncrementalAlterConfigsRequest {
            resources: resources.collect(),
            ..IncrementalAlterConfigsRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        let results = response.responses.into_iter().map(|resource| {
            let result = KafkaError::check(resource.error_code, resource.error_message.as_ref());
            (resource.resource_name, result)
        });
        Ok(results.collect())
    }
}
