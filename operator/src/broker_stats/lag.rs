//! Computes consumer lag from the coordinators' committed offsets and the leaders' end offsets.

use crate::context::stats::{Lag, Lags};
use ottla_client::admin::{CommittedOffsets, OffsetsReport};
use std::collections::BTreeMap;

/// The maximum number of groups listed.
const MAX_LISTED_GROUPS: usize = 50;

/// Combines the brokers' reports. `is_complete` is true if every ready broker responded.
pub fn combine(reports: Vec<OffsetsReport>, is_complete: bool) -> Lags {
    let is_partial = !is_complete || reports.iter().any(|report| report.is_partial);

    let mut top_groups = all_lags(reports);
    let count = top_groups.len();
    top_groups.sort_by_key(|group| std::cmp::Reverse(group.lag));
    top_groups.truncate(MAX_LISTED_GROUPS);
    Lags { count, top_groups, is_partial }
}

/// The lag of each group that has committed offsets. `None` if a report is partial.
pub fn by_group(mut reports: Vec<OffsetsReport>) -> Option<BTreeMap<String, i64>> {
    if reports.iter().any(|report| report.is_partial) {
        return None;
    }

    let has_committed =
        |group: &CommittedOffsets| group.offsets.values().flatten().any(|(_, offset)| *offset >= 0);
    for report in reports.iter_mut() {
        report.groups.retain(has_committed);
    }
    Some(all_lags(reports).into_iter().map(|group| (group.name, group.lag)).collect())
}

fn all_lags(reports: Vec<OffsetsReport>) -> Vec<Lag> {
    let mut end_offsets = BTreeMap::<String, BTreeMap<i32, i64>>::new();
    let mut groups = BTreeMap::new();
    for report in reports {
        for (topic, partitions) in report.ends {
            end_offsets.entry(topic).or_default().extend(partitions);
        }
        // Two brokers may report a group that moves between them.
        groups.extend(report.groups.into_iter().map(|offsets| (offsets.group.clone(), offsets)));
    }

    groups.into_values().map(|group| lag(group, &end_offsets)).collect()
}

fn lag(group: CommittedOffsets, end_offsets: &BTreeMap<String, BTreeMap<i32, i64>>) -> Lag {
    let topic_lag = |(topic, offsets): (String, Vec<(i32, i64)>)| {
        let partition_lags =
            offsets.iter().filter(|(_, offset)| *offset >= 0).filter_map(|(partition, offset)| {
                Some(end_offsets.get(&topic)?.get(partition)?.saturating_sub(*offset).max(0))
            });
        (partition_lags.fold(0, i64::saturating_add), topic)
    };

    let topics: Vec<_> = group.offsets.into_iter().map(topic_lag).collect();
    Lag {
        name: group.group,
        members: group.members,
        lag: topics.iter().map(|(lag, _)| *lag).fold(0, i64::saturating_add),
        topic: topics.into_iter().max().filter(|(lag, _)| *lag > 0).map(|(_, topic)| topic),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn combines_committed_and_end_offsets_from_different_brokers() {
        let group = |name, offsets| json!({"group": name, "members": 1, "offsets": offsets});
        let groups = [
            group("ahead", json!({"orders": [[0, 11], [1, -1]], "deleted": [[0, 1]]})),
            group("behind", json!({"orders": [[0, 9], [1, 15]], "bills": [[0, 0]]})),
        ];
        let reports = json!([
            {"ends": {"orders": [[0, 10]]}, "groups": groups, "isPartial": false},
            {"ends": {"orders": [[1, 20]], "bills": [[0, 3]]}, "groups": [groups[1]], "isPartial": false},
        ]);
        let lags = |is_complete| combine(serde_json::from_value(reports.clone()).unwrap(), is_complete);

        let complete_lags = lags(true);
        let top_groups: Vec<_> = complete_lags
            .top_groups
            .iter()
            .map(|group| (&*group.name, group.lag, group.topic.as_deref()))
            .collect();
        assert_eq!(top_groups, [("behind", 9, Some("orders")), ("ahead", 0, None)]);
        assert!(complete_lags.count == 2 && !complete_lags.is_partial && lags(false).is_partial);
    }

    #[test]
    fn a_lag_is_unknown_without_a_commit_or_from_a_partial_report() {
        let groups = json!([
            {"group": "new", "members": 1, "offsets": {"orders": [[0, -1]]}},
            {"group": "sink", "members": 1, "offsets": {"orders": [[0, 4]]}},
        ]);
        let lags = |is_partial: bool| {
            let reports = json!([{"ends": {"orders": [[0, 10]]}, "groups": groups, "isPartial": is_partial}]);
            by_group(serde_json::from_value(reports).unwrap())
        };
        assert_eq!((lags(false), lags(true)), (Some([("sink".to_owned(), 6)].into()), None));
    }
}
