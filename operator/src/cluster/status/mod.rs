//! Reports the result of a reconciliation. [`outcome`] reduces the [`StatusInputs`] to one outcome, from
//! which the conditions and events are derived. The status has no fields that change merely with time.

mod backup;
mod columns;
mod drill;
mod ephemeral;
mod findings;
mod health;
mod listeners;
mod nodes;
pub mod operators;
mod outage;
mod outcome;
mod replication;
pub mod reporting;
mod tiering;
mod transactions;
pub mod unwatched;

pub use findings::{Rejection, StatusInputs};
pub use outcome::outcome;

use super::{
    act::finalization, observe::pod, plan::restart::gate::RolloutBlocker, spec::protections, volumes,
};
use crate::{
    clock,
    context::{Context, report},
    write::WriteError,
};
use health::HealthProblem;
use kube::{Resource, runtime::events::EventType};
use ottla_api::{
    KafkaClusterStatus,
    conditions::{ConditionType, Outcome, State},
    reasons::{
        cluster::{GATEWAY_API_MISSING, ROUTE_FORBIDDEN},
        events::{ADDRESS_CHANGED, ADMIN_AUTHORITY_REPLACED, CONFIGURATION_CHANGED, PROTECTION_CHANGED},
    },
};
use std::time::Duration;

/// The resync period, which corrects drift that no watch reports.
const RESYNC: Duration = Duration::from_secs(300);
/// A resync takes about 14 API requests. With many clusters, the period grows by this much for each of them,
/// up to [`MAX_RESYNC`], so that all resyncs together stay near one request per second.
const RESYNC_PER_CLUSTER: Duration = Duration::from_secs(12);
const MAX_RESYNC: Duration = Duration::from_secs(3600);
/// The requeue delay during a rollout, which also waits for state that is not in the API server.
const ROLLOUT_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The interval of polling for manual config changes, when the operator is not notified of them.
const CONFIG_POLL_INTERVAL: Duration = Duration::from_secs(8);
/// The delay before topics are reconciled, so that their watch sees the new status first.
const TOPIC_TRIGGER_DELAY: Duration = Duration::from_millis(500);

/// Writes the status and events of a reconciliation, and returns the requeue delay.
///
/// # Errors
/// When the status cannot be written.
pub async fn publish(
    mut inputs: StatusInputs<'_>,
    volumes: volumes::VolumesOutcome,
    context: &Context,
) -> Result<Duration, WriteError> {
    publish_events(&inputs, context).await;

    inputs.health_problem = health::check(&inputs, context);
    let outcome = outcome(&inputs);
    let mut status = inputs.status();
    let reported =
        inputs.rejection.as_ref().map_or_else(|| outcome.clone(), |rejection| rejection.outcome(&outcome));
    let is_settled = reported.state == State::Ready && inputs.actions.restart.remaining.is_none();
    let until_finalization = finalize_features(&inputs, &mut status, is_settled, context).await;

    let unreachable = listeners::problem(&status, &inputs);
    let config_problem = inputs.actions.not_in_effect();
    let mut extra_conditions = vec![
        reporting::report_condition(
            inputs.resource,
            ConditionType::ListenersReady,
            unreachable.clone(),
            context,
        )
        .await,
        reporting::report_condition(
            inputs.resource,
            ConditionType::ConfigurationApplied,
            config_problem,
            context,
        )
        .await,
    ];
    if let Some(rejection) = &inputs.rejection {
        for condition in extra_conditions.iter_mut() {
            condition.observed_generation = rejection.last_valid_generation;
        }
        extra_conditions.extend(reported.conditions_with_spec_in_effect(
            inputs.conditions(),
            inputs.resource.metadata.generation,
            rejection.last_valid_generation,
            clock::now(),
        ));
    }

    extra_conditions.push(volumes.condition);
    extra_conditions.extend(transactions::condition(&inputs, context).await);
    extra_conditions.extend(tiering::conditions(&inputs, context).await);
    status.tiered_storage = tiering::status(&inputs, context);
    extra_conditions.extend(Box::pin(backup::report(&inputs, &mut status, context)).await);

    let image = context.metadata.image(&inputs.cluster.key());
    status.warnings.extend(replication::min_isr_warning(&inputs, image.as_deref()));
    status.warnings.extend(tiering::missing_store_warning(&inputs, image.as_deref()));
    status.warnings.extend(tiering::broker_warning(&inputs, context));

    let outages = outage::find(&inputs, image.as_deref(), unreachable);
    let (degraded, grace_left) = outage::report(&inputs, &outages, &reported, context).await;
    extra_conditions.extend(degraded);
    extra_conditions.extend(image.and_then(|image| replication::condition(&inputs, &image)));

    reporting::write(inputs.resource, status, &reported, extra_conditions, context).await?;
    if outcome.state != State::Progressing {
        context.triggers.schedule(inputs.cluster.key(), TOPIC_TRIGGER_DELAY);
    }

    let until_window = match &inputs.actions.restart.blocker {
        Some(RolloutBlocker::OutsideWindow { wait, .. }) => Some(*wait),
        _ => None,
    };
    let delays = volumes
        .requeue_after
        .into_iter()
        .chain(until_window)
        .chain(until_finalization)
        .chain(inputs.actions.security.requeue_after);
    Ok(delays.chain(grace_left).fold(requeue_delay(&inputs, &outcome, resync(context)), Duration::min))
}

/// Publishes events for the changes that were made.
async fn publish_events(inputs: &StatusInputs<'_>, context: &Context) {
    let object = inputs.resource.object_ref(&());
    let actions = inputs.actions;
    let ca_replaced =
        actions.ca_notices.iter().map(|message| (EventType::Warning, ADMIN_AUTHORITY_REPLACED, message));
    let addresses =
        actions.address_updates.changes.iter().map(|message| (EventType::Normal, ADDRESS_CHANGED, message));
    let config_changes = actions
        .dynamic_config
        .changes
        .iter()
        .map(|message| (EventType::Normal, CONFIGURATION_CHANGED, message));

    // A protection is a security setting that is rolled out in audit mode before it is enforced.
    let previous_modes = protections::previous_modes(inputs.resource);
    let mode_changes = actions
        .security
        .status
        .protections
        .iter()
        .filter(|(name, now)| previous_modes.get(*name).is_some_and(|previous| previous != *now));
    let mode_changes: Vec<_> = mode_changes
        .map(|(name, stage)| {
            format!(
                "security setting {name} is now in state {stage:?} (Trial only records violations, Enforced \
                 rejects them)"
            )
        })
        .collect();
    let mode_changes = mode_changes.iter().map(|message| (EventType::Normal, PROTECTION_CHANGED, message));

    for (type_, reason, text) in ca_replaced.chain(addresses).chain(config_changes).chain(mode_changes) {
        report::event(context, &object, type_, reason, text.clone()).await;
    }
}

fn resync(context: &Context) -> Duration {
    let clusters = u32::try_from(context.cluster_cache.all().len()).unwrap_or(u32::MAX);
    (RESYNC_PER_CLUSTER * clusters).clamp(RESYNC, MAX_RESYNC)
}

/// The delay until the next reconciliation, unless a watch triggers one earlier.
fn requeue_delay(inputs: &StatusInputs<'_>, outcome: &Outcome, resync: Duration) -> Duration {
    let actions = inputs.actions;
    match outcome.state {
        _ if matches!(inputs.health_problem, Some(HealthProblem::Transient { .. })) => ROLLOUT_POLL_INTERVAL,
        State::Stopped => resync,
        _ if actions.moves.is_in_progress
            || actions.restart.is_requested
            || actions.restart.needs_requeue =>
        {
            ROLLOUT_POLL_INTERVAL
        }
        _ if !actions.address_updates.changes.is_empty()
            || !actions.address_updates.awaiting_certificate.is_empty()
            || inputs.observed.pods.iter().any(pod::is_terminating) =>
        {
            ROLLOUT_POLL_INTERVAL
        }
        // The controllers have not noticed yet that they lost the majority.
        _ if actions.voters.is_some() && inputs.ready_voters_below_majority().is_some() => {
            ROLLOUT_POLL_INTERVAL
        }
        // The voters could not be queried, so a quorum change may still be pending.
        _ if actions.voters.is_none() && inputs.cluster.nodes.len() > 1 => reporting::IN_PROGRESS_REQUEUE,
        // No watch reports a new permission or CRD.
        _ if matches!(actions.addresses.routes.reason(), Some(ROUTE_FORBIDDEN | GATEWAY_API_MISSING)) => {
            reporting::IN_PROGRESS_REQUEUE
        }
        State::Ready if actions.dynamic_config.is_polled => CONFIG_POLL_INTERVAL,
        State::Ready
            if actions.address_updates.unreachable.is_empty() && actions.not_in_effect().is_none() =>
        {
            resync
        }
        _ => reporting::IN_PROGRESS_REQUEUE,
    }
}

/// Finalizes the feature levels when that is due, which rules out a rollback to an older release. Otherwise
/// returns the remaining wait.
async fn finalize_features(
    inputs: &StatusInputs<'_>,
    status: &mut KafkaClusterStatus,
    is_settled: bool,
    context: &Context,
) -> Option<Duration> {
    let before = inputs.resource.status.as_ref().and_then(|status| status.finalization.as_ref());
    let result =
        finalization::reconcile(inputs.cluster, &inputs.observed.pods, before, is_settled, context).await;
    for (reason, message) in result.events {
        let object = inputs.resource.object_ref(&());
        report::event(context, &object, EventType::Normal, reason, message).await;
    }

    status.finalization = result.status;
    result.wait
}

#[cfg(test)]
mod tests;
