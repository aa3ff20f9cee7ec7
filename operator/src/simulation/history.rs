//! Test scenarios (also called histories): sequences of user actions and faults, generated from a seed.

use super::{
    api::{CLUSTERS, CONFIG_MAPS, PODS, SECRETS, SERVICES, STATEFUL_SETS, TOPICS, USERS},
    listeners::Layout,
    refusals::RefusedChange,
    tiering::StoreStep,
};
use ottla_testkit::Rng;

/// Topics, users and nodes are given by index.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    Wait {
        seconds: u64,
    },
    /// Months pass without faults.
    Age {
        days: u64,
    },
    /// The faults stop, and the cluster must reach its spec, unless the spec itself prevents that.
    Settle,
    EditStatic,
    EditDynamic,
    /// Makes the spec invalid, or valid again.
    ToggleTypo,
    /// Sets a value that the CRD of a later release allows, and that this operator cannot parse.
    ToggleUnparsable,
    ToggleMissingImage,
    ToggleApproval,
    Approve,
    ToggleRolloutPause,
    /// Sets or removes the annotation that pauses reconciliation.
    PauseReconciliation(bool),
    EditListeners(Layout),
    ToggleHibernation,
    Scale(usize),
    RotateCa,
    Store(StoreStep),
    /// Applies a change that Kubernetes refuses or cannot carry out.
    Attempt(RefusedChange),
    /// Applies the spec from before the last attempt, and waits until the cluster is healthy.
    ApplyPreviousSpec,
    /// A new admission policy wants a pod label, and the spec adds it.
    RequirePodLabel,
    ApplyTopic(usize),
    DeleteTopic(usize),
    /// Sets `deletionPolicy: Retain` and deletes the resource right away.
    ReleaseTopic(usize),
    ApplyUser(usize),
    DeleteUser(usize),
    /// Removes the finalizer, as `kubectl replace` does.
    ReplaceUser(usize),
    /// Deletes the cluster, keeps its PVCs and applies it again.
    Reapply,
    /// Deletes the cluster and the users, and applies all but one user again.
    ReapplyWithoutUser(usize),
    /// Deletes the namespace and restores it with new UIDs, one object at a time, without one topic.
    RestoreWithoutTopic(usize),
    Crash {
        after_writes: usize,
        down_seconds: u64,
    },
    KillProcess(usize),
    /// Deletes a node's object of this kind.
    DeleteOfNode(&'static str, usize),
    LoseVolume {
        node: usize,
        is_wiped: bool,
    },
    DropWatches,
    StaleCache {
        kind: &'static str,
        seconds: u64,
    },
    RejectWrites {
        seconds: u64,
    },
    Partition {
        seconds: u64,
    },
}

/// Starts with a ready cluster that has all topics and, if it is secured, all users.
#[derive(Clone, Debug)]
pub struct History {
    pub replicas: usize,
    pub is_secured: bool,
    pub steps: Vec<Step>,
}

impl History {
    pub fn generate(seed: u64) -> Self {
        let rng = &mut Rng::new(seed);
        let replicas = if rng.one_in(3) { 1 } else { 3 };
        let is_secured = !rng.one_in(4);

        let mut steps = Vec::new();
        for _ in 0..3 + rng.below(6) {
            steps.extend(rng.one_in(2).then(|| fault(rng)));
            steps.extend(action(rng));
            let wait = Step::Wait { seconds: pick(rng, &[0, 1, 3, 10, 30, 60]) };
            steps.push(if rng.one_in(10) { Step::Settle } else { wait });
        }
        Self { replicas, is_secured, steps }
    }
}

pub fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.below(all.len())]
}

fn action(rng: &mut Rng) -> Vec<Step> {
    let index = rng.below(3);
    vec![match rng.below(23) {
        0..=2 => Step::EditStatic,
        3 => Step::EditDynamic,
        4 | 5 => Step::ToggleTypo,
        6 => Step::ToggleMissingImage,
        7 => Step::ToggleApproval,
        8 => Step::Approve,
        9 => Step::ToggleHibernation,
        10 => {
            let wait = Step::Wait { seconds: pick(rng, &[2, 60]) };
            return [&[Step::ToggleHibernation, wait][..], &action(rng), &[Step::ToggleHibernation]].concat();
        }
        11 | 12 => Step::Scale(pick(rng, &[3, 3, 4, 5])),
        13 => Step::RotateCa,
        14 => Step::ApplyTopic(index),
        15 => Step::DeleteTopic(index),
        16 => Step::ApplyUser(index),
        17 => Step::DeleteUser(index),
        18 => Step::Reapply,
        19 => Step::ReapplyWithoutUser(index),
        20 => Step::RestoreWithoutTopic(index),
        21 => Step::ReleaseTopic(index),
        _ => Step::Age { days: pick(rng, &[75, 100]) },
    }]
}

pub fn fault(rng: &mut Rng) -> Step {
    let node = rng.below(3);
    let seconds = pick(rng, &[2, 10, 40]);
    match rng.below(11) {
        0 => Step::Crash { after_writes: 0, down_seconds: seconds },
        1..=3 => Step::Crash { after_writes: 1 + rng.below(12), down_seconds: seconds },
        4 => Step::KillProcess(node),
        5 => {
            Step::DeleteOfNode(pick(rng, &[PODS, PODS, STATEFUL_SETS, CONFIG_MAPS, SERVICES, SECRETS]), node)
        }
        6 => Step::LoseVolume { node, is_wiped: rng.one_in(2) },
        7 => Step::DropWatches,
        8 => Step::StaleCache { kind: pick(rng, &[CLUSTERS, TOPICS, USERS, PODS, SECRETS]), seconds },
        9 => Step::RejectWrites { seconds },
        _ => Step::Partition { seconds },
    }
}
