//! Missed heartbeats that fence a broker before its session expires.

use std::collections::BTreeSet;

use super::*;

/// Thirty brokers with staggered heartbeats. Those below `silent` send none from 5 s on. With `commit_at`,
/// the responses to their last ones wait until then. Returns how many are fenced by `end`.
fn fenced(silent: i32, commit_at: Option<i64>, end: i64) -> usize {
    let mut brokers = Brokers::new(9_000);
    let mut fenced = BTreeSet::new();
    for now in 0..end {
        for id in (0..30).filter(|id| now % 500 == i64::from(*id) * 16 && (*id >= silent || now < 5_000)) {
            brokers.heartbeat(id, 1, 0, now);
            if id < silent && now >= 4_500 && commit_at.is_some() {
                brokers.await_commit(id, 1);
            }
        }
        if now % 100 == 0 {
            brokers.committed(commit_at.is_some_and(|at| at <= now).into(), now);
            fenced.extend(brokers.expired(now));
        }
    }
    fenced.len()
}

#[test]
fn a_minority_is_fenced_early_and_a_majority_at_the_end_of_its_sessions() {
    assert_eq!([1, 14, 20, 30].map(|silent| fenced(silent, None, 8_000)), [1, 14, 0, 0]);
    assert_eq!(fenced(30, None, 14_200), 30);
}

#[test]
fn silence_begins_when_the_last_heartbeat_is_answered() {
    assert_eq!([10_000, 10_700].map(|end| fenced(5, Some(7_900), end)), [0, 5]);
}
