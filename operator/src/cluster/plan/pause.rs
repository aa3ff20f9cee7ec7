//! `spec.mode`: which StatefulSets are scaled down to pause a cluster, or up again to run it.
//!
//! Only their number of replicas changes, so every node comes back with the template that it had. All brokers
//! stop at once: one by one, the active controller would refuse them. Nodes that are only controllers stop
//! last, so that somebody records that the brokers have gone. No permit is asked for, as nobody is left who
//! would miss them.

use crate::cluster::{
    observe::{Observed, pod},
    spec::ValidatedCluster,
};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::ResourceExt;
use ottla_api::{
    cluster::Mode,
    ids::NodeId,
    names::{self, pool_and_id},
};
use std::collections::BTreeSet;

/// A StatefulSet that is to have another number of pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scale {
    /// Its name.
    pub name: String,
    /// The very set that was looked at, and no successor of it.
    pub uid: String,
    /// 0 or 1.
    pub replicas: i32,
}

/// The sets to scale now. Those `written` in the same pass run by that.
pub fn plan(cluster: &ValidatedCluster, observed: &Observed, written: &BTreeSet<NodeId>) -> Vec<Scale> {
    let sets = observed.stateful_sets.iter();
    match cluster.mode {
        Mode::Running => {
            let is_written =
                |set: &StatefulSet| pool_and_id(set).is_some_and(|(_, id)| written.contains(&id));
            let stopped = sets.filter(|set| replicas(set) != 1 && !is_written(set));
            stopped.filter_map(|set| scale(set, 1)).collect()
        }
        Mode::Paused => {
            let next = next_to_stop(observed);
            next.into_iter().filter_map(|set| scale(set, 0)).collect()
        }
    }
}

fn scale(set: &StatefulSet, replicas: i32) -> Option<Scale> {
    Some(Scale { name: set.name_any(), uid: set.uid()?, replicas })
}

/// How many pods a set is to have.
pub fn replicas(set: &StatefulSet) -> i32 {
    set.spec.as_ref().and_then(|s| s.replicas).unwrap_or(1)
}

/// Whether some have been stopped: the rest follows from that, and who is left may have no majority to answer
/// with.
pub fn has_begun(observed: &Observed) -> bool {
    observed.stateful_sets.iter().any(|set| replicas(set) == 0)
}

fn next_to_stop(observed: &Observed) -> Vec<&StatefulSet> {
    let (brokers, controllers): (Vec<_>, Vec<_>) =
        observed.stateful_sets.iter().partition(|set| pod::starts(set, names::BROKER));
    let running = |sets: &[&'_ StatefulSet]| sets.iter().any(|set| replicas(set) != 0);
    let is_stopping = |set: &&StatefulSet| replicas(set) == 0 && has_pod(set, observed);
    if running(&brokers) {
        return brokers.into_iter().filter(|set| replicas(set) != 0).collect();
    }
    if brokers.iter().chain(&controllers).any(is_stopping) {
        return Vec::new();
    }
    controllers.into_iter().filter(|set| replicas(set) != 0).collect()
}

/// One whose time to stop is over is not waited for: its machine does not answer.
fn has_pod(set: &StatefulSet, observed: &Observed) -> bool {
    let name = names::pod(&set.name_any());
    let is_overdue = |pod: &Pod| pod.metadata.deletion_timestamp.as_ref().is_some_and(|t| t.0 < observed.at);
    observed.pods.iter().any(|pod| pod.name_any() == name && !is_overdue(pod))
}

#[cfg(test)]
#[path = "pause_tests.rs"]
mod tests;
