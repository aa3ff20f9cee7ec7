//! Describes the configs of topics, brokers, loggers, groups and subscriptions.

use std::collections::BTreeSet;

use ottla_wire::messages::describe_configs_response::{
    DescribeConfigsResourceResult as Config, DescribeConfigsSynonym,
};
use ottla_wire::{ErrorCode, Str};
use serde_json::{Value, json};

use super::EntityType;
use crate::client::{Client, Resource, ResourceKind, Result};
use crate::output::{Output, joined, or};

/// Config source names, indexed by protocol code.
const SOURCES: [&str; 9] = [
    "UNKNOWN",
    "DYNAMIC_TOPIC_CONFIG",
    "DYNAMIC_BROKER_CONFIG",
    "DYNAMIC_DEFAULT_BROKER_CONFIG",
    "STATIC_BROKER_CONFIG",
    "DEFAULT_CONFIG",
    "DYNAMIC_BROKER_LOGGER_CONFIG",
    "DYNAMIC_CLIENT_METRICS_CONFIG",
    "DYNAMIC_GROUP_CONFIG",
];

/// Prints the configs of the named entity, or of all entities. Inherited configs are included only with
/// `all`.
pub async fn describe(
    client: &Client,
    (kind, resource_kind): (EntityType, ResourceKind),
    name: Option<&str>,
    all: bool,
    out: Output,
) -> anyhow::Result<()> {
    let names = match name {
        None => list_names(client, resource_kind).await?,
        Some(name) if all || list_names(client, resource_kind).await?.iter().any(|known| known == name) => {
            vec![name.into()]
        }
        Some(name) => {
            out.warning(format!("The {kind} '{name}' doesn't exist and doesn't have dynamic config."));
            Vec::new()
        }
    };

    let resources: Vec<_> = names.into_iter().map(|name| Resource(resource_kind, name)).collect();
    for (resource, mut configs) in resources.iter().zip(client.configs(&resources).await?) {
        configs.retain(|config| all || config.config_source == dynamic_source(resource));
        match &*resource.1 {
            "" => out.text(format!("Default configs for {} in the cluster are:", kind.plural)),
            name => {
                out.text(format!("{} configs for {kind} {name} are:", if all { "All" } else { "Dynamic" }));
            }
        }
        for config in configs.iter() {
            out.text(line(config));
        }
        let configs = Value::from_iter(configs.iter().map(to_json));
        out.json(&json!({"entityType": kind.plural, "entityName": &*resource.1, "configs": configs}));
    }
    Ok(())
}

fn dynamic_source(Resource(kind, name): &Resource) -> i8 {
    match kind {
        ResourceKind::Topic => 1,
        ResourceKind::Broker if name.is_empty() => 3,
        ResourceKind::Broker => 2,
        ResourceKind::Loggers => 6,
        ResourceKind::ClientMetrics => 7,
        ResourceKind::Group => 8,
    }
}

async fn list_names(client: &Client, kind: ResourceKind) -> Result<Vec<Str>> {
    Ok(match kind {
        ResourceKind::Topic => client.all_topics().await?.into_iter().map(|topic| topic.name).collect(),
        ResourceKind::Broker | ResourceKind::Loggers => {
            let ids = client.cluster(false).await?.1.into_iter().map(|node| node.id.to_string().into());
            ids.chain([Str::new()]).collect()
        }
        ResourceKind::ClientMetrics => client.list_config_resources(kind).await?.into_iter().collect(),
        ResourceKind::Group => {
            let mut names = match client.list_config_resources(kind).await {
                Err(error)
                    if error.is_unsupported() || error.has_code(ErrorCode::ClusterAuthorizationFailed) =>
                {
                    BTreeSet::new()
                }
                names => names?,
            };
            names.extend(client.groups().await?.into_iter().map(|group| group.group_id));
            names.into_iter().collect()
        }
    })
}

fn source(code: i8) -> &'static str {
    usize::try_from(code).ok().and_then(|index| SOURCES.get(index)).unwrap_or(&"UNKNOWN")
}

fn line(config: &Config) -> String {
    let synonym = |synonym: &DescribeConfigsSynonym| {
        format!("{}:{}={}", source(synonym.source), synonym.name, or(synonym.value.as_ref(), "null"))
    };
    let value = or(config.value.as_ref(), "null");
    let synonyms = joined(config.synonyms.iter().map(synonym), ", ");
    format!("  {}={value} sensitive={} synonyms={{{synonyms}}}", config.name, config.is_sensitive)
}

fn to_json(config: &Config) -> Value {
    let name = &*config.name;
    let value = config.value.as_deref();
    json!({"name": name, "value": value, "source": source(config.config_source), "sensitive": config.is_sensitive})
}
