//! `kafka-broker-api-versions`.

use std::collections::BTreeMap;

use clap::Parser;
use ottla_wire::ApiKey;
use ottla_wire::messages::{ApiVersionsRequest, ApiVersionsResponse};
use serde_json::{Value, json};

use super::Tool;
use crate::arguments::BrokerConnectionArgs;
use crate::client::{Client, Result, check};
use crate::output::{Output, joined, or};

/// Shows the API versions that each broker supports.
#[derive(Debug, Parser)]
pub struct ApiVersions {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
}

impl Tool for ApiVersions {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        show(&self.brokers.client()?, out).await
    }
}

/// Fetches the API versions and features of `node`, or of any node.
pub(super) async fn fetch_api_versions(client: &Client, node: Option<i32>) -> Result<ApiVersionsResponse> {
    let client_software_name = "ottla-tools".into();
    let client_software_version = env!("CARGO_PKG_VERSION").into();
    let response = client
        .send_to_node_or_any(
            node,
            &ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() },
        )
        .await?;

    check(response.error_code, None)?;
    Ok(response)
}

/// Shows the versions of each node.
pub(super) async fn show(client: &Client, out: Output) -> anyhow::Result<()> {
    for node in client.cluster(false).await?.1 {
        let header = format!(
            "{}:{} (id: {} rack: {} isFenced: false) ->",
            node.host,
            node.port,
            node.id,
            or(node.rack.as_ref(), "null")
        );

        match fetch_api_versions(client, Some(node.id)).await {
            Ok(response) => {
                let supported: BTreeMap<_, _> = response
                    .api_keys
                    .iter()
                    .map(|api| (api.api_key, (api.min_version, api.max_version)))
                    .collect();
                let apis = supported.iter().map(|(key, (min, max))| json!({"key": key, "name": name(*key), "minVersion": min, "maxVersion": max}));
                let json = json!({"id": node.id, "address": node.address(), "apis": Value::from_iter(apis)});
                out.result(&json, format!("{header} (\n\t{}\n)", joined(lines(&supported), ",\n\t")));
            }
            Err(error) => out.result(
                &json!({"id": node.id, "error": error.to_string()}),
                format!("{header} ERROR: {error}"),
            ),
        }
    }
    Ok(())
}

fn name(key: i16) -> &'static str {
    ApiKey::try_from(key).map_or("UNKNOWN", ApiKey::name)
}

fn lines(supported: &BTreeMap<i16, (i16, i16)>) -> impl Iterator<Item = String> {
    let unsupported =
        ApiKey::ALL.iter().filter(|api| api.is_on_broker()).map(|api| (api.code(), "UNSUPPORTED".to_owned()));
    let mut all: BTreeMap<_, _> = unsupported.collect();

    for (key, (min, max)) in supported {
        let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
        let usable = match ApiKey::try_from(*key) {
            Err(_) => String::new(),
            Ok(api) if api.latest_version() < *min => " [unusable: node too new]".to_owned(),
            Ok(api) if api.min_version() > *max => " [unusable: node too old]".to_owned(),
            Ok(api) => format!(" [usable: {}]", api.latest_version().min(*max)),
        };
        all.insert(*key, range + &usable);
    }

    all.into_iter().map(|(key, text)| format!("{}({key}): {text}", name(key)))
}
