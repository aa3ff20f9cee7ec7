//! The history of rolling restarts by this process. It is only displayed in the web UI and affects no
//! decision.

use jiff::Timestamp;
use serde::Serialize;
use std::collections::VecDeque;

/// The number of rolling restarts kept per cluster.
const MAX_ROLLS: usize = 5;

/// The rolling restarts of a cluster, oldest first.
#[derive(Debug, Default)]
pub struct Rolls(VecDeque<Roll>);

/// One rolling restart: the node restarts of a single plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Roll {
    /// The changes applied, without duplicates.
    pub changes: Vec<String>,
    /// The restarts in order of their start, at most one per node.
    pub restarts: Vec<NodeDowntime>,
    /// Whether all restarted nodes are ready and no more restarts are planned.
    pub is_over: bool,
}

/// The downtime of one node during a restart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct NodeDowntime {
    /// The node's id.
    pub node: i32,
    /// The uid of the pod that was deleted.
    #[serde(skip)]
    pub uid: String,
    /// The time of the deletion, in ms since 1970.
    pub from: i64,
    /// When the replacement pod was first seen ready.
    pub until: Option<i64>,
}

impl Rolls {
    /// Records that a node's pod `uid` was deleted to apply `changes`.
    pub fn record_restart(&mut self, node: i32, uid: &str, changes: &[String], now: Timestamp) {
        let rolls = &mut self.0;
        if rolls.iter().flat_map(|roll| &roll.restarts).any(|restart| restart.uid == uid) {
            return;
        }

        if rolls
            .back()
            .is_none_or(|last| last.is_over || last.restarts.iter().any(|restart| restart.node == node))
        {
            rolls.drain(..rolls.len().saturating_sub(MAX_ROLLS - 1));
            rolls.push_back(Roll::default());
        }

        let Some(roll) = rolls.back_mut() else { return };
        let new_changes: Vec<_> =
            changes.iter().filter(|change| !roll.changes.contains(change)).cloned().collect();
        roll.changes.extend(new_changes);
        roll.restarts.push(NodeDowntime {
            node,
            uid: uid.to_owned(),
            from: now.as_millisecond(),
            until: None,
        });
    }

    /// Ends the downtimes for which `is_over` returns true. If no plan remains, a rolling restart ends with
    /// its last downtime.
    pub fn observe(&mut self, is_over: impl Fn(&NodeDowntime) -> bool, has_plan: bool, now: Timestamp) {
        let rolls = &mut self.0;
        let count = rolls.len();
        for (index, roll) in rolls.iter_mut().enumerate() {
            for downtime in
                roll.restarts.iter_mut().filter(|restart| restart.until.is_none() && is_over(restart))
            {
                downtime.until = Some(now.as_millisecond());
            }
            let continues = has_plan && index + 1 == count;
            roll.is_over |= !continues && roll.restarts.iter().all(|restart| restart.until.is_some());
        }
    }

    /// All remembered rolling restarts.
    pub fn newest_first(&self) -> Vec<Roll> {
        self.0.iter().rev().cloned().collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Timestamp {
        Timestamp::from_millisecond(ms).unwrap()
    }

    #[test]
    fn groups_the_restarts_of_one_plan_and_deduplicates_changes() {
        let mut rolls = Rolls::default();
        let image = ["image".to_owned()];

        rolls.record_restart(1, "a", &image, at(1));
        rolls.record_restart(1, "a", &image, at(2));
        rolls.observe(|_| false, false, at(3));
        rolls.observe(|_| true, true, at(4));
        rolls.record_restart(0, "b", &image, at(5));
        rolls.observe(|_| true, false, at(6));
        rolls.record_restart(2, "c", &[], at(7));

        let [last, first] = &rolls.newest_first()[..] else { panic!("not two rolls") };
        let times: Vec<_> =
            first.restarts.iter().map(|restart| (restart.node, restart.from, restart.until)).collect();
        assert_eq!(times, [(1, 1, Some(4)), (0, 5, Some(6))]);
        assert_eq!((&*first.changes, first.is_over, last.is_over), (&image[..], true, false));
    }

    #[test]
    fn repeated_restart_starts_a_new_roll_and_evicts_the_oldest() {
        let mut rolls = Rolls::default();
        (0..9).for_each(|count| rolls.record_restart(0, &count.to_string(), &[], at(count)));
        let start_times: Vec<_> = rolls.newest_first().iter().map(|roll| roll.restarts[0].from).collect();
        assert_eq!(start_times, [8, 7, 6, 5, 4]);
    }
}
