//! Generates and shrinks combined histories: random test scenarios that mix many features. An action that is
//! not applicable is a no-op, so any subsequence of a history is valid too.

use super::resource::{
    Resource::{self, *},
    TOPIC_OWNERS,
};
use crate::simulation::history::pick;
use ottla_testkit::Rng;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A scenario starts with a converged cluster that has a backup and two tenants (teams), and ends once the
/// cluster has converged again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CombinedScenario {
    /// Seeds the simulation's timing.
    pub seed: u64,
    pub origin: Origin,
    pub has_gateway: bool,
    pub actions: Vec<Action>,
}

/// How the cluster is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    OneNode,
    ThreeNodes,
    /// Migrated from Strimzi. With `withdraws`, a user and an ACL are deleted in Strimzi during the
    /// migration.
    Adopted {
        withdraws: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Commit(Edit),
    /// The GitOps tool applies and prunes. `order` seeds the order, and `pause` is the seconds per object.
    Apply {
        order: u64,
        pause: u64,
    },
    /// In seconds.
    Wait(u64),
    /// Stops the faults and waits for convergence on the last commit, unless the cluster is lost or
    /// hibernated.
    Settle,
    Inject(Fault),
    /// A copy-paste mistake: adds a duplicate of a resource, and waits until it is rejected.
    Paste(Resource),
    /// A faulty commit prunes all `KafkaTopic`s in this resource's namespace.
    PruneTopics(Resource),
    /// Creates a `KafkaTopic` with `spec.restore` by hand. If that fails, the GitOps tool prunes it later.
    Undelete(Resource),
    /// Sets `parentRefs` to a nonexistent Gateway until the next `Settle`.
    MistypeParent,
    /// Deletes a tenant's namespace, and recreates it empty.
    LoseTeamNamespace(Resource),
    /// `kubectl ottla backup export`.
    Export,
    /// Deletes the cluster's namespace, after exporting its manifests if there is no export. The GitOps tool
    /// then stops syncing that namespace.
    LoseNamespace,
    /// The same without an export, so that the restore has only the backup's definition.
    LoseNamespaceAndExports,
    /// The GitOps tool resumes before the restore, so it will create the cluster without `spec.restore`.
    ResumeGitOps,
    /// `kubectl ottla restore cluster`.
    Restore,
    /// `kubectl create` of the export. Acts as `Restore` if GitOps has recreated the cluster.
    RestoreByCreate,
}

/// A change in Git.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    Add(Resource),
    Remove(Resource),
    /// Adds or removes a user's Write ACL.
    ToggleWrite(Resource),
    /// Adds or removes another tenant in a topic's `spec.readers`.
    ToggleSharing,
    ChangeRetention(Resource),
    ToggleReplicasTypo,
    ToggleExtraBroker,
    ToggleBalancing,
    ToggleHibernation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    Crash { after_writes: usize, seconds: u64 },
    StaleCache { kind_of: Resource, seconds: u64 },
    RejectWrites { seconds: u64 },
    Partition { seconds: u64 },
    DropWatches,
    KillBroker,
}

impl CombinedScenario {
    pub fn generate(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        // Most of the CPU time goes into starting nodes, which ownership and access hardly depend on.
        let origin = match rng.below(40) {
            0 => Origin::Adopted { withdraws: rng.one_in(2) },
            1 | 2 => Origin::ThreeNodes,
            _ => Origin::OneNode,
        };
        let has_gateway = rng.one_in(5);
        let disasters = pick(&mut rng, &[0, 1, 1, 1, 1, 1, 1, 2]);

        let mut generator = Generator { rng, has_gateway, absent: [RedNew].into(), actions: Vec::new() };
        generator.random_activity();
        generator.repeat_up_to(3, Generator::random_activity);
        for _ in 0..disasters {
            generator.disaster_recovery();
        }
        Self { seed, origin, has_gateway, actions: generator.actions }
    }

    /// Removes every action and feature that is not needed to reproduce the failure.
    pub fn shrink(mut self, fails: impl Fn(&Self) -> bool) -> Self {
        let simplify = |history: &mut Self, change: &dyn Fn(&mut Self)| {
            let mut simpler = history.clone();
            change(&mut simpler);
            if simpler != *history && fails(&simpler) {
                *history = simpler;
            }
        };
        simplify(&mut self, &|history: &mut Self| history.origin = Origin::OneNode);
        simplify(&mut self, &|history: &mut Self| history.has_gateway = false);

        loop {
            let length = self.actions.len();
            for index in (0..length).rev() {
                simplify(&mut self, &|history: &mut Self| _ = history.actions.remove(index));
            }
            if self.actions.len() == length {
                return self;
            }
        }
    }
}

struct Generator {
    rng: Rng,
    has_gateway: bool,
    /// The resources that are probably not in Git.
    absent: BTreeSet<Resource>,
    actions: Vec<Action>,
}

impl Generator {
    fn repeat_up_to(&mut self, count: usize, generate: fn(&mut Self)) {
        for _ in 0..self.rng.below(count + 1) {
            generate(self);
        }
    }

    fn push_one_of(&mut self, actions: &[Action]) {
        self.actions.push(pick(&mut self.rng, actions));
    }

    fn random_activity(&mut self) {
        match self.rng.below(24) {
            0..=4 => self.push_one_of(&[Ads, LedgerCopy, RedACopy, AdaCopy].map(Action::Paste)),
            5 | 6 => self.accidental_prune(),
            7 => self.undelete(),
            8 => self.hibernation(),
            9 | 10 => self.scaling(),
            11..=13 if self.has_gateway => self.actions.push(Action::MistypeParent),
            _ => self.change(),
        }
    }

    fn disaster_recovery(&mut self) {
        self.actions.push(Action::Export);
        self.repeat_up_to(2, Self::random_activity);
        self.push_one_of(&[Action::Settle, Action::Settle, Action::Wait(1)]);
        self.maybe_fault();
        self.push_one_of(&[Action::LoseNamespace, Action::LoseNamespaceAndExports]);
        self.repeat_up_to(2, Self::change);

        if self.rng.one_in(4) {
            self.actions.push(Action::ResumeGitOps);
            self.apply();
            self.push_one_of(&[2, 30].map(Action::Wait));
            self.repeat_up_to(1, Self::change);
        }

        self.maybe_fault();
        self.push_one_of(&[Action::Restore, Action::Restore, Action::RestoreByCreate]);
        self.push_one_of(&[0, 5, 30].map(Action::Wait));
        self.apply();
        self.repeat_up_to(2, Self::random_activity);
    }

    /// A change to tenants, topics or users, which is also possible while the cluster is down.
    fn change(&mut self) {
        self.maybe_fault();
        if self.rng.one_in(10) {
            self.push_one_of(&[Red, Red, Blue].map(Action::LoseTeamNamespace));
        }

        for _ in 0..=self.rng.below(2) {
            let edit = self.edit();
            self.actions.push(Action::Commit(edit));
        }
        self.apply();
        self.push_one_of(&[Action::Wait(0), Action::Wait(1), Action::Wait(10), Action::Settle]);
    }

    /// Never removes a topic or user that can have a duplicate, because the duplicate could then legitimately
    /// take over its name.
    fn edit(&mut self) -> Edit {
        let rng = &mut self.rng;
        match rng.below(16) {
            0 | 1 => Edit::ToggleWrite(pick(rng, &[Ada, Bob, RedApp, RedNew])),
            2 | 3 => Edit::ChangeRetention(pick(rng, &TOPIC_OWNERS)),
            4 => Edit::ToggleSharing,
            5 => Edit::Remove(pick(rng, &[Ads, LedgerCopy, RedACopy, AdaCopy])),
            6 => Edit::Add(pick(rng, &[Ledger, RedA])),
            7 | 8 => self.add_or_remove(&[Red, Red, Blue]),
            9 => self.add_or_remove(&[Orders, RedB]),
            _ => self.add_or_remove(&[Bob, RedApp, RedJob, RedNew, RedNew, BlueReader]),
        }
    }

    fn add_or_remove(&mut self, resources: &[Resource]) -> Edit {
        let resource = pick(&mut self.rng, resources);
        if self.absent.remove(&resource) {
            return Edit::Add(resource);
        }
        self.absent.insert(resource);
        Edit::Remove(resource)
    }

    fn accidental_prune(&mut self) {
        let topics = pick(&mut self.rng, &[[Ledger, Orders], [RedA, RedB]]);
        self.actions.push(Action::PruneTopics(topics[0]));
        self.absent.extend(topics);

        if self.rng.one_in(2) {
            self.push_one_of(&topics.map(Action::Undelete));
        }
    }

    fn undelete(&mut self) {
        let topic = pick(&mut self.rng, &[Orders, RedB]);
        self.actions.extend([Action::Commit(Edit::Remove(topic)), Action::Undelete(topic)]);
    }

    fn hibernation(&mut self) {
        self.actions.push(Action::Commit(Edit::ToggleHibernation));
        self.apply();
        self.push_one_of(&[2, 20].map(Action::Wait));
        self.repeat_up_to(1, Self::change);

        if self.rng.one_in(2) {
            self.actions.push(Action::Commit(Edit::ToggleHibernation));
            self.apply();
        }
    }

    fn scaling(&mut self) {
        for edit in [Edit::ToggleReplicasTypo, Edit::ToggleBalancing] {
            if self.rng.one_in(2) {
                self.actions.push(Action::Commit(edit));
            }
        }

        self.actions.push(Action::Commit(Edit::ToggleExtraBroker));
        if self.rng.one_in(2) {
            self.actions.extend([Action::Settle, Action::Commit(Edit::ToggleExtraBroker)]);
        }
        self.apply();
    }

    fn apply(&mut self) {
        let order = self.rng.next_u64() % 100;
        self.push_one_of(&[0, 0, 1, 4].map(|pause| Action::Apply { order, pause }));
    }

    fn maybe_fault(&mut self) {
        let rng = &mut self.rng;
        let seconds = pick(rng, &[2, 10, 30]);
        let fault = match rng.below(40) {
            0 => Fault::Crash { after_writes: 0, seconds },
            1..=3 => Fault::Crash { after_writes: 1 + rng.below(12), seconds },
            4 | 5 => Fault::StaleCache { kind_of: pick(rng, &[Red, Ledger, Ada]), seconds },
            6 => Fault::RejectWrites { seconds },
            7 => Fault::Partition { seconds },
            8 => Fault::DropWatches,
            9 => Fault::KillBroker,
            _ => return,
        };
        self.actions.push(Action::Inject(fault));
    }
}
