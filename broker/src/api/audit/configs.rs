//! Audit lines for changes to configs and quotas.

use ottla_quorum::image::resource_type;
use ottla_wire::messages::{AlterClientQuotasRequest, AlterConfigsRequest, IncrementalAlterConfigsRequest};

use super::{AuditWriter, Audited, Results, joined};
use crate::broker::NodeContext;
use crate::config::keys::{self, Scope};
use crate::request::RequestContext;

impl Audited for AlterConfigsRequest {
    fn is_change(&self, _: &NodeContext, _: &RequestContext) -> bool {
        !self.validate_only
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results = Results::new(
            response
                .responses
                .iter()
                .map(|result| ((result.resource_type, &result.resource_name), result.error_code)),
        );

        for resource in &self.resources {
            let kind = resource.resource_type;
            let name = &resource.resource_name;
            let changes =
                resource.configs.iter().map(|config| assignment(kind, &config.name, config.value.as_deref()));

            // This API replaces the resource's whole configuration.
            let deletion = if resource.configs.is_empty() {
                "delete all overrides"
            } else {
                "delete all other overrides"
            };
            log.changes(
                kind_name(kind),
                name,
                changes.chain([deletion.to_owned()]),
                results.of(&(kind, name)),
            );
        }
    }
}

impl Audited for IncrementalAlterConfigsRequest {
    fn is_change(&self, _: &NodeContext, _: &RequestContext) -> bool {
        !self.validate_only
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results = Results::new(
            response
                .responses
                .iter()
                .map(|result| ((result.resource_type, &result.resource_name), result.error_code)),
        );

        for resource in &self.resources {
            let kind = resource.resource_type;
            let name = &resource.resource_name;
            let changes = resource.configs.iter().map(|config| {
                let operation = operation_name(config.config_operation);
                format!("{operation} {}", assignment(kind, &config.name, config.value.as_deref()))
            });
            log.changes(kind_name(kind), name, changes, results.of(&(kind, name)));
        }
    }
}

impl Audited for AlterClientQuotasRequest {
    fn is_change(&self, _: &NodeContext, _: &RequestContext) -> bool {
        !self.validate_only
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results = Results::new(response.entries.iter().map(|result| {
            let parts = result.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
            (entity_name(parts), result.error_code)
        }));

        for entry in &self.entries {
            let parts = entry.entity.iter().map(|part| (&*part.entity_type, part.entity_name.as_deref()));
            let name = entity_name(parts);
            let changes = entry.ops.iter().map(|change| {
                if change.remove {
                    format!("delete {}", change.key)
                } else {
                    format!("set {}={}", change.key, change.value)
                }
            });
            log.changes("Quota", &name, changes, results.of(&name));
        }
    }
}

/// Formats `name=value`, and hides the value if it could be a secret.
pub(super) fn assignment(kind: i8, name: &str, value: Option<&str>) -> String {
    match value {
        Some(value) if is_public(kind, name) => format!("{name}={value}"),
        Some(_) => format!("{name}=[hidden]"),
        None => name.to_owned(),
    }
}

/// An unknown property may be a misspelled password, and a URL can contain credentials.
fn is_public(kind: i8, name: &str) -> bool {
    let scope = match kind {
        resource_type::TOPIC => Scope::Topic,
        resource_type::BROKER => Scope::Broker,
        resource_type::GROUP => Scope::Group,
        resource_type::CLIENT_METRICS => Scope::ClientMetrics,
        resource_type::BROKER_LOGGER => return crate::telemetry::loggers::exists(name),
        _ => return false,
    };
    keys::find(scope, name).is_some_and(|key| !key.is_sensitive()) && !name.contains(".url")
}

fn kind_name(kind: i8) -> &'static str {
    match kind {
        resource_type::TOPIC => "Topic",
        resource_type::BROKER => "Broker",
        resource_type::GROUP => "Group",
        resource_type::CLIENT_METRICS => "ClientMetrics",
        resource_type::BROKER_LOGGER => "BrokerLogger",
        _ => "Unknown",
    }
}

fn operation_name(code: i8) -> &'static str {
    match code {
        0 => "set",
        1 => "delete",
        2 => "append",
        3 => "subtract",
        _ => "unknown",
    }
}

/// Sorts the parts of a quota entity, because a response can list them in another order.
fn entity_name<'a>(parts: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> String {
    let mut parts: Vec<_> = parts.collect();
    parts.sort_unstable();
    joined(parts.into_iter().map(|(kind, name)| format!("{kind}={}", name.unwrap_or("<default>"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_could_be_secret_are_hidden() {
        let passwords = keys::all(Scope::Broker).filter(|key| key.is_sensitive()).map(|key| key.name);
        let others = [
            "ssl.key.pasword",
            "listener.name.a.plain.sasl.jaas.config",
            "rsm.config.storage.aws.secret.access.key",
            "sasl.oauthbearer.jwks.endpoint.url",
        ];

        for name in passwords.chain(others) {
            for kind in i8::MIN..=i8::MAX {
                assert_eq!(assignment(kind, name, Some("secret")), format!("{name}=[hidden]"));
            }
        }
        assert_eq!(assignment(resource_type::TOPIC, "retention.ms", Some("5")), "retention.ms=5");
    }
}
