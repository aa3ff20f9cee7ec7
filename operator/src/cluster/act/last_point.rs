//! Creates a final restore point (a backup state that can be restored) before a cluster hibernates.
//!
//! A stopping broker requests a restore point too, but waits only a few seconds, during which the other
//! partition leaders are also stopping. The upload can outlast a reconciliation, so it runs as a task.

use crate::{
    cluster::{
        observe::{Observed, pod},
        plan::pause,
        spec::ValidatedCluster,
    },
    context::{Context, stats::FinalRestorePoint},
    kafka::Admin,
};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    cluster::Mode,
    conditions::{self, ConditionType},
    names,
    reasons::cluster::LAST_POINT_FAILED,
};
use ottla_backup::{BackupError, time};
use std::time::Duration;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

/// No attempt starts after this time, so that a broken store does not prevent hibernation.
const RETRY_TIMEOUT: Duration = Duration::from_secs(150);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long one reconciliation waits for the task.
const TASK_WAIT: Duration = Duration::from_secs(5);

/// Starts the final restore point if it is due. Returns whether the brokers must keep running for it.
pub async fn delays_hibernation(
    cluster: &ValidatedCluster,
    observed: &Observed,
    resource: &KafkaCluster,
    context: &Context,
) -> bool {
    let key = cluster.key();
    if cluster.mode == Mode::Running || cluster.backup.backup.is_none() {
        context.clusters.update_stats(&key, |stats| stats.final_restore_point = None);
        return false;
    }
    if observed.stateful_sets.is_empty() || pause::has_begun(observed) {
        return false;
    }

    let running = context.clusters.stats(&key, |stats| stats.final_restore_point.clone()).flatten();
    let mut progress = running.unwrap_or_else(|| start(ready_brokers(cluster, observed, context)));
    context.clusters.update_stats(&key, |stats| stats.final_restore_point = Some(progress.clone()));
    // This returns at once if the task has ended.
    let _ = timeout(TASK_WAIT, progress.changed()).await;

    let current_conditions =
        resource.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    match &*progress.borrow() {
        FinalRestorePoint::Pending => true,
        FinalRestorePoint::Taken(_) => false,
        // Wait until the failure is in the status, because an operator restart would otherwise lose it.
        FinalRestorePoint::Failed(_) => !conditions::is_false_with_reason(
            ConditionType::BackupCurrent,
            LAST_POINT_FAILED,
            current_conditions,
        ),
    }
}

fn ready_brokers(cluster: &ValidatedCluster, observed: &Observed, context: &Context) -> Vec<Admin> {
    let connect = |pod: &Pod| {
        let node = pod.metadata.name.as_deref()?.strip_suffix("-0")?;
        Some(context.kafka.admin(&cluster.key(), &names::replication_address(node, &cluster.namespace)))
    };
    let brokers = observed.pods.iter().filter(|pod| pod.labels().contains_key(names::BROKER));
    brokers.filter(|broker| pod::is_ready(broker)).filter_map(connect).collect()
}

/// The task ends early if all receivers are dropped.
fn start(brokers: Vec<Admin>) -> watch::Receiver<FinalRestorePoint> {
    let (sender, receiver) = watch::channel(FinalRestorePoint::Pending);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            outcome = create_with_retries(&brokers) => drop(sender.send(outcome)),
        }
    });
    receiver
}

async fn create_with_retries(brokers: &[Admin]) -> FinalRestorePoint {
    if brokers.is_empty() {
        return FinalRestorePoint::Failed("no broker was ready".to_owned());
    }

    let started_at = Instant::now();
    let mut periodic = PeriodicRestorePoints::default();
    loop {
        match attempt(brokers, &mut periodic).await {
            Ok(point) => return FinalRestorePoint::Taken(point),
            Err(error) if started_at.elapsed() >= RETRY_TIMEOUT => {
                return FinalRestorePoint::Failed(error.to_string());
            }
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
}

async fn attempt(brokers: &[Admin], periodic: &mut PeriodicRestorePoints) -> Result<String, BackupError> {
    let requests: Vec<_> = brokers.iter().map(Admin::backup_status).collect();
    let reports = join_all(requests).await;
    let (coordinator, report) = brokers
        .iter()
        .zip(reports)
        .find_map(|(broker, report)| Some((broker, report.filter(|report| report.is_coordinator)?)))
        .ok_or_else(|| BackupError::unavailable("no broker coordinates the backup"))?;
    if report.is_enabled {
        return coordinator.create_restore_point().await;
    }

    periodic.observe(report.newest_point.map(time::format)).ok_or_else(|| {
        report.problem.unwrap_or_else(|| {
            BackupError::unavailable("the brokers' release takes no point on request: upgrade them")
        })
    })
}

/// The periodic restore points observed so far, for brokers of a release without on-demand restore points.
#[derive(Default)]
struct PeriodicRestorePoints(Vec<String>);

impl PeriodicRestorePoints {
    /// Returns the second new restore point. The first may have been started before hibernation was
    /// requested.
    fn observe(&mut self, newest: Option<String>) -> Option<String> {
        self.0.extend(newest);
        self.0.dedup();
        self.0.get(2).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_brokers_need_two_periodic_restore_points() {
        let mut periodic = PeriodicRestorePoints::default();
        for point in [None, Some("1"), Some("1"), None, Some("1"), Some("2"), Some("2")] {
            assert_eq!(periodic.observe(point.map(str::to_owned)), None);
        }
        assert_eq!(periodic.observe(Some("3".to_owned())).as_deref(), Some("3"));
    }
}
