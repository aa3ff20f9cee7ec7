//! The safety invariants that the simulation checks.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::{MetadataImage, Quorum, ReplicaKey};

/// Describes a violated invariant.
pub type Violation = String;

/// The history observed so far.
#[derive(Default)]
pub struct Model {
    /// The leader of each epoch.
    leaders: BTreeMap<i32, ReplicaKey>,
    /// The candidate that each voter voted for, by epoch.
    votes: BTreeMap<(ReplicaKey, i32), ReplicaKey>,
    /// Committed images by offset.
    committed: BTreeMap<i64, MetadataImage>,
    /// Names of topics that were acknowledged, by the offset of their last record.
    acked: BTreeMap<i64, String>,
    /// The number of successful elections.
    pub elections: u64,
}

impl Model {
    /// Records a granted vote, and checks that the voter has not voted differently in this epoch.
    pub fn record_vote(
        &mut self,
        voter: ReplicaKey,
        epoch: i32,
        candidate: ReplicaKey,
    ) -> Result<(), Violation> {
        let first_vote = *self.votes.entry((voter, epoch)).or_insert(candidate);
        ensure(first_vote == candidate, || {
            format!("{voter:?} votes in epoch {epoch} for {first_vote:?} and {candidate:?}")
        })
    }

    /// Records that a topic's creation was acknowledged to a client.
    pub fn record_ack(&mut self, name: String, offset: i64) {
        self.acked.insert(offset, name);
    }

    pub fn acked_count(&self) -> u64 {
        self.acked.len() as u64
    }

    /// Checks a node after an event. `previous_offset` is its committed offset at the previous check since it
    /// started. Returns the current committed offset.
    pub fn check(
        &mut self,
        replica: ReplicaKey,
        quorum: &Quorum,
        previous_offset: i64,
    ) -> Result<i64, Violation> {
        if quorum.is_leader() {
            let epoch = quorum.epoch();
            let first_leader = *self.leaders.entry(epoch).or_insert_with(|| {
                self.elections += 1;
                replica
            });
            ensure(first_leader == replica, || {
                format!("epoch {epoch} is led by {first_leader:?} and {replica:?}")
            })?;
        }

        self.check_committed(replica, quorum.committed_image(), previous_offset)
    }

    /// Checks an image that a node considers committed. `previous_offset` is its offset at the previous
    /// check.
    pub fn check_committed(
        &mut self,
        replica: ReplicaKey,
        image: &MetadataImage,
        previous_offset: i64,
    ) -> Result<i64, Violation> {
        let offset = image.offset();
        ensure(offset >= previous_offset, || {
            format!("{replica:?} went back from {previous_offset} to {offset}")
        })?;
        if offset > previous_offset {
            self.check_image(replica, image)?;
        }
        Ok(offset)
    }

    fn check_image(&mut self, replica: ReplicaKey, image: &MetadataImage) -> Result<(), Violation> {
        let offset = image.offset();
        let first_seen = self.committed.entry(offset).or_insert_with(|| image.clone());
        ensure(first_seen == image, || format!("{replica:?} has another image at {offset}"))?;

        let names: BTreeSet<&str> = image.topics.iter().map(|topic| &*topic.name).collect();
        for (acked_at, name) in self.acked.range(..=offset) {
            ensure(names.contains(&**name), || {
                format!("{replica:?} lost {name}, acknowledged at {acked_at}, in its image at {offset}")
            })?;
        }

        // No topic is ever deleted here, so a later image has all topics of an earlier one.
        if let Some((_, earlier)) = self.committed.range(..offset).next_back() {
            let lost = earlier.topics.iter().find(|topic| !names.contains(&*topic.name));
            ensure(lost.is_none(), || {
                format!("{replica:?} lost {:?} by {offset}", lost.map(|topic| topic.name.clone()))
            })?;
        }
        Ok(())
    }
}

pub fn ensure(condition: bool, violation: impl FnOnce() -> Violation) -> Result<(), Violation> {
    if condition { Ok(()) } else { Err(violation()) }
}
