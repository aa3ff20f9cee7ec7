//! Finds dynamic broker configuration that the commit would overwrite, such as a retention that was raised
//! after preflight.

use serde_json::Value;

use super::Procedure;
use crate::error::{Result, refuse};
use crate::json::Fields;
use crate::platform::KafkaProperties;
use crate::preflight::belongs_in_spec;

impl Procedure<'_> {
    pub(super) fn require_no_drift(&self) -> Result<()> {
        let progress = self.progress()?;
        for node in self.plan.nodes.iter().filter(|it| it.is_broker) {
            let live = self.platform.broker_config(&self.broker_endpoint(&progress, node), node.id)?;
            if let Some((key, value)) = drift(progress.0.at("/spec"), node.id, &live.dynamic) {
                return refuse(format!(
                    "broker {} has the dynamic setting {key}={value}, which the commit could overwrite: set \
                     the same in spec.config or spec.nodeConfig of KafkaCluster {}",
                    node.id,
                    self.plan.name()
                ));
            }
        }
        Ok(())
    }
}

fn drift<'a>(spec: &Value, node: i32, dynamic: &'a KafkaProperties) -> Option<(&'a String, &'a String)> {
    let own = spec.items("/nodeConfig").iter().find(|it| it.at("/node") == node);
    let wanted = |key: &str| {
        let value = own.into_iter().chain([spec]).find_map(|it| it.at("/config").get(key))?;
        Some(value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    dynamic
        .iter()
        .find(|(key, value)| belongs_in_spec(key, value) && wanted(key).as_deref() != Some(value.trim()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
            assert_eq!(drift(&spec, 0, &dynamic).is_some(), expected, "{spec}");
        }
    }
}
