//! Finds exported resources that manage the same Kafka topic, tenant prefix or user as an existing resource
//! with a different name.
//!
//! The existing resource is either a leftover duplicate or the result of a later rename. Only the backup
//! shows which, so the exported resource must not carry the owner annotation, which would make it win the
//! conflict.

use std::collections::{BTreeMap, BTreeSet};

use ottla_api::json::{kind, remove, text};
use ottla_api::names::OWNER;
use serde_json::Value;

use crate::object::{kafka_name, kind_and_name};

/// Removes the owner annotation from each conflicting resource in `exported`, and returns warnings.
pub(super) fn clear_conflicting_owners(exported: &mut [Value], existing: &[Value]) -> Vec<String> {
    let exported_names: BTreeSet<_> = exported.iter().map(kind_and_name).collect();
    let others = existing.iter().filter(|object| !exported_names.contains(&kind_and_name(object)));
    let by_identity: BTreeMap<_, _> =
        others.filter_map(|object| Some((kafka_identity(object)?, object))).collect();

    let mut warnings = Vec::new();
    for resource in exported {
        let Some(conflicting) = kafka_identity(resource).and_then(|identity| by_identity.get(&identity))
        else {
            continue;
        };
        remove(resource, "/metadata/annotations", OWNER);
        warnings.push(format!(
            "the exported {} and the existing {} claim the same name in Kafka. Delete the outdated one",
            kind_and_name(resource),
            kind_and_name(conflicting)
        ));
    }
    warnings
}

/// Whether two versions of a resource specify the same cluster and the same name in Kafka.
pub(super) fn have_same_kafka_identity(left: &Value, right: &Value) -> bool {
    text(left, "/spec/cluster") == text(right, "/spec/cluster") && kafka_name(left) == kafka_name(right)
}

/// The kind, the cluster, and the name in Kafka.
fn kafka_identity(resource: &Value) -> Option<[String; 3]> {
    Some([kind(resource), text(resource, "/spec/cluster"), kafka_name(resource)?].map(str::to_owned))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::object::{TENANT, TOPIC, USER};

    #[test]
    fn identity_depends_on_the_cluster_and_the_name_in_kafka() {
        for (kind, name_field) in [(TOPIC, "topicName"), (TENANT, "prefix"), (USER, "userName")] {
            for (field, is_same) in [(name_field, false), ("cluster", false), ("other", true)] {
                let [left, right] = ["a", "b"].map(|value| json!({"kind": kind, "spec": {field: value}}));

                assert_eq!(have_same_kafka_identity(&left, &right), is_same, "{kind} {field}");
                assert_eq!(kafka_identity(&left) == kafka_identity(&right), is_same, "{kind} {field}");
            }
        }
    }
}
