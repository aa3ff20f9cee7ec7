//! Counts the resources of a cluster that have the condition `Degraded`. The cluster's own conditions do not
//! report them.

use super::{Sources, topics, users};
use crate::triggers::ClusterKey;
use ottla_connect::overview::ConnectSummary;
use serde::Serialize;
use std::collections::HashMap;

/// A count is `None` while it is unknown. Every client may see the counts, because they name no resource.
#[derive(Serialize)]
pub struct ResourceProblems {
    topics: Option<usize>,
    users: Option<usize>,
    connects: Option<usize>,
    connectors: Option<usize>,
}

/// Counts for one request.
pub struct ProblemCounter<'a> {
    sources: &'a Sources,
    /// The cache of users is not grouped by cluster, so it is read once for all clusters.
    users: Option<HashMap<ClusterKey, usize>>,
}

impl<'a> ProblemCounter<'a> {
    pub fn new(sources: &'a Sources) -> Self {
        Self { sources, users: users::problems_by_cluster(sources) }
    }

    pub fn count(&self, key: &ClusterKey, connects: &[ConnectSummary]) -> ResourceProblems {
        // Only the leader watches Kafka Connect.
        let connects = self.sources.context.writer.is_leading().is_ok().then_some(connects);
        ResourceProblems {
            topics: topics::count_problems(key, self.sources),
            users: self.users.as_ref().map(|counts| counts.get(key).copied().unwrap_or(0)),
            connects: connects.map(|all| all.iter().filter(|connect| connect.is_degraded()).count()),
            connectors: connects.map(|all| all.iter().map(ConnectSummary::degraded_connectors).sum()),
        }
    }
}
