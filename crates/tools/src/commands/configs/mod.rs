//! `kafka-configs`.

mod entities;
mod quotas;
mod resources;
mod scram;

use std::path::PathBuf;

use anyhow::{bail, ensure};
use clap::{ArgGroup, Parser};
use serde_json::json;

use super::Tool;
use crate::arguments::{NodeConnectionArgs, ensure_usage};
use crate::client::{Client, ConfigChange, Resource};
use crate::java;
use crate::output::Output;
use crate::properties::Properties;
use entities::{Entities, EntitySettings, EntityType};

/// Shows and changes the configs of topics, brokers and groups, client quotas, and SCRAM credentials.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Configs {
    #[command(flatten)]
    nodes: NodeConnectionArgs,
    /// Show the configs that are set on the entities
    #[arg(long, group = "action", conflicts_with_all = ["add_config", "delete_config"])]
    describe: bool,
    /// Include inherited and default configs
    #[arg(long)]
    all: bool,
    /// Change the configs of an entity
    #[arg(long, group = "action")]
    alter: bool,
    /// Configs to set. Put a value with commas in brackets: a=1,b=[x,y]
    #[arg(long, value_name = "KEY=VALUE,...", conflicts_with = "add_config_file")]
    add_config: Option<String>,
    /// Properties file with the configs to set
    #[arg(long, value_name = "FILE")]
    add_config_file: Option<PathBuf>,
    /// Configs to remove
    #[arg(long, value_name = "KEY,...", value_delimiter = ',')]
    delete_config: Vec<String>,
    #[command(flatten)]
    entities: Entities,
}

impl Tool for Configs {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let kind = self.entities.check(self.alter)?;
        let client = self.nodes.client()?;
        let name = self.entities.names.first().map(String::as_str);

        match kind.settings {
            _ if self.alter => self.alter(&client, kind, name.unwrap_or_default(), out).await,
            EntitySettings::Configs(resource_kind) => {
                resources::describe(&client, (kind, resource_kind), name, self.all, out).await
            }
            EntitySettings::Quotas(_) => {
                quotas::describe(&client, &self.entities, out).await?;
                if self.may_have_scram_credentials() {
                    scram::describe(&client, name, out).await
                } else {
                    Ok(())
                }
            }
        }
    }
}

impl Configs {
    /// SCRAM credentials belong to a named user, independent of the client ID.
    fn may_have_scram_credentials(&self) -> bool {
        self.entities.kinds.iter().all(|kind| kind.plural == "users")
            && !self.entities.names.contains(&String::new())
    }

    async fn alter(&self, client: &Client, kind: EntityType, name: &str, out: Output) -> anyhow::Result<()> {
        let changes = self.changes()?;
        let scram_changes = changes.iter().filter(|(key, _)| scram::is_mechanism(key)).count();
        match kind.settings {
            EntitySettings::Configs(resource_kind) => {
                client.alter_configs(&Resource(resource_kind, name.into()), &changes).await?;
            }
            EntitySettings::Quotas(_) if scram_changes == 0 => {
                quotas::alter(client, &self.entities, &changes).await?;
            }
            EntitySettings::Quotas(_) => {
                ensure!(
                    self.may_have_scram_credentials(),
                    "SCRAM credentials belong to one user: specify its name and no other entity"
                );
                ensure!(
                    scram_changes == changes.len(),
                    "SCRAM credentials and quotas must be changed in separate commands"
                );
                scram::alter(client, name, &changes).await?;
            }
        }

        let text = match name {
            "" => format!("Completed updating default config for {} in the cluster.", kind.plural),
            name => format!("Completed updating config for {kind} {name}."),
        };
        out.result(&json!({"entityType": kind.plural, "entityName": name, "updated": true}), text);
        Ok(())
    }

    /// The config changes, with deletions first.
    fn changes(&self) -> anyhow::Result<Vec<ConfigChange>> {
        let mut added = Properties::from_file(self.add_config_file.as_deref())?;
        if let Some(text) = &self.add_config {
            added.0.extend(parse_pairs(text)?);
        }
        let deleted =
            self.delete_config.iter().filter(|key| !key.is_empty()).map(|key| (key.trim().to_owned(), None));
        let changes: Vec<_> =
            deleted.chain(added.0.into_iter().map(|(key, value)| (key, Some(value)))).collect();

        ensure_usage!(
            !changes.is_empty(),
            "--alter needs --add-config, --add-config-file or --delete-config"
        );
        let is_key = |key: &str| key.chars().all(|c| c.is_ascii_alphanumeric() || "$._-".contains(c));
        ensure_usage!(
            changes.iter().all(|(key, _)| is_key(key)),
            "a property name can contain only letters, digits, $, ., _ and -"
        );
        Ok(changes)
    }
}

/// Parses `a=1,b=[x,y]`. Errors do not quote the text, because it may contain a password.
fn parse_pairs(text: &str) -> anyhow::Result<Vec<(String, String)>> {
    let mut depth = 0;
    let ends_pair = |letter| {
        depth += i32::from(letter == '[') - i32::from(letter == ']');
        letter == ',' && depth <= 0
    };
    let pair = |pair: &str| match pair.split_once('=') {
        Some((key, value)) => {
            let inner = value.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
            Ok((key.trim().to_owned(), inner.unwrap_or(value).trim().to_owned()))
        }
        None => bail!("--add-config: expected KEY=VALUE, or KEY=[ONE,TWO] for a value with commas"),
    };

    java::trim_list(text, ',').split_terminator(ends_pair).map(pair).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bracketed_values_may_contain_commas() {
        let parsed = parse_pairs("a = 1,b=[x,y],c=,SCRAM-SHA-512=[iterations=8192,password=p[1]=]").unwrap();
        let values: Vec<_> = parsed.iter().map(|(_, value)| value.as_str()).collect();
        assert_eq!(values, ["1", "x,y", "", "iterations=8192,password=p[1]="]);
        assert!(parse_pairs("b=x,y").is_err());
    }
}
