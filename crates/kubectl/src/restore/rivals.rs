//! Exported resources whose topic, prefix or user an existing resource of another name claims.
//!
//! That one is either a leftover duplicate or the result of a later rename. Only the backup can tell, so the
//! export must not name the owner.

use std::collections::{BTreeMap, BTreeSet};

use ottla_api::names::OWNER;
use serde_json::Value;

use crate::object::{TENANT, TOPIC, USER, kind, name, remove, text, title};

/// Removes the owner annotation from the `exported` resources that have such a rival, and returns warnings.
pub(super) fn unmark_contested(exported: &mut [Value], present: &[Value]) -> Vec<String> {
    let exported_titles: BTreeSet<_> = exported.iter().map(title).collect();
    let others = present.iter().filter(|it| !exported_titles.contains(&title(it)));
    let rivals: BTreeMap<_, _> = others.filter_map(|it| Some((claim(it)?, it))).collect();

    let mut warnings = Vec::new();
    for resource in exported {
        let Some(rival) = claim(resource).and_then(|it| rivals.get(&it)) else { continue };
        remove(resource, "/metadata/annotations", OWNER);
        warnings.push(format!(
            "the exported {} and the existing {} claim the same name in Kafka. Delete the outdated one",
            title(resource),
            title(rival)
        ));
    }
    warnings
}

/// The kind, the cluster, and the name in Kafka.
fn claim(resource: &Value) -> Option<[String; 3]> {
    let field = match kind(resource) {
        TOPIC => "/spec/topicName",
        TENANT => "/spec/prefix",
        USER => "/spec/userName",
        _ => return None,
    };

    let claimed = Some(text(resource, field)).filter(|it| !it.is_empty()).unwrap_or(name(resource));
    Some([kind(resource), text(resource, "/spec/cluster"), claimed].map(str::to_owned))
}
