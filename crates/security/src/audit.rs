//! The audit log: every authorization decision, in Kafka's format, under the logger
//! `kafka.authorizer.logger`.

use std::fmt;

use tracing::{Level, enabled, event};

use super::decision::{Client, MatchingRule, Purpose};
use super::hosts::java_text;
use super::{Operation, Resource};

/// The same logger name as in Kafka, because log pipelines filter on it.
const LOGGER: &str = "kafka.authorizer.logger";

/// Logs a decision: denied access at `INFO`, allowed access at `DEBUG`, and checks that only filter a
/// response or fall back to another check at `TRACE`.
pub(super) fn log_decision(
    client: Client<'_>,
    operation: Operation,
    resource: Resource<'_>,
    rule: &MatchingRule<'_>,
    purpose: Purpose,
) {
    let decision = Decision { client, operation, resource, rule };
    match (purpose, rule.allows()) {
        (Purpose::Access, false) if enabled!(target: LOGGER, Level::INFO) => {
            event!(target: LOGGER, Level::INFO, "{decision}");
        }
        (Purpose::Access | Purpose::BroadPermission, true) if enabled!(target: LOGGER, Level::DEBUG) => {
            event!(target: LOGGER, Level::DEBUG, "{decision}");
        }
        (Purpose::Listing | Purpose::BroadPermission, _) if enabled!(target: LOGGER, Level::TRACE) => {
            event!(target: LOGGER, Level::TRACE, "{decision}");
        }
        _ => {}
    }
}

/// Logs a denial that permissive mode did not enforce.
pub(super) fn log_unenforced_denial(
    client: Client<'_>,
    operation: Operation,
    resource: Resource<'_>,
    rule: &MatchingRule<'_>,
) {
    event!(target: LOGGER, Level::INFO, "Trial, not enforced: {}", Decision { client, operation, resource, rule });
}

struct Decision<'a> {
    client: Client<'a>,
    operation: Operation,
    resource: Resource<'a>,
    rule: &'a MatchingRule<'a>,
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, operation, resource, rule } = self;
        let result = if rule.allows() { "Allowed" } else { "Denied" };
        write!(f, "Principal = {} is {result} operation = {operation}", client.principal)?;
        write!(f, " from host = {}", java_text(client.address))?;
        write!(
            f,
            " on resource = {}:LITERAL:{}",
            resource.kind(),
            resource.name().replace(char::is_control, "?")
        )?;
        // Each resource is authorized once per request, even if the request lists it several times.
        write!(f, " for request = {} with resourceRefCount = 1 based on rule {rule}", client.api)
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::ApiKey;

    use super::*;
    use crate::Principal;

    #[test]
    fn decisions_are_logged_in_kafkas_format() {
        let principal = Principal::parse("User:ada").unwrap();
        let client = Client { principal: &principal, address: "::1".parse().unwrap(), api: ApiKey::Produce };
        let rule = MatchingRule::NoAcl { allows: false };
        let operation = Operation::Write;
        let resource = Resource::Topic("orders");
        let decision = Decision { client, operation, resource, rule: &rule };

        assert_eq!(
            decision.to_string(),
            "Principal = User:ada is Denied operation = WRITE from host = 0:0:0:0:0:0:0:1 on resource = \
             Topic:LITERAL:orders for request = Produce with resourceRefCount = 1 based on rule DefaultDeny"
        );
    }
}
