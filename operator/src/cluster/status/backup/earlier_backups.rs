//! Warns if a cluster started empty although its object store has a backup of an earlier cluster with the
//! same name. This happens when a GitOps tool recreates the `KafkaCluster` before the user has restored it.

use super::Findings;
use crate::context::{Context, report::event};
use kube::{Resource, runtime::events::EventType};
use ottla_api::export::STARTED_EMPTY;
use ottla_backup::protocol::EarlierBackup;

/// The warning stops at this cluster age, on the assumption that the empty start was intended.
const WARNING_DAYS: i64 = 7;
const MAX_LISTED: usize = 5;

/// The entry for `status.warnings`. `location` is where this cluster writes its backup.
pub async fn warning(findings: &Findings<'_>, location: &str, context: &Context) -> Option<String> {
    if !is_new(findings) {
        return None;
    }

    let previous =
        findings.resource.status.as_ref()?.warnings.iter().find(|warning| warning.starts_with(STARTED_EMPTY));
    let reading = context
        .clusters
        .reading(&findings.cluster.key(), |reading| reading.earlier_backups.clone())
        .flatten();
    let Some(reading) = reading.filter(|reading| reading.location == location) else {
        return previous.cloned();
    };

    let warning = message(&reading.backups)?;
    let is_certain = reading.backups.iter().any(|backup| backup.is_named);
    if is_certain && previous != Some(&warning) {
        let object = findings.resource.object_ref(&());
        event(context, &object, EventType::Warning, "EarlierBackupFound", warning.clone()).await;
    }
    Some(warning)
}

/// Whether the cluster is young enough for the warning. Its age is that of its oldest PVC or of the resource.
fn is_new(findings: &Findings<'_>) -> bool {
    let objects =
        findings.observed.claims.iter().map(|pvc| &pvc.metadata).chain([&findings.resource.metadata]);
    let created = objects.filter_map(|metadata| Some(metadata.creation_timestamp.as_ref()?.0)).min();
    findings.resource.spec.adoption.is_none()
        && created.is_some_and(|at| findings.observed.at.duration_since(at).as_hours() < 24 * WARNING_DAYS)
}

fn message(backups: &[EarlierBackup]) -> Option<String> {
    let is_named = backups.iter().map(|backup| backup.is_named).max()?;
    let relevant = backups.iter().filter(|backup| backup.is_named == is_named);
    let ids: Vec<_> = relevant.take(MAX_LISTED).map(|backup| backup.cluster_id.as_str()).collect();
    let owner =
        if is_named { "an earlier cluster with the same name" } else { "a cluster whose name is unknown" };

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
        let backup = |id: &str, is_named| EarlierBackup { cluster_id: id.to_owned(), is_named };

        assert_eq!(message(&[]), None);
        assert!(message(&[backup("a", false)]).unwrap().contains("unknown (cluster ID a)"));
        assert!(
            message(&[backup("a", false), backup("b", true)]).unwrap().contains("same name (cluster ID b)")
        );
    }
}
