//! The `range` assignor: each subscriber gets a contiguous range of each topic's partitions.

use super::{Candidate, Topic};
use crate::group::modern::Partitions;

pub(super) fn assign(members: &[Candidate], topics: &[Topic]) -> Vec<Partitions> {
    // Static members come first, sorted by instance ID, so that they keep their ranges when their member IDs
    // change.
    let rank = |place: &usize| {
        let instance_id = members.get(*place).and_then(|it| it.member.instance_id.as_ref());
        (instance_id.is_none(), instance_id, *place)
    };

    let mut targets = vec![Partitions::new(); members.len()];
    for topic in topics {
        let mut order = topic.subscribers.clone();
        order.sort_by_key(rank);

        let mut rest = 0..topic.partitions;
        for (served, place) in order.iter().enumerate() {
            let share = rest.len().div_ceil(order.len() - served);
            if let Some(target) = targets.get_mut(*place) {
                target.extend(rest.by_ref().take(share).map(|partition| (topic.id, partition)));
            }
        }
    }
    targets
}
