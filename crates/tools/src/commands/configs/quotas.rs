//! Client quotas for users, client IDs and IP addresses.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use ottla_wire::Str;
use ottla_wire::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use ottla_wire::messages::describe_client_quotas_request::ComponentData;
use ottla_wire::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use serde_json::json;

use super::{Entities, Has};
use crate::client::{Change, Client, Result, check};
use crate::java;
use crate::output::{Output, joined};

/// The protocol's entity types with their display names, in the order in which Kafka prints them.
const TYPES: [(&str, &str); 3] = [("user", "user-principal"), ("client-id", "client-id"), ("ip", "ip")];

/// Entity names by type. `None` is the default entity.
type Entity = BTreeMap<String, Option<String>>;

/// Shows the quotas of the entities.
pub async fn describe(client: &Client, entities: &Entities, out: Output) -> Result<()> {
    for (entity, values) in quotas(client, entities).await? {
        let parts = TYPES.iter().filter_map(|(kind, word)| {
            Some(
                entity
                    .get(*kind)?
                    .as_ref()
                    .map_or_else(|| format!("the default {word}"), |name| format!("{word} '{name}'")),
            )
        });
        let pairs = values.iter().map(|(key, value)| format!("{key}={}", java::double(*value)));
        let text = format!("Quota configs for {} are {}", joined(parts, ", "), joined(pairs, ", "));
        out.result(&json!({"entity": entity, "quotas": values}), text);
    }
    Ok(())
}

/// Sets and removes quotas of one entity. Removing a quota that is not set is an error.
pub async fn alter(client: &Client, entities: &Entities, changes: &[Change]) -> anyhow::Result<()> {
    let former = quotas(client, entities).await?.into_values().next().unwrap_or_default();
    let change = |(key, value): &Change| {
        ensure!(
            value.is_some() || former.contains_key(key),
            "{key} is not set for this entity, so it cannot be deleted"
        );
        let number = value
            .as_deref()
            .map_or(Ok(0.0), str::parse)
            .with_context(|| format!("{key} must be a number"))?;
        Ok(OpData { key: key.as_str().into(), value: number, remove: value.is_none(), ..Default::default() })
    };

    let part = |it: ComponentData| EntityData {
        entity_type: it.entity_type,
        entity_name: it.r#match,
        ..Default::default()
    };
    let entity = components(entities).into_iter().map(part).collect();
    let entry = EntryData {
        entity,
        ops: changes.iter().map(change).collect::<Result<_, _>>()?,
        ..Default::default()
    };

    let answer = client.ask(&AlterClientQuotasRequest { entries: vec![entry], ..Default::default() }).await?;
    Ok(answer.entries.iter().try_for_each(|it| check(it.error_code, it.error_message.as_ref()))?)
}

async fn quotas(client: &Client, entities: &Entities) -> Result<BTreeMap<Entity, BTreeMap<String, f64>>> {
    let request =
        DescribeClientQuotasRequest { components: components(entities), strict: true, ..Default::default() };
    let answer = client.ask(&request).await?;
    check(answer.error_code, answer.error_message.as_ref())?;

    let entries = answer.entries.into_iter().flatten().map(|entry| {
        let entity = entry
            .entity
            .iter()
            .map(|it| (it.entity_type.to_string(), it.entity_name.as_deref().map(str::to_owned)));
        (entity.collect(), entry.values.iter().map(|it| (it.key.to_string(), it.value)).collect())
    });
    Ok(entries.collect())
}

fn components(entities: &Entities) -> Vec<ComponentData> {
    let exact = 0;
    let default = 1;
    let any = 2;

    let component = |(at, kind): (usize, &super::Kind)| {
        let Has::Quotas(entity_type) = kind.has else { return None };
        let (match_type, r#match) = match entities.names.get(at).map(String::as_str) {
            None => (any, None),
            Some("") => (default, None),
            Some(name) => (exact, Some(Str::from(name))),
        };
        Some(ComponentData { entity_type: entity_type.into(), match_type, r#match, ..Default::default() })
    };
    entities.kinds.iter().enumerate().filter_map(component).collect()
}
