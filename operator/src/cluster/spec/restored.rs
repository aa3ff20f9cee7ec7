//! Warns about the settings that a restored cluster has from its export. The backup does not have them, so
//! the operator cannot tell whether they were changed after the export.

use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    export::{RESTORE_CAS, retention_settings},
};
use serde_json::json;

/// Names the super users and the retention, until the user has confirmed them.
pub fn warning(cluster: &KafkaCluster) -> Option<String> {
    // Until the restore has started, the annotation protects the CAs and must stay.
    let has_started = cluster.status.as_ref().is_some_and(|status| status.applied_backup.is_some());
    if cluster.spec.restore.is_none() || !has_started || !cluster.annotations().contains_key(RESTORE_CAS) {
        return None;
    }

    let super_users = cluster.spec.authorization.iter().flat_map(|authorization| &authorization.super_users);
    let mut settings = Vec::from_iter(super_users.map(|name| format!("super user {name}")));
    settings.extend(retention_settings(&json!(cluster.spec)));

    (!settings.is_empty()).then(|| {
        format!(
            "spec.restore: this KafkaCluster comes from an export, which undoes later changes to its spec: {}. \
             Correct what is outdated, and then remove the annotation {RESTORE_CAS}",
            settings.join("; ")
        )
    })
}
