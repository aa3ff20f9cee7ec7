//! `kafka-client-metrics`.

use std::hash::{BuildHasher as _, RandomState};

use clap::{ArgGroup, Parser};
use ottla_wire::{Str, Uuid};
use serde_json::{Map, json};

use super::Tool;
use crate::arguments::{BrokerConnectionArgs, ensure_usage};
use crate::client::{Client, Resource, ResourceKind};
use crate::output::{Output, joined};

const KEYS: [&str; 3] = ["interval.ms", "match", "metrics"];

/// Manages subscriptions to the metrics that clients push to the brokers.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("action").required(true))]
#[command(group = ArgGroup::new("change").multiple(true).conflicts_with_all(["delete", "describe", "list"]))]
#[expect(clippy::struct_excessive_bools, reason = "Kafka's flags")]
pub struct ClientMetrics {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Create or change a subscription
    #[arg(long, group = "action", requires = "named")]
    alter: bool,
    /// Delete a subscription
    #[arg(long, group = "action", requires = "named")]
    delete: bool,
    /// Show the configs of one subscription, or of all
    #[arg(long, group = "action")]
    describe: bool,
    /// List the subscriptions
    #[arg(long, group = "action", conflicts_with = "name")]
    list: bool,
    /// The subscription's name
    #[arg(long, group = "named")]
    name: Option<String>,
    /// Give the subscription a random name
    #[arg(long, groups = ["named", "change"])]
    generate_name: bool,
    /// Push interval in milliseconds; empty for the default
    #[arg(long, value_name = "MS", group = "change")]
    interval: Option<String>,
    /// Client selectors, such as `client_id=till-.*,client_software_name=librdkafka`; empty for all clients
    #[arg(long = "match", value_name = "SELECTORS", group = "change")]
    selectors: Vec<String>,
    /// Comma-separated prefixes of metric names, or `*`
    #[arg(long, value_name = "PREFIXES", group = "change")]
    metrics: Vec<String>,
}

impl Tool for ClientMetrics {
    const ERROR_PREFIX: Option<&str> = Some("Error while executing client metrics command : ");

    async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.brokers.client()?;
        if self.alter || self.delete {
            return self.change(&client, out).await;
        }

        let mut names = client.list_config_resources(ResourceKind::ClientMetrics).await?;
        if self.list {
            out.text(joined(names.iter(), "\n"));
            for name in names.iter() {
                out.json(&json!({"name": &**name}));
            }
            return Ok(());
        }

        if let Some(name) = &self.name {
            names.retain(|existing| existing == name.as_str());
            if names.is_empty() {
                out.warning(format!(
                    "The client metric resource {name} doesn't exist and doesn't have dynamic config."
                ));
            }
        }
        describe(&client, names.into_iter().map(subscription).collect(), out).await
    }
}

impl ClientMetrics {
    async fn change(self, client: &Client, out: Output) -> anyhow::Result<()> {
        let is_number = |text: &str| text.is_empty() || text.parse::<i32>().is_ok();
        ensure_usage!(
            self.interval.as_deref().is_none_or(is_number),
            "--interval must be a number of milliseconds, or empty"
        );

        let name = self.name.unwrap_or_else(random_name);
        let list = |values: Vec<String>| {
            let items = values.iter().flat_map(|value| value.split(',')).filter(|item| !item.is_empty());
            (!values.is_empty()).then(|| items.collect::<Vec<_>>().join(","))
        };
        let values = [self.interval, list(self.selectors), list(self.metrics)];
        let specified = KEYS.into_iter().zip(values).filter(|(_, value)| self.delete || value.is_some());
        let changes: Vec<_> =
            specified.map(|(key, value)| (key.into(), value.filter(|text| !text.is_empty()))).collect();
        client.alter_configs(&subscription(name.as_str().into()), &changes).await?;

        let verb = if self.delete { "Deleted" } else { "Altered" };
        out.result(&json!({"name": name}), format!("{verb} client metrics config for {name}."));
        Ok(())
    }
}

async fn describe(client: &Client, subscriptions: Vec<Resource>, out: Output) -> anyhow::Result<()> {
    for (Resource(_, name), configs) in subscriptions.iter().zip(client.configs(&subscriptions).await?) {
        out.text(format!("Client metrics configs for {name} are:"));
        let mut values = Map::new();
        for config in configs {
            let value = config.value.unwrap_or_default();
            out.text(format!("  {}={value}", config.name));
            values.insert(config.name.to_string(), json!(&*value));
        }
        out.json(&json!({"name": &**name, "configs": values}));
    }
    Ok(())
}

fn subscription(name: Str) -> Resource {
    Resource(ResourceKind::ClientMetrics, name)
}

/// The name starts with a letter, so that it cannot be mistaken for an option.
fn random_name() -> String {
    let half = || u128::from(RandomState::new().hash_one(()));
    Uuid::from_bytes(((half() << 64 | half()) >> 1).to_be_bytes()).to_string()
}
