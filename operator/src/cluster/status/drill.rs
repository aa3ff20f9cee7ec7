//! Reports restore drills, the scheduled test restores of the backup, in the `DrillSucceeded` condition and
//! in `status.backup.lastDrill`.

use super::StatusInputs;
use crate::{
    clock,
    cluster::{
        build,
        observe::{self, drill::ObservedDrills},
    },
    context::Context,
};
use jiff::Timestamp;
use ottla_api::{
    cluster::ClusterBackupStatus,
    conditions::{self, ConditionType},
    reasons::{
        Reason,
        cluster::{DRILL_FAILED, DRILL_NOT_SCHEDULED, DRILL_NOT_STARTED, DRILL_PENDING},
    },
};

/// The error has the condition's reason and message.
pub type DrillCondition = Result<(), (Reason, String)>;

/// Updates `backup`. `None` keeps the condition as it is.
pub async fn result(
    inputs: &StatusInputs<'_>,
    backup: &mut ClusterBackupStatus,
    context: &Context,
) -> Option<DrillCondition> {
    let now = clock::now();
    let selector = build::drill::selector(inputs.cluster);
    let drills = observe::drill::read(inputs.resource, &selector, context.writer.client(), now).await.ok()?;

    let old = conditions::find(ConditionType::DrillSucceeded, inputs.conditions());
    evaluate_drills(drills, old.map(|condition| condition.reason.as_str()), backup, now)
}

/// Deleting a Job that failed or did not start must not bring back an earlier success.
fn evaluate_drills(
    drills: ObservedDrills,
    old_reason: Option<&str>,
    backup: &mut ClusterBackupStatus,
    now: Timestamp,
) -> Option<DrillCondition> {
    let recorded = backup.last_drill.as_ref().and_then(|time| time.parse::<Timestamp>().ok());
    // A future timestamp, caused by clock skew, would hide all later results.
    let is_misdated = recorded.is_some_and(|time| clock::is_in_future(time, now));
    let last = drills.last.filter(|drill| is_misdated || Some(drill.at) >= recorded);
    let has_new_result = last.as_ref().is_some_and(|drill| Some(drill.at) != recorded);
    if let Some(last) = &last {
        backup.last_drill = Some(last.at.to_string());
    }

    if let Some(cause) = drills.start_failure {
        return Some(Err((DRILL_NOT_STARTED, cause)));
    }
    if old_reason == Some(DRILL_NOT_STARTED.as_str()) && !has_new_result {
        return None;
    }

    match last {
        Some(last) => Some(last.failure.map_or(Ok(()), |cause| Err((DRILL_FAILED, cause)))),
        None => (old_reason? == DRILL_NOT_SCHEDULED || recorded.is_none())
            .then(|| Err((DRILL_PENDING, "no drill has run with the current settings".to_owned()))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::observe::drill::DrillResult;

    fn finished_drill(second: i64, failure: Option<&str>) -> ObservedDrills {
        let at = Timestamp::from_second(second).unwrap();
        ObservedDrills {
            last: Some(DrillResult { at, failure: failure.map(str::to_owned) }),
            start_failure: None,
        }
    }

    /// The condition's reason after each observation.
    fn reasons<const N: usize>(observations: [ObservedDrills; N]) -> [&'static str; N] {
        let now = Timestamp::from_second(1000).unwrap();
        let mut backup = ClusterBackupStatus::default();
        let mut reason: Option<&'static str> = None;

        observations.map(|drills| {
            if let Some(condition) = evaluate_drills(drills, reason, &mut backup, now) {
                reason = Some(condition.err().map_or("AsExpected", |problem| problem.0.as_str()));
            }
            reason.unwrap()
        })
    }

    #[test]
    fn a_drill_that_did_not_start_is_reported_until_another_has_ended() {
        let rejected =
            ObservedDrills { start_failure: Some("exceeded quota".to_owned()), ..finished_drill(10, None) };
        assert_eq!(
            reasons([finished_drill(10, None), rejected, finished_drill(10, None), finished_drill(20, None)]),
            ["AsExpected", "DrillNotStarted", "DrillNotStarted", "AsExpected"]
        );
    }

    #[test]
    fn neither_a_success_in_the_future_nor_an_earlier_one_hides_a_failure() {
        assert_eq!(
            reasons([
                finished_drill(1_000_000, None),
                finished_drill(20, Some("damaged")),
                finished_drill(10, None)
            ]),
            ["AsExpected", "DrillFailed", "DrillFailed"]
        );
    }
}
