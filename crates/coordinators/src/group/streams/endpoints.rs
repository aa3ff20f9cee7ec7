//! Maps interactive query endpoints to the partitions that they serve.

use ottla_quorum::MetadataImage;

use super::topology::inputs;
use super::{Endpoint, Role, StreamsGroup, Task, by_subtopology};
use crate::group::Str;

/// A member's endpoint, and the partitions whose state it hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Served {
    /// The interactive query endpoint of the member's process.
    pub endpoint: Endpoint,
    /// The partitions of active tasks, by topic.
    pub active: Vec<(Str, Vec<i32>)>,
    /// The partitions of standby and warm-up tasks, by topic.
    pub standby: Vec<(Str, Vec<i32>)>,
}

impl StreamsGroup {
    /// Returns an entry for each member that has an endpoint.
    pub(super) fn served(&self, image: &MetadataImage) -> Vec<Served> {
        let with_endpoint =
            self.members.iter().filter_map(|(id, member)| Some((id, member.endpoint.clone()?)));
        let served = |(id, endpoint)| {
            let current = self.current(id);
            let of = |role| self.partitions(current.assigned.keys(), role, image);
            Served {
                endpoint,
                active: of(Role::Active),
                standby: [of(Role::Standby), of(Role::Warmup)].concat(),
            }
        };

        with_endpoint.map(served).collect()
    }

    fn partitions<'a>(
        &self,
        tasks: impl Iterator<Item = &'a Task>,
        role: Role,
        image: &MetadataImage,
    ) -> Vec<(Str, Vec<i32>)> {
        let mut all = Vec::new();
        for (id, partitions) in by_subtopology(tasks, role) {
            let names = self.topology().and_then(|it| it.subtopology(&id)).into_iter().flat_map(inputs);
            for topic in names.filter_map(|name| image.topics.by_name(name)) {
                let there: Vec<_> =
                    partitions.iter().copied().filter(|it| topic.partitions.contains_key(it)).collect();
                all.extend((!there.is_empty()).then(|| (topic.name.clone(), there)));
            }
        }
        all
    }
}
