//! Builds `status.backup` and `status.restore`, with their conditions and events. A restore point is a time
//! to which the cluster can be restored, and a drill is a scheduled test restore.

use super::{StatusInputs, drill, outcome, reporting};
use crate::{
    cluster::{
        act,
        build::properties,
        observe::{self, find_by_name, pod},
        spec::{
            Node,
            object_store::{AppliedStore, StorePurpose},
        },
    },
    context::{
        Context,
        report::event,
        stats::{BackupHealth, FinalRestorePoint},
    },
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    KafkaClusterStatus,
    cluster::{ClusterBackupStatus, Mode, RestoreStatus},
    conditions::{self, ConditionType},
    names,
    reasons::{
        Reason,
        cluster::{BACKUP_PENDING, DOWNLOAD_FAILED, DRILL_NOT_SCHEDULED, LAST_POINT_FAILED, RESTORE_PENDING},
        events::{CLUSTER_RESTORED, RECORDS_LOST},
    },
};

/// A condition, with its reason and message if it is false.
type ConditionResult = (ConditionType, Option<(Reason, String)>);

/// Fills in `status`, and returns the conditions that are known now. The others keep their last value.
pub async fn report(
    inputs: &StatusInputs<'_>,
    status: &mut KafkaClusterStatus,
    context: &Context,
) -> Vec<Condition> {
    let cluster = inputs.cluster;
    let previous = inputs.resource.status.as_ref();
    if cluster.backup.stores().next().is_none() {
        return Vec::new();
    }

    // The backup status that the brokers last reported.
    let health = context.clusters.stats(&cluster.key(), |stats| stats.backup.clone()).flatten();
    let restore = health.as_ref().map(|health| health.restore.clone()).or_else(|| previous?.restore.clone());
    let restore = restore.unwrap_or_default();
    let is_requested = cluster.backup.restore.is_some();
    let mut results = Vec::from_iter(restored_condition(inputs, &restore, health.as_ref()));

    for (type_, reason, message) in
        restore_events(previous.and_then(|status| status.restore.as_ref()), &restore)
    {
        event(context, &inputs.resource.object_ref(&()), type_, reason, message).await;
    }
    status.restore = (is_requested || restore.affects_topics()).then_some(restore);
    status.warnings.extend(health.iter().flat_map(|health| health.warnings.clone()));

    let schedule_result = act::backup::schedule_drill(cluster, inputs.observed, context).await;
    if let Some(applied) = &cluster.backup.backup {
        let location = applied.store.backup_location(cluster.cluster_id);
        let previous_backup =
            previous.and_then(|status| status.backup.clone()).filter(|backup| backup.location == location);
        let backup =
            status.backup.insert(ClusterBackupStatus { location, ..previous_backup.unwrap_or_default() });

        if cluster.mode == Mode::Hibernated {
            // Reports from stopping brokers must not overwrite the result of the final restore point.
            let progress =
                context.clusters.stats(&cluster.key(), |stats| stats.final_restore_point.clone()).flatten();
            let point = progress.map(|receiver| receiver.borrow().clone());
            results.extend(
                point.and_then(|point| report_final_restore_point(point, backup, &mut status.warnings)),
            );
        } else if backup.newest_point.is_none() && !is_rolled_out(inputs, &applied.store) {
            // The brokers' reports may be about the previous store.
            let pending = Some((BACKUP_PENDING, "not all brokers run with this store yet".to_owned()));
            context.clusters.update_stats(&cluster.key(), |stats| {
                stats.backup.iter_mut().for_each(|health| {
                    health.window = None;
                    health.problem = pending.clone();
                });
            });
            results.push((ConditionType::BackupCurrent, pending));
        } else if let Some(health) = health {
            health.set_restore_points(backup);
            results.push((ConditionType::BackupCurrent, health.problem));
            // `BackupHealthy` covers backup maintenance: failing garbage collection or audits, clock skew and
            // low memory. Update an existing condition even without a coordinator, so that it can clear.
            let type_ = ConditionType::BackupHealthy;
            if health.has_coordinator || conditions::find(type_, inputs.conditions()).is_some() {
                results.push((type_, health.maintenance_problem));
            }
        }

        status.warnings.extend(report_definition(inputs, backup, context).await);

        let drill_result = match schedule_result {
            Ok(()) => drill::result(inputs, backup, context).await,
            Err(error) => error.rejection_message().map(|message| Err((DRILL_NOT_SCHEDULED, message))),
        };
        results.extend(drill_result.map(|result| (ConditionType::DrillSucceeded, result.err())));
    }

    let mut reported_conditions = Vec::new();
    for (type_, problem) in results {
        reported_conditions.push(reporting::report_condition(inputs.resource, type_, problem, context).await);
    }
    reported_conditions
}

/// Sets `definition` and `secrets`, and returns why no new definition is written.
async fn report_definition(
    inputs: &StatusInputs<'_>,
    backup: &mut ClusterBackupStatus,
    context: &Context,
) -> Option<String> {
    const IN_BACKUP: &str = "InBackup";

    let report =
        context.clusters.read(&inputs.cluster.key(), |state| state.definition_report.clone()).flatten();
    if let Some(report) = &report {
        backup.definition = Some(report.state.to_owned());
    }

    if report.as_ref().map_or(backup.secrets == IN_BACKUP, |report| report.has_secrets) {
        IN_BACKUP.clone_into(&mut backup.secrets);
    } else if let Ok(state) = observe::backup::export_state(inputs.resource, &backup.location, context).await
    {
        state.clone_into(&mut backup.secrets);
    }
    report?.warning
}

/// Reports on the final restore point, which `act::last_point` creates before the cluster hibernates.
fn report_final_restore_point(
    point: FinalRestorePoint,
    backup: &mut ClusterBackupStatus,
    warnings: &mut Vec<String>,
) -> Option<ConditionResult> {
    match point {
        FinalRestorePoint::Pending => {
            warnings.push("spec.mode: the brokers stop once they have taken a last restore point".to_owned());
            None
        }
        FinalRestorePoint::Taken(time) => {
            backup.oldest_point.get_or_insert_with(|| time.clone());
            backup.newest_point = Some(time);
            Some((ConditionType::BackupCurrent, None))
        }
        FinalRestorePoint::Failed(cause) => {
            let message = format!(
                "failed to take a last restore point before hibernation: {cause:.700}. The newest records \
                 may be only on the volumes. Before you delete those, resume the cluster and hibernate again"
            );
            Some((ConditionType::BackupCurrent, Some((LAST_POINT_FAILED, message))))
        }
    }
}

/// Whether every broker is ready and runs with the configuration for `store`.
fn is_rolled_out(inputs: &StatusInputs<'_>, store: &AppliedStore) -> bool {
    let observed = inputs.observed;
    let store_properties = store.properties_for(StorePurpose::Backup, store.base_prefix());
    let has_store = |node: &Node| {
        let file = find_by_name(&observed.config_maps, &node.name)?.data.as_ref()?.get(names::CONFIG_FILE)?;
        let set = find_by_name(&observed.stateful_sets, &node.name)?;
        let pod = find_by_name(&observed.pods, &names::pod(&node.name))?;
        let is_current =
            pod.annotations().get(names::TEMPLATE_DIGEST) == set.annotations().get(names::TEMPLATE_DIGEST);
        let mut lines = store_properties.iter().map(|(key, value)| properties::line(key, value));
        Some(is_current && pod::is_ready(pod) && lines.all(|line| file.lines().any(|actual| actual == line)))
    };

    inputs.cluster.brokers().all(|node| has_store(node) == Some(true))
}

fn restored_condition(
    inputs: &StatusInputs<'_>,
    restore: &RestoreStatus,
    health: Option<&BackupHealth>,
) -> Option<ConditionResult> {
    let problem = match restore.point {
        None if inputs.cluster.backup.restore.is_some() => Some(match outcome::held(inputs) {
            Some(held) => (held.reason, held.message),
            None => (RESTORE_PENDING, "the brokers have not restored the backup yet".to_owned()),
        }),
        _ => health?.download_problem.clone().map(|problem| (DOWNLOAD_FAILED, problem)),
    };
    Some((ConditionType::Restored, problem))
}

/// The type, the reason and the note of each event for this change of `status.restore`.
fn restore_events(old: Option<&RestoreStatus>, new: &RestoreStatus) -> Vec<(EventType, Reason, String)> {
    let mut events = Vec::new();
    if let Some(point) = new.point.as_ref().filter(|_| old.is_some_and(|old| old.point.is_none())) {
        let note = format!("restored the cluster as of {point}");
        events.push((EventType::Normal, CLUSTER_RESTORED, note));
    }

    if new.lost_offsets > old.and_then(|old| old.lost_offsets) {
        let note = format!("restored without the records of damaged objects: {}", new.lost.join(", "));
        events.push((EventType::Warning, RECORDS_LOST, note));
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn emits_one_event_per_restore_and_per_data_loss() {
        let reasons = |old: &RestoreStatus, new: &RestoreStatus| {
            Vec::from_iter(restore_events(Some(old), new).into_iter().map(|event| event.1))
        };
        let restored = RestoreStatus { point: Some("noon".to_owned()), ..RestoreStatus::default() };
        let damaged = RestoreStatus { lost_offsets: Some(3), ..restored.clone() };

        assert_eq!(reasons(&RestoreStatus::default(), &restored), ["ClusterRestored"]);
        assert_eq!(reasons(&restored, &damaged), ["RecordsLost"]);
        assert!(reasons(&damaged, &damaged).is_empty());
        assert!(restore_events(None, &restored).is_empty(), "spec.restore was removed");
    }
}
