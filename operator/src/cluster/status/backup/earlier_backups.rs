//! Warns if a cluster started empty although its object store has a backup of an earlier cluster with the
//! same name. This happens when a GitOps tool recreates the `KafkaCluster` before the user has restored it.

use super::StatusInputs;
use crate::context::{Context, report::event};
use kube::{Resource, runtime::events::EventType};
use ottla_api::export::STARTED_EMPTY;
use ottla_backup::protocol::EarlierBackup;

/// The warning stops at this cluster age, on the assumption that the empty start was intended.
const WARNING_DAYS: i64 = 7;
const MAX_LISTED: usize = 5;

/// The entry for `status.warnings`. `location` is where this cluster writes its backup.
pub async fn warning(inputs: &StatusInputs<'_>, location: &str, context: &Context) -> Option<String> {
    if !is_new(inputs) {
        return None;
    }

    let previous =
        inputs.resource.status.as_ref()?.warnings.iter().find(|warning| warning.starts_with(STARTED_EMPTY));
    let cached_scan = context
        .clusters
        .stats(&inputs.cluster.key(), |cached_scan| cached_scan.earlier_backups.clone())
        .flatten();
    let Some(cached_scan) = cached_scan.filter(|cached_scan| cached_scan.location == location) else {
        return previous.cloned();
    };

    let warning = message(&cached_scan.backups)?;
    let is_certain = cached_scan.backups.iter().any(|backup| backup.is_named);
    if is_certain && previous != Some(&warning) {
        let object = inputs.resource.object_ref(&());
        event(context, &object, EventType::Warning, "EarlierBackupFound", warning.clone()).await;
    }
    Some(warning)
}

/// Whether the cluster is young enough for the warning. Its age is that of its oldest PVC or of the resource.
fn is_new(inputs: &StatusInputs<'_>) -> bool {
    let objects = inputs.observed.pvcs.iter().map(|pvc| &pvc.metadata).chain([&inputs.resource.metadata]);
    let created = objects.filter_map(|metadata| Some(metadata.creation_timestamp.as_ref()?.0)).min();
    inputs.resource.spec.adoption.is_none()
        && created.is_some_and(|at| inputs.observed.at.duration_since(at).as_hours() < 24 * WARNING_DAYS)
}

fn message(backups: &[EarlierBackup]) -> Option<String> {
    let name_matches = backups.iter().map(|backup| backup.is_named).max()?;
    let relevant = backups.iter().filter(|backup| backup.is_named == name_matches);
    let ids: Vec<_> = relevant.take(MAX_LISTED).map(|backup| backup.cluster_id.as_str()).collect();
    let owner = if name_matches {
        "an earlier cluster with the same name"
    } else {
        "a cluster whose name is unknown"
    };

    Some(format!(
        "{STARTED_EMPTY}, but its store has the backup of {owner} (cluster ID {}). If you meant to restore \
         it, suspend your GitOps tool, and run kubectl ottla restore cluster with its export. This warning \
         ends when this cluster is {WARNING_DAYS} days old",
        ids.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_without_a_name_are_listed_only_if_none_has_this_name() {
        let backup =
            |id: &str, name_matches| EarlierBackup { cluster_id: id.to_owned(), is_named: name_matches };

        assert_eq!(message(&[]), None);
        assert!(message(&[backup("a", false)]).unwrap().contains("unknown (cluster ID a)"));
        assert!(
            message(&[backup("a", false), backup("b", true)]).unwrap().contains("same name (cluster ID b)")
        );
    }
}
