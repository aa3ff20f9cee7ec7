//! Compares the brokers' dynamic configuration with the spec, which is the only source of truth once the
//! migration is committed.

use ottla_api::KafkaClusterSpec;
use ottla_convert::property::{PropertyClass, classify, normalized};

use super::Procedure;
use crate::error::{AdoptionError, Result, fail_precondition};
use crate::plan::{PlannedNode, SourceKind};
use crate::platform::KafkaProperties;
use crate::preflight::{cipher_problem, is_cluster_wide};

impl Procedure<'_> {
    /// Fails if the commit would overwrite a dynamic setting, such as a retention that was raised after
    /// preflight.
    pub(super) fn require_no_drift(&self) -> Result<()> {
        let progress = self.progress()?;
        for node in self.plan.nodes.iter().filter(|node| node.is_broker) {
            let live = self.platform.broker_config(&self.broker_endpoint(&progress, node), node.id)?;
            if let Some((key, value)) = drift(progress.spec(), node.id, &live.dynamic) {
                return fail_precondition(format!(
                    "broker {} has the dynamic setting {key}={value}, which the commit could overwrite: set \
                     the same in spec.config or spec.nodeConfig of KafkaCluster {}",
                    node.id,
                    self.plan.name()
                ));
            }
        }
        Ok(())
    }

    /// Strimzi sets properties dynamically that the operator keeps in the nodes' files. Those values would
    /// override every later edit of the spec.
    pub(super) fn remove_dynamic_overrides(&self) -> Result<()> {
        let mut brokers = self.plan.nodes.iter().filter(|node| node.is_broker);
        let result = brokers.try_for_each(|node| {
            let goal = format!("the dynamic settings of broker {} are deleted", node.id);
            self.wait_until(&goal, || self.remove_overrides_of(node).map(|()| None))
        });
        match result {
            // There is no rollback any more, and the values equal the spec's.
            Err(error @ AdoptionError::Timeout { .. }) => self.platform.print_progress(&format!(
                "warning: {error}. Per-broker settings override the spec: delete them with kafka-configs.sh"
            )),
            result => result?,
        }
        Ok(())
    }

    fn remove_overrides_of(&self, node: &PlannedNode) -> Result<()> {
        let progress = self.progress()?;
        let broker = self.broker_endpoint(&progress, node);
        let spec_properties = properties(progress.spec(), node.id);

        for key in self.platform.broker_config(&broker, node.id)?.dynamic.keys() {
            if spec_properties.contains_key(key) && !is_cluster_wide(key) {
                self.platform.delete_broker_config(&broker, node.id, key)?;
            }
        }
        Ok(())
    }

    /// The spec may have been edited since preflight, or come from a release without this check.
    pub(super) fn warn_of_cipher_suites(&self) -> Result<()> {
        if self.plan.source.kind == SourceKind::Strimzi {
            for (key, value) in self.progress()?.spec().config.rendered().unwrap_or_default() {
                if let Some(problem) = cipher_problem(&key, &value) {
                    self.platform.print_progress(&format!("warning: in spec.config, {problem}"));
                }
            }
        }
        Ok(())
    }
}

/// The properties that the spec sets for a node. The operator has validated the spec, so rendering succeeds.
fn properties(spec: &KafkaClusterSpec, node: i32) -> KafkaProperties {
    let adopted =
        spec.adoption.iter().flat_map(|adoption| &adoption.nodes).find(|adopted| adopted.id == node);
    let pool = spec.node_pools.iter().filter(|pool| adopted.is_some_and(|adopted| adopted.pool == pool.name));
    let node_overrides = spec.node_config.iter().filter(|entry| entry.node == node);

    let mut all = spec.config.rendered().unwrap_or_default();
    for overrides in pool.map(|pool| &pool.config).chain(node_overrides.map(|entry| &entry.config)) {
        all.extend(overrides.rendered().unwrap_or_default());
    }
    all
}

fn drift<'a>(
    spec: &KafkaClusterSpec,
    node: i32,
    dynamic: &'a KafkaProperties,
) -> Option<(&'a String, &'a String)> {
    let spec_properties = properties(spec, node);
    dynamic.iter().find(|(key, value)| {
        classify(key, value) == PropertyClass::Portable
            && spec_properties
                .get(*key)
                .is_none_or(|desired| normalized(key, desired) != normalized(key, value))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::json::merged;

    fn parse_spec(spec: &Value) -> KafkaClusterSpec {
        serde_json::from_value(merged(spec, &json!({"nodePools": [], "listeners": []}))).unwrap()
    }

    #[test]
    fn whitespace_in_a_list_is_not_drift() {
        const KEY: &str = "ssl.enabled.protocols";
        let dynamic = KafkaProperties::from([(KEY.to_owned(), "TLSv1.3, TLSv1.2".to_owned())]);
        assert!(drift(&parse_spec(&json!({"config": {KEY: "TLSv1.3,TLSv1.2"}})), 0, &dynamic).is_none());
        assert!(drift(&parse_spec(&json!({"config": {KEY: "TLSv1.3"}})), 0, &dynamic).is_some());
    }

    #[test]
    fn only_a_dynamic_value_that_the_spec_lacks_is_drift() {
        const KEY: &str = "log.retention.ms";
        let dynamic = [(KEY, "-1"), ("leader.replication.throttled.rate", "1000")];
        let dynamic = dynamic.map(|(key, value)| (key.to_owned(), value.to_owned())).into();

        for (spec, expected) in [
            (json!({"config": {KEY: "-1"}}), false),
            (json!({"config": {KEY: -1}}), false),
            (json!({"config": {KEY: "1000"}}), true),
            (json!({"config": {"log.retention.hours": "1"}}), true),
            (json!({"config": {KEY: "1000"}, "nodeConfig": [{"node": 0, "config": {KEY: "-1"}}]}), false),
            (json!({"nodeConfig": [{"node": 1, "config": {KEY: "-1"}}]}), true),
        ] {
            assert_eq!(drift(&parse_spec(&spec), 0, &dynamic).is_some(), expected, "{spec}");
        }
    }
}
