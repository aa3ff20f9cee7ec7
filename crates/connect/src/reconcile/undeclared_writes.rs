//! Finds the unneeded ACLs through which a source with `errors.tolerance=all` still writes. Connectors share
//! the workers' user, so a source can rely on another connector's ACL, and would drop records without it.

use super::{
    ConnectLoop,
    listing::{LARGE_RESPONSE_BYTES, ListingSource},
    observe::Pass,
};
use crate::{
    acl::{Acl, AclSet},
    redaction,
    rest::{RestError, RestRequest, responses},
};
use ottla_api::{
    conditions::Outcome, connect::RunState, reasons::connect::UNDECLARED_TOPIC, user::Operation,
};
use std::collections::BTreeMap;

/// A topic that a source has written, and that no connector's spec allows.
pub struct UndeclaredWrite {
    connector: String,
    topic: String,
}

impl UndeclaredWrite {
    pub fn outcome(&self) -> Outcome {
        let [connector, topic] = [&self.connector, &self.topic].map(|name| redaction::printable(name));
        let message = format!(
            "connector {connector} has written topic {topic}, which its spec does not list, and would drop \
             records without the ACL, so the operator keeps that; add the topic to spec.writes of its \
             KafkaConnector"
        );
        Outcome::warning(UNDECLARED_TOPIC, message)
    }
}

impl ConnectLoop {
    /// The ACLs of `due` that a source relies on, according to Kafka Connect's active topics.
    pub(super) async fn find_undeclared_writes(
        &self,
        pass: &Pass,
        needed: &AclSet,
        due: &AclSet,
    ) -> Result<BTreeMap<Acl, UndeclaredWrite>, RestError> {
        let mut found = BTreeMap::new();
        let Ok((client, listing)) = &pass.listing else { return Ok(found) };
        if !due.iter().any(Acl::is_topic_write) {
            return Ok(found);
        }

        let source = ListingSource { shared: &self.shared, namespace: &self.key.namespace, client };
        let managed = self.observed.connector_names();
        for (name, running) in &listing.details {
            let is_retired = !managed.contains(name) && running.status.connector.state == RunState::Stopped;
            if !running.is_tolerant_source() || is_retired {
                continue;
            }

            let body = match source.get_large(&RestRequest::active_topics(name, LARGE_RESPONSE_BYTES)).await {
                // The workers have `topic.tracking.enable=false`.
                Err(RestError::Status(403, _)) => break,
                result => result?,
            };
            for topic in responses::active_topics(&body)? {
                let allows_it = |acl: &&Acl| acl.allows_on_topic(Operation::Write, topic);
                if let Some(acl) = due.iter().find(allows_it)
                    && !needed.iter().any(|acl| allows_it(&acl))
                {
                    let write = UndeclaredWrite { connector: name.clone(), topic: topic.to_owned() };
                    found.insert(acl.clone(), write);
                }
            }
        }
        Ok(found)
    }
}
