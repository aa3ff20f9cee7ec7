//! Proves that the invariants can fail: with a bug injected, the random search finds it.

use super::{
    history::{History, Step},
    listeners::{self, Layout},
    refusals::{self, RefusedChange},
    run,
};
use crate::fault_injection::Bug;

/// Seeds that a search may try.
const SEEDS: u64 = 1000;

/// Runs random test scenarios (histories) until one violates an invariant with the `expected` message. To
/// save time, it skips scenarios that cannot trigger the bug.
fn assert_found(bug: Bug, expected: &str, can_trigger: impl Fn(&History) -> bool) {
    assert_found_in(History::generate, bug, expected, can_trigger);
}

fn assert_found_in(
    generate: fn(u64) -> History,
    bug: Bug,
    expected: &str,
    can_trigger: impl Fn(&History) -> bool,
) {
    let candidates =
        (0..SEEDS).map(|seed| (seed, generate(seed))).filter(|(_, history)| can_trigger(history));
    for (seed, history) in candidates {
        let failure = run(seed, &history, Some(bug)).err().unwrap_or_default();
        let violation = failure.lines().next().unwrap_or("passes");
        println!("{bug:?}, seed {seed}: {violation}");
        if violation.contains(expected) {
            return;
        }
    }

    panic!("no history finds {bug:?}");
}

/// Whether a history has steps that match the patterns, in this order.
macro_rules! has {
    ($history:expr, $($step:pat),+) => {{
        let mut steps = $history.steps.iter();
        $(steps.any(|step| matches!(step, $step)))&&+
    }};
}

#[test]
fn the_search_finds_a_topic_that_a_restore_deletes() {
    assert_found(Bug::RestoreDeletesTopic, "1: topic", |history| has!(history, Step::RestoreWithoutTopic(_)));
}

#[test]
fn the_search_finds_an_operator_that_is_stuck_after_a_restart() {
    assert_found(Bug::CertificateLoadedLate, "ConfigurationUnchecked", |history| {
        let edits_while_down =
            |pair: &[Step]| matches!(pair, [Step::Crash { after_writes: 0, .. }, Step::EditStatic]);
        history.is_secured && history.steps.windows(2).any(edits_while_down)
    });
}

#[test]
fn the_search_finds_certificates_that_expire_under_an_invalid_spec() {
    assert_found(Bug::InvalidSpecStopsRenewal, "3: the certificate", |history| {
        let toggles = history.steps.iter().filter(|step| matches!(step, Step::ToggleTypo)).count();
        toggles == 1 && has!(history, Step::ToggleTypo, Step::Age { days: 90.. })
    });
}

#[test]
fn the_search_finds_a_replaced_ca() {
    assert_found(Bug::CaDeletedWithCluster, "1: the key", |history| has!(history, Step::Reapply));
}

#[test]
fn the_search_finds_a_deleted_user_that_keeps_access() {
    assert_found(Bug::DeletedUserForgotten, "3: the deleted user", |history| {
        history.is_secured && has!(history, Step::ReapplyWithoutUser(_))
    });
}

#[test]
fn the_search_finds_defaults_that_ignore_scaling() {
    assert_found(Bug::DefaultsIgnoreScaling, "default replication factor", |history| {
        history.replicas == 1 && has!(history, Step::Scale(_), Step::Settle)
    });
}

#[test]
fn the_search_finds_a_ready_cluster_without_brokers() {
    assert_found(Bug::ReadyWithoutBrokers, "4: Ready", |history| {
        history.replicas > 1
            && has!(history, Step::ToggleHibernation, Step::EditStatic, Step::ToggleHibernation)
    });
}

#[test]
fn the_search_finds_a_node_port_that_leads_to_a_plaintext_listener() {
    assert_found_in(listeners::generate, Bug::ServiceTargetsPortNumber, "from outside to plain", |history| {
        has!(history, Step::EditListeners(Layout::TakenOver))
    });
}

#[test]
fn the_search_finds_an_unsafe_restart() {
    assert_found(Bug::UncheckedRestart, "2: the operator stops", |history| {
        history.replicas > 1 && has!(history, Step::EditStatic)
    });
}

#[test]
fn the_search_finds_a_revert_that_leaves_a_broker_down() {
    assert_found_in(refusals::generate, Bug::UnusedVolumeHoldsData, "11: after the revert", |history| {
        has!(history, Step::Attempt(RefusedChange::VolumeThatNeverBinds))
    });
}

#[test]
fn the_search_finds_a_refused_pod_that_is_not_reported() {
    assert_found_in(refusals::generate, Bug::RefusedPodCountsAsStarting, "12: pod", |history| {
        let is_refused =
            has!(history, Step::Attempt(RefusedChange::MemoryOverQuota), Step::Wait { seconds: 200 });
        history.replicas > 1 && is_refused
    });
}
