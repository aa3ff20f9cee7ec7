//! The `range` assignor: each subscriber gets a contiguous range of each topic's partitions.

use super::{MemberSpec, Topic};
use crate::group::modern::Partitions;

pub(super) fn assign(members: &[MemberSpec], topics: &[Topic]) -> Vec<Partitions> {
    // Static members come first, sorted by instance ID, so that they keep their ranges when their member IDs
    // change.
    let rank = |index: &usize| {
        let instance_id = members.get(*index).and_then(|spec| spec.member.instance_id.as_ref());
        (instance_id.is_none(), instance_id, *index)
    };

    let mut targets = vec![Partitions::new(); members.len()];
    for topic in topics {
        let mut order = topic.subscribers.clone();
        order.sort_by_key(rank);

        let mut unassigned = 0..topic.partitions;
        for (position, index) in order.iter().enumerate() {
            let quota = unassigned.len().div_ceil(order.len() - position);
            if let Some(target) = targets.get_mut(*index) {
                target.extend(unassigned.by_ref().take(quota).map(|partition| (topic.id, partition)));
            }
        }
    }
    targets
}
