//! Client quotas for users, client IDs and IP addresses.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use ottla_wire::Str;
use ottla_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ottla_wire::messages::describe_client_quotas_request::ComponentData;
use ottla_wire::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use serde_json::json;

use super::{Entities, EntitySettings};
use crate::client::{Client, ConfigChange, Result, check};
use crate::java;
use crate::output::{Output, joined};

/// The protocol's entity types with their display names, in the order in which Kafka prints them.
const TYPES: [(&str, &str); 3] = [("user", "user-principal"), ("client-id", "client-id"), ("ip", "ip")];

/// Entity names by type. `None` is the default entity.
type Entity = BTreeMap<String, Option<String>>;

/// Shows the quotas of the entities.
pub async fn describe(client: &Client, entities: &Entities, out: Output) -> Result<()> {
    for (entity, values) in quotas(client, entities).await? {
        let parts = TYPES.iter().filter_map(|(kind, label)| {
            Some(
                entity
                    .get(*kind)?
                    .as_ref()
                    .map_or_else(|| format!("the default {label}"), |name| format!("{label} '{name}'")),
            )
        });
        let pairs = values.iter().map(|(key, value)| format!("{key}={}", java::double(*value)));
        let text = format!("Quota configs for {} are {}", joined(parts, ", "), joined(pairs, ", "));
        out.result(&json!({"entity": entity, "quotas": values}), text);
    }
    Ok(())
}

/// Sets and removes quotas of one entity. Removing a quota that is not set is an error.
pub async fn alter(client: &Client, entities: &Entities, changes: &[ConfigChange]) -> anyhow::Result<()> {
    let current = quotas(client, entities).await?.into_values().next().unwrap_or_default();
    let change = |(key, value): &ConfigChange| {
        ensure!(
            value.is_some() || current.contains_key(key),
            "{key} is not set for this entity, so it cannot be deleted"
        );
        let number = value
            .as_deref()
            .map_or(Ok(0.0), str::parse)
            .with_context(|| format!("{key} must be a number"))?;
        Ok(OpData { key: key.as_str().into(), value: number, remove: value.is_none(), ..Default::default() })
    };

    let part = |component: ComponentData| EntityData {
        entity_type: component.entity_type,
        entity_name: component.r#match,
        ..Default::default()
    };
    let entity = components(entities).into_iter().map(part).collect();
    let entry = EntryData {
        entity,
        ops: changes.iter().map(change).collect::<Result<_, _>>()?,
        ..Default::default()
    };

    let response =
        client.send(&AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }).await?;
    Ok(response.entries.iter().try_for_each(|entry| check(entry.error_code, entry.error_message.as_ref()))?)
}

async fn quotas(client: &Client, entities: &Entities) -> Result<BTreeMap<Entity, BTreeMap<String, f64>>> {
    let request =
        DescribeClientQuotasRequest { components: components(entities), strict: true, ..Default::default() };
    let response = client.send(&request).await?;
    check(response.error_code, response.error_message.as_ref())?;

    let entries = response.entries.into_iter().flatten().map(|entry| {
        let entity = entry
            .entity
            .iter()
            .map(|part| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned)));
        (entity.collect(), entry.values.iter().map(|quota| (quota.key.to_string(), quota.value)).collect())
    });
    Ok(entries.collect())
}

fn components(entities: &Entities) -> Vec<ComponentData> {
    let exact = 0;
    let default = 1;
    let any = 2;

    let component = |(index, kind): (usize, &super::EntityType)| {
        let EntitySettings::Quotas(entity_type) = kind.settings else { return None };
        let (match_type, r#match) = match entities.names.get(index).map(String::as_str) {
            None => (any, None),
            Some("") => (default, None),
            Some(name) => (exact, Some(Str::from(name))),
        };
        Some(ComponentData { entity_type: entity_type.into(), match_type, r#match, ..Default::default() })
    };
    entities.kinds.iter().enumerate().filter_map(component).collect()
}
