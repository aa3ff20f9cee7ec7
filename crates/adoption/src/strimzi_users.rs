//! The users that Strimzi managed, as the adoption plan records them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::json;

/// The names of the KafkaUsers that Strimzi has reconciled. Their ACLs would not fit in the plan's Secret.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct StrimziUsers {
    pub with_acls: BTreeSet<String>,
    /// Their ACLs may be managed by other means.
    pub without_acls: BTreeSet<String>,
}

impl StrimziUsers {
    pub fn add(&mut self, resources: &[Value]) {
        // The spec of a paused user may not reflect its actual access.
        let is_reconciled = |user: &&Value| {
            !json::items(user, "/status/conditions").is_empty()
                && !json::is_condition_true(user, "ReconciliationPaused")
        };
        for user in resources.iter().filter(is_reconciled) {
            let has_acls = json::at(user, "/spec/authorization").is_object();
            let names = if has_acls { &mut self.with_acls } else { &mut self.without_acls };
            names.insert(json::name(user).to_owned());
        }
    }
}
