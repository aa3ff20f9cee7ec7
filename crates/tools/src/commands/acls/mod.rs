//! `kafka-acls`.

mod model;
mod options;

use std::collections::BTreeSet;

use clap::{ArgGroup, Parser};
use ottla_wire::acl::{ANY, LITERAL};
use ottla_wire::messages::create_acls_request::AclCreation;
use ottla_wire::messages::delete_acls_request::DeleteAclsFilter;
use ottla_wire::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::Tool;
use crate::arguments::{NodeConnectionArgs, ensure_usage};
use crate::client::{Client, Result, check};
use crate::output::{Output, joined};
use model::{AccessControlEntry, ResourcePattern};
pub(super) use options::principal;
use options::{AclOptions, Bindings};

/// Lists, adds and removes ACLs.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Acls {
    #[command(flatten)]
    nodes: NodeConnectionArgs,
    /// List the ACLs of the specified resources, or all ACLs
    #[arg(long, group = "action")]
    list: bool,
    /// List only the ACLs of this principal; may be repeated
    #[arg(long, value_name = "TYPE:NAME", conflicts_with_all = ["add", "remove"], value_parser = principal)]
    principal: Vec<String>,
    /// Add ACLs
    #[arg(long, group = "action")]
    add: bool,
    /// Remove ACLs; without a principal, remove all ACLs of the resources
    #[arg(long, group = "action")]
    remove: bool,
    /// Remove without a confirmation prompt
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wanted: AclOptions,
}

impl Tool for Acls {
    const ERROR_PREFIX: Option<&str> = Some("Error while executing ACL command: ");

    async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.nodes.client()?;
        if self.list {
            return Ok(self.list(&client, out).await?);
        }

        let bindings = self.wanted.bindings()?;
        if self.add {
            ensure_usage!(
                self.wanted.resource_pattern_type >= LITERAL,
                "--resource-pattern-type must be literal or prefixed when adding ACLs"
            );
            ensure_usage!(
                bindings.values().all(|entries| !entries.is_empty()),
                "specify --allow-principal or --deny-principal"
            );
        }

        for (pattern, entries) in bindings {
            if self.add {
                add(&client, &pattern, entries, out).await?;
            } else if self.force || is_confirmed(&pattern, &entries, out)? {
                remove(&client, &pattern, &entries, out).await?;
            }
        }

        Ok(())
    }
}

impl Acls {
    async fn list(&self, client: &Client, out: Output) -> Result<()> {
        let patterns = self.wanted.patterns();
        let mut bindings =
            if patterns.is_empty() { describe_acls(client, None).await? } else { Bindings::new() };
        for pattern in &patterns {
            bindings.extend(describe_acls(client, Some(pattern)).await?);
        }

        if self.principal.is_empty() {
            show(&bindings, None, out);
        }
        for principal in &self.principal {
            out.text(format!("ACLs for principal `{principal}`"));
            show(&bindings, Some(principal), out);
        }
        Ok(())
    }
}

fn show(bindings: &Bindings, principal: Option<&str>, out: Output) {
    for (pattern, entries) in bindings {
        let shown: Vec<_> =
            entries.iter().filter(|entry| principal.is_none_or(|name| entry.principal == name)).collect();
        for entry in shown.iter() {
            out.json(&pattern.json(entry));
        }
        if !shown.is_empty() {
            out.text(format!("Current ACLs for resource `{pattern}`:\n\t{}\n", joined(shown, "\n\t")));
        }
    }
}

async fn describe_acls(client: &Client, pattern: Option<&ResourcePattern>) -> Result<Bindings> {
    let request = DescribeAclsRequest {
        resource_type_filter: pattern.map_or(ANY, |pattern| pattern.resource_type),
        resource_name_filter: pattern.map(|pattern| pattern.name.clone()),
        pattern_type_filter: pattern.map_or(ANY, |pattern| pattern.pattern_type),
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
        ..Default::default()
    };

    let response = client.send(&request).await?;
    check(response.error_code, response.error_message.as_ref())?;

    let bindings = response.resources.into_iter().map(|resource| {
        let pattern = ResourcePattern {
            resource_type: resource.resource_type,
            name: resource.resource_name,
            pattern_type: resource.pattern_type,
        };
        let entries = resource.acls.into_iter().map(|acl| AccessControlEntry {
            principal: acl.principal,
            host: acl.host,
            operation: acl.operation,
            permission: acl.permission_type,
        });
        (pattern, entries.collect())
    });
    Ok(bindings.collect())
}

async fn add(
    client: &Client,
    pattern: &ResourcePattern,
    entries: BTreeSet<AccessControlEntry>,
    out: Output,
) -> Result<()> {
    let current = describe_acls(client, Some(pattern)).await?.remove(pattern).unwrap_or_default();
    for entry in entries.intersection(&current) {
        out.text(format!("Acl (pattern={pattern}, entry={entry}) already exists."));
    }

    let new: Vec<_> = entries.difference(&current).collect();
    if new.is_empty() {
        return Ok(());
    }

    out.text(format!("Adding ACLs for resource `{pattern}`: \n \t{}\n", joined(&new, "\n\t")));
    let creation = |entry: &&AccessControlEntry| AclCreation {
        resource_type: pattern.resource_type,
        resource_name: pattern.name.clone(),
        resource_pattern_type: pattern.pattern_type,
        principal: entry.principal.clone(),
        host: entry.host.clone(),
        operation: entry.operation,
        permission_type: entry.permission,
        ..Default::default()
    };

    let response = client
        .send(&CreateAclsRequest { creations: new.iter().map(creation).collect(), ..Default::default() })
        .await?;
    response.results.iter().try_for_each(|result| check(result.error_code, result.error_message.as_ref()))?;

    for entry in new.iter() {
        out.json(&pattern.json(entry));
    }
    Ok(())
}

fn is_confirmed(
    pattern: &ResourcePattern,
    entries: &BTreeSet<AccessControlEntry>,
    out: Output,
) -> anyhow::Result<bool> {
    out.warning(match entries.len() {
        0 => format!("Are you sure you want to delete all ACLs for resource filter `{pattern}`? (y/n)"),
        _ => format!(
            "Are you sure you want to remove ACLs: \n \t{}\n from resource filter `{pattern}`? (y/n)",
            joined(entries, "\n\t")
        ),
    });

    let answer = std::io::stdin().lines().next().transpose()?;
    ensure_usage!(answer.is_some(), "no confirmation received: add --force to remove ACLs without a prompt");
    Ok(answer.is_some_and(|answer| answer.trim().eq_ignore_ascii_case("y")))
}

async fn remove(
    client: &Client,
    pattern: &ResourcePattern,
    entries: &BTreeSet<AccessControlEntry>,
    out: Output,
) -> Result<()> {
    let filter = |entry: Option<&AccessControlEntry>| DeleteAclsFilter {
        resource_type_filter: pattern.resource_type,
        resource_name_filter: Some(pattern.name.clone()),
        pattern_type_filter: pattern.pattern_type,
        principal_filter: entry.map(|entry| entry.principal.clone()),
        host_filter: entry.map(|entry| entry.host.clone()),
        operation: entry.map_or(ANY, |entry| entry.operation),
        permission_type: entry.map_or(ANY, |entry| entry.permission),
        ..Default::default()
    };
    let filters =
        if entries.is_empty() { vec![filter(None)] } else { entries.iter().map(Some).map(filter).collect() };

    for result in client.send(&DeleteAclsRequest { filters, ..Default::default() }).await?.filter_results {
        check(result.error_code, result.error_message.as_ref())?;
        for acl in result.matching_acls {
            check(acl.error_code, acl.error_message.as_ref())?;
            let pattern = ResourcePattern {
                resource_type: acl.resource_type,
                name: acl.resource_name,
                pattern_type: acl.pattern_type,
            };
            let entry = AccessControlEntry {
                principal: acl.principal,
                host: acl.host,
                operation: acl.operation,
                permission: acl.permission_type,
            };
            out.json(&pattern.json(&entry));
        }
    }

    Ok(())
}
