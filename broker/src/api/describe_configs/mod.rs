//! DescribeConfigs (32): the configs of each kind of resource, and where each value comes from (KIP-226).

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_controller::check_topic_name;
use ottla_quorum::MetadataImage;
use ottla_quorum::image::ConfigResource;
use ottla_quorum::image::resource_type::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::describe_configs_request::DescribeConfigsResource;
use ottla_wire::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use ottla_wire::messages::{DescribeConfigsRequest, DescribeConfigsResponse};
use ottla_wire::{ErrorCode, Str};

use super::{RequestContext, duplicates, logger_levels};
use crate::broker::Broker;
use crate::broker::NodeContext;
use crate::config::keys::{self, Key, Scope, UpdateMode, Visibility};
use crate::config::{
    BrokerLayers, ConfigSource, Lookup, Synonym, group_synonyms, is_dynamic, is_dynamic_security_key,
    is_passthrough_key, topic_synonyms, topic_value,
};
use crate::telemetry::loggers::Loggers;

const BROKER_LOGGER: i8 = 8;

/// Responds from the metadata image and this node's static configuration.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    build_response(broker, &broker.image(), context, request)
}

/// Builds the response from `image`, on a broker or a controller.
pub(crate) fn build_response(
    node: &NodeContext,
    image: &MetadataImage,
    context: &RequestContext,
    mut request: DescribeConfigsRequest,
) -> DescribeConfigsResponse {
    duplicates::limit(&mut request.resources, |resource| {
        Some((resource.resource_type, resource.resource_name.clone()))
    });

    let broker_configs = image.configs.broker(node.node_id);
    let cluster = image.configs.default_broker();
    let topic = |name: &str| {
        let configs: Arc<dyn Lookup> = image.configs.topic(name);
        image.topics.by_name(name).map(|_| configs)
    };
    let stored = |resource_type, name: &Str| {
        let configs = image.configs.get(&ConfigResource { resource_type, name: name.clone() });
        configs.cloned().unwrap_or_default() as Arc<dyn Lookup>
    };
    let allowed = |resource: &DescribeConfigsResource| {
        let resource = match resource.resource_type {
            TOPIC => Resource::Topic(&resource.resource_name),
            GROUP => Resource::Group(&resource.resource_name),
            _ => Resource::Cluster,
        };
        node.allows(context, Operation::DescribeConfigs, resource)
    };

    let config = node.access.config();
    let layers =
        BrokerLayers { broker: &*broker_configs, cluster: &*cluster, static_settings: &config.settings };
    let node_id = node.node_id;
    let loggers = &node.loggers;
    describe(
        &ConfigView { node_id, layers, topic: &topic, resource_configs: &stored, loggers, allowed: &allowed },
        &request,
    )
}

/// The inputs of a response.
struct ConfigView<'a> {
    node_id: i32,
    /// This node's configuration.
    layers: BrokerLayers<'a>,
    /// The configs of a topic; `None` if there is no such topic.
    topic: &'a dyn Fn(&str) -> Option<Arc<dyn Lookup>>,
    /// The configs of a group or a client metrics subscription, by type and name. A group can have configs
    /// before it exists.
    resource_configs: &'a dyn Fn(i8, &Str) -> Arc<dyn Lookup>,
    /// This node's loggers.
    loggers: &'a Loggers,
    /// Whether the client may see the resource.
    allowed: &'a dyn Fn(&DescribeConfigsResource) -> bool,
}

/// Describes every resource, in request order.
fn describe(view: &ConfigView<'_>, request: &DescribeConfigsRequest) -> DescribeConfigsResponse {
    let results = request.resources.iter().map(|resource| {
        let described = describe_resource(view, resource, request).map_err(|error| {
            let ResourceError(code, message) = error;
            (code.code(), message)
        });
        let (configs, error_code, message) = match described {
            Ok(configs) => (configs, 0, Some(Str::default())),
            Err((code, message)) => (Vec::new(), code, Some(Str::from(message))),
        };
        DescribeConfigsResult {
            error_code,
            error_message: message,
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            configs,
            ..Default::default()
        }
    });
    DescribeConfigsResponse { results: results.collect(), ..Default::default() }
}

struct ResourceError(ErrorCode, String);

fn resource_error(code: ErrorCode) -> ResourceError {
    ResourceError(code, code.to_string())
}

fn describe_resource(
    view: &ConfigView<'_>,
    resource: &DescribeConfigsResource,
    request: &DescribeConfigsRequest,
) -> Result<Vec<DescribeConfigsResourceResult>, ResourceError> {
    let invalid = |reason: String| Err(ResourceError(ErrorCode::InvalidRequest, reason));
    if !(view.allowed)(resource) {
        return Err(match resource.resource_type {
            TOPIC => resource_error(ErrorCode::TopicAuthorizationFailed),
            GROUP => resource_error(ErrorCode::GroupAuthorizationFailed),
            _ => resource_error(ErrorCode::ClusterAuthorizationFailed),
        });
    }

    let requested = RequestedKeys::new(resource, request);
    match resource.resource_type {
        TOPIC => describe_topic(view, &resource.resource_name, &requested),
        BROKER if resource.resource_name.is_empty() => Ok(describe_cluster(view, &requested)),
        BROKER => match resource.resource_name.parse::<i32>() {
            Ok(id) if id == view.node_id => Ok(describe_broker(view, &requested)),
            Ok(id) => {
                invalid(format!("the request is for broker {id}, but was sent to broker {}", view.node_id))
            }
            Err(_) => invalid(format!("{:?} is not a valid broker ID", &*resource.resource_name)),
        },
        GROUP | CLIENT_METRICS if resource.resource_name.is_empty() => {
            invalid("the config resource's name must not be empty".to_owned())
        }
        CLIENT_METRICS => Ok(describe_subscription(view, &resource.resource_name, &requested)),
        GROUP => Ok(describe_group(view, &resource.resource_name, &requested)),
        BROKER_LOGGER => logger_levels::check_node(&resource.resource_name, view.node_id)
            .map(|()| logger_levels::describe(view.loggers, |name| requested.includes(name)))
            .map_err(|error| ResourceError(error.code, error.message.to_string())),
        other => invalid(format!(
            "configs of resource type {other} are not supported by the node that received the request"
        )),
    }
}

/// The requested config keys, and whether to include synonyms and documentation.
struct RequestedKeys<'a> {
    keys: &'a [Str],
    synonyms: bool,
    documentation: bool,
}

impl<'a> RequestedKeys<'a> {
    fn new(resource: &'a DescribeConfigsResource, request: &DescribeConfigsRequest) -> RequestedKeys<'a> {
        RequestedKeys {
            keys: resource.configuration_keys.as_deref().unwrap_or_default(),
            synonyms: request.include_synonyms,
            documentation: request.include_documentation,
        }
    }

    /// An empty list selects all keys.
    fn includes(&self, name: &str) -> bool {
        self.keys.is_empty() || self.keys.iter().any(|key| **key == *name)
    }

    fn entry(
        &self,
        key: &Key,
        value: Option<String>,
        sources: Vec<Synonym>,
        read_only: bool,
    ) -> DescribeConfigsResourceResult {
        let redact = |value: String| (!key.is_sensitive()).then(|| Str::from(value));
        let sources = reported_synonyms(key, sources);
        let source = sources.first().map_or(ConfigSource::Default, |synonym| synonym.source);
        let synonyms = sources.into_iter().filter(|_| self.synonyms).map(|synonym| DescribeConfigsSynonym {
            name: synonym.name.into(),
            value: redact(synonym.value),
            source: synonym.source as i8,
            ..Default::default()
        });

        DescribeConfigsResourceResult {
            name: key.name.into(),
            value: value.and_then(redact),
            read_only,
            config_source: source as i8,
            is_sensitive: key.is_sensitive(),
            synonyms: synonyms.collect(),
            config_type: key.value_type.code(),
            documentation: self.documentation.then(|| key.doc.into()),
            ..Default::default()
        }
    }
}

/// Drops the broker synonyms that precede the first setting of the key itself or of its primary broker
/// equivalent, as Kafka does. For example, `log.retention.hours` alone does not show as a source of
/// `retention.ms`.
fn reported_synonyms(key: &Key, synonyms: Vec<Synonym>) -> Vec<Synonym> {
    let primary_name = match key.scope {
        Scope::Topic | Scope::Group => key.synonyms.first().copied().unwrap_or(key.name),
        Scope::Broker | Scope::ClientMetrics => key.name,
    };
    let is_resource_level =
        |synonym: &Synonym| matches!(synonym.source, ConfigSource::DynamicTopic | ConfigSource::DynamicGroup);
    let (resource, broker): (Vec<_>, Vec<_>) = synonyms.into_iter().partition(is_resource_level);
    resource
        .into_iter()
        .chain(broker.into_iter().skip_while(|synonym| synonym.name != primary_name))
        .collect()
}

fn describe_topic(
    view: &ConfigView<'_>,
    name: &str,
    requested: &RequestedKeys<'_>,
) -> Result<Vec<DescribeConfigsResourceResult>, ResourceError> {
    check_topic_name(name).map_err(|error| ResourceError(error.code, error.message.to_string()))?;
    let Some(overrides) = (view.topic)(name) else {
        return Err(ResourceError(
            ErrorCode::UnknownTopicOrPartition,
            format!("topic {name} does not exist"),
        ));
    };

    let overrides = overrides.as_ref();
    let is_listed = |key: &&Key| {
        requested.includes(key.name)
            && (key.visibility == Visibility::Public || overrides.lookup(key.name).is_some())
    };
    let entry = |key: &'static Key| {
        let value = topic_value(key.name, &view.layers, overrides);
        requested.entry(key, value, topic_synonyms(key.name, &view.layers, overrides), false)
    };
    Ok(keys::all(Scope::Topic).filter(is_listed).map(entry).collect())
}

fn describe_group(
    view: &ConfigView<'_>,
    name: &Str,
    requested: &RequestedKeys<'_>,
) -> Vec<DescribeConfigsResourceResult> {
    let overrides = (view.resource_configs)(GROUP, name);
    let is_listed = |key: &&Key| {
        requested.includes(key.name)
            && (key.visibility == Visibility::Public || overrides.lookup(key.name).is_some())
    };
    let entry = |key: &'static Key| {
        let synonyms = group_synonyms(key, &view.layers, &*overrides);
        requested.entry(key, synonyms.first().map(|synonym| synonym.value.clone()), synonyms, false)
    };
    keys::all(Scope::Group).filter(is_listed).map(entry).collect()
}

fn describe_subscription(
    view: &ConfigView<'_>,
    name: &Str,
    requested: &RequestedKeys<'_>,
) -> Vec<DescribeConfigsResourceResult> {
    let overrides = (view.resource_configs)(CLIENT_METRICS, name);
    let entry = |key: &'static Key| {
        let configured_value = overrides.lookup(key.name);
        let source = ConfigSource::DynamicClientMetrics;
        let synonym =
            configured_value.map(|value| Synonym { name: key.name, value: value.to_owned(), source });
        requested.entry(
            key,
            configured_value.or(key.default_text()).map(str::to_owned),
            synonym.into_iter().collect(),
            false,
        )
    };
    keys::all(Scope::ClientMetrics).filter(|key| requested.includes(key.name)).map(entry).collect()
}

/// The node's configuration: every public key, and other keys that were set.
fn describe_broker(
    view: &ConfigView<'_>,
    requested: &RequestedKeys<'_>,
) -> Vec<DescribeConfigsResourceResult> {
    let entry = |key: &'static Key| {
        let synonyms = view.layers.synonyms(&key.synonyms);
        let value = broker_value(key, &synonyms);
        let is_set = synonyms
            .iter()
            .any(|synonym| synonym.source != ConfigSource::Default && synonym.name == key.name);
        let is_listed = key.visibility == Visibility::Public || is_set;
        is_listed.then(|| requested.entry(key, value, synonyms, !is_dynamic(key)))
    };

    let known = keys::all(Scope::Broker).filter(|key| requested.includes(key.name)).filter_map(entry);
    known.chain(plugin_entries(view, requested)).collect()
}

/// The value that was set for the key itself. Synonyms do not count.
fn broker_value(key: &Key, synonyms: &[Synonym]) -> Option<String> {
    synonyms.iter().find(|synonym| synonym.name == key.name).map(|synonym| synonym.value.clone())
}

/// Overrides per listener, and settings of plugins. Those of an unknown type may be secret, so they are
/// hidden.
fn plugin_entries(
    view: &ConfigView<'_>,
    requested: &RequestedKeys<'_>,
) -> Vec<DescribeConfigsResourceResult> {
    let BrokerLayers { broker, static_settings, .. } = view.layers;
    let names: BTreeSet<_> = static_settings.iter().map(|(name, _)| name).chain(broker.keys()).collect();
    let entry = |name: &str| {
        let key = keys::of_listener_override(name);
        let is_sensitive = key.is_none_or(Key::is_sensitive);
        let layers = [
            (broker.lookup(name), ConfigSource::DynamicBroker),
            (static_settings.text(name), ConfigSource::StaticBroker),
        ];
        let synonyms = layers.into_iter().filter(|(value, _)| value.is_some()).map(|(value, source)| {
            let value = value.filter(|_| !is_sensitive).map(Str::from);
            DescribeConfigsSynonym { name: name.into(), value, source: source as i8, ..Default::default() }
        });
        let synonyms: Vec<_> = synonyms.collect();

        Some(DescribeConfigsResourceResult {
            name: name.into(),
            value: synonyms.first()?.value.clone(),
            read_only: !is_dynamic_security_key(name),
            config_source: synonyms.first()?.source,
            is_sensitive,
            synonyms: if requested.synonyms { synonyms } else { Vec::new() },
            config_type: key.map_or(0, |key| key.value_type.code()),
            documentation: None,
            ..Default::default()
        })
    };

    names
        .into_iter()
        .filter(|name| is_passthrough_key(name) && requested.includes(name))
        .filter_map(entry)
        .collect()
}

/// The cluster-wide dynamic broker configs.
fn describe_cluster(
    view: &ConfigView<'_>,
    requested: &RequestedKeys<'_>,
) -> Vec<DescribeConfigsResourceResult> {
    let entry = |name: &str| {
        let key = keys::broker(name)?;
        let mut synonyms = view.layers.synonyms(&key.synonyms);
        synonyms.retain(|synonym| synonym.source == ConfigSource::DynamicDefaultBroker);
        let value = view.layers.cluster.lookup(name).map(str::to_owned);
        Some(requested.entry(key, value, synonyms, key.mode == UpdateMode::ReadOnly))
    };
    view.layers.cluster.keys().into_iter().filter(|name| requested.includes(name)).filter_map(entry).collect()
}

#[cfg(test)]
mod tests;
