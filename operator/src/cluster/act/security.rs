//! Summarizes which of a cluster's security settings are in effect after a reconciliation.

use super::certificates::Certificates;
use crate::{
    clock,
    cluster::{plan::security_enforcement, spec::ValidatedCluster},
};
use ottla_api::{
    cluster::SecurityStatus,
    reasons::{
        Reason,
        cluster::{CONFIGURATION_PENDING, SECRET_UNUSABLE, SECURITY_NOT_IN_FORCE},
    },
};
use std::time::Duration;

/// The interval at which nodes reload their files.
const RELOAD_SECONDS: i64 = 2;
/// The interval for checking permissive mode and user-provided Secrets.
const POLL_SECONDS: i64 = 30;

/// The progress of the cluster's security settings.
#[derive(Debug, Default)]
pub struct SecurityOutcome {
    /// For the status.
    pub status: SecurityStatus,
    /// The reason and message if a setting is not in effect.
    pub not_in_effect: Option<(Reason, String)>,
    /// For `status.warnings`.
    pub warnings: Vec<String>,
    /// When to reconcile again, to detect changes that no watch reports.
    pub requeue_after: Option<Duration>,
}

impl SecurityOutcome {
    /// Derives the outcome from the written Secrets and the nodes' reports.
    pub(super) fn of(
        cluster: &ValidatedCluster,
        before: Option<&SecurityStatus>,
        certificates: &Certificates,
    ) -> Self {
        let planned = security_enforcement::plan(cluster, before, &certificates.reports, clock::now());
        let status = SecurityStatus { authorities: certificates.ca_statuses.clone(), ..planned };

        let is_polled =
            certificates.is_polled || status.authorities.iter().any(|ca| ca.next_signs_at.is_some());
        let waits = [
            (!status.pending_nodes.is_empty() || certificates.is_revoking).then_some(RELOAD_SECONDS),
            (!status.waiting.is_empty()).then(|| {
                (security_enforcement::observation_seconds(cluster) / 4).clamp(RELOAD_SECONDS, POLL_SECONDS)
            }),
            is_polled.then_some(POLL_SECONDS),
        ];
        let requeue_after =
            waits.into_iter().flatten().min().map(|seconds| Duration::from_secs(seconds.unsigned_abs()));

        Self {
            not_in_effect: not_in_effect(&status, certificates),
            status,
            warnings: certificates.warnings.iter().cloned().collect(),
            requeue_after,
        }
    }
}

fn not_in_effect(status: &SecurityStatus, certificates: &Certificates) -> Option<(Reason, String)> {
    if !certificates.reports.rejections.is_empty() {
        return Some((SECURITY_NOT_IN_FORCE, certificates.reports.rejections.join("; ")));
    }
    if !certificates.secret_errors.is_empty() {
        let all = Vec::from_iter(certificates.secret_errors.iter().cloned()).join("; ");
        return Some((SECRET_UNUSABLE, format!("{all}; nodes keep their previous certificates")));
    }

    let id = status.pending_nodes.first()?;
    Some((
        CONFIGURATION_PENDING,
        format!("node {id} has not loaded its latest certificates and security settings yet"),
    ))
}
