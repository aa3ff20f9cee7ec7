//! Tests of the leader's ISR and high watermark tracking.

use std::sync::Arc;

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::MetadataImage;
use ottla_wire::Uuid;
use ottla_wire::records::metadata::{BrokerRegistrationChangeRecord, RegisterBrokerRecord};

use super::*;

const MAX_LAG_MS: i64 = 30_000;

fn leadership(isr: &[i32], min_isr: usize, partition_epoch: i32) -> Leadership {
    Leadership {
        leader: 1,
        is_leader: true,
        epoch: 5,
        partition_epoch,
        isr: isr.to_vec(),
        elr: Vec::new(),
        replicas: vec![1, 2, 3],
        adding_replicas: 0,
        min_isr,
        durable_acks: false,
        throttled: crate::partition::Throttled::default(),
    }
}

/// Brokers 1 to 4, each with a broker epoch of 100 times its ID.
fn cluster() -> MetadataImage {
    let mut image = MetadataImage::empty("cluster".into());
    for id in 1..=4 {
        let broker_epoch = i64::from(id) * 100;
        let incarnation_id = Uuid::from_bytes([1; 16]);
        let record = RegisterBrokerRecord {
            broker_id: id,
            broker_epoch,
            incarnation_id,
            fenced: false,
            ..Default::default()
        };
        image.apply(&MetadataRecord::from(record)).unwrap();
    }
    image
}

fn fence(image: &mut MetadataImage, id: i32) {
    set_fenced(image, id, 1);
}

/// 1 fences the broker, and -1 unfences it.
fn set_fenced(image: &mut MetadataImage, id: i32, fenced: i8) {
    let record = BrokerRegistrationChangeRecord {
        broker_id: id,
        broker_epoch: i64::from(id) * 100,
        fenced,
        ..Default::default()
    };
    image.apply(&MetadataRecord::from(record)).unwrap();
}

/// A leader that was elected at offset 100 and whose log now ends at 110.
struct LeaderFixture {
    image: MetadataImage,
    replicas: Replicas,
    high_watermark: Offset,
    now: Millis,
    end: Offset,
}

impl LeaderFixture {
    fn new(isr: &[i32], min_isr: usize) -> Self {
        let replicas = Replicas::new(1, &leadership(isr, min_isr, 7), Offset(100), Millis(0));
        Self { image: cluster(), replicas, high_watermark: Offset(95), now: Millis(0), end: Offset(110) }
    }

    fn fetch(&mut self, replica: i32, offset: i64) -> Result<Option<IsrProposal>, FollowerError> {
        self.fetch_as(replica, i64::from(replica) * 100, offset)
    }

    fn fetch_as(
        &mut self,
        replica: i32,
        broker_epoch: i64,
        offset: i64,
    ) -> Result<Option<IsrProposal>, FollowerError> {
        let offset = Offset(offset);
        let log_start = Offset(i64::from(replica));
        let fetch = FollowerFetch { replica, broker_epoch, offset, log_start, at: self.now };
        self.replicas.record_fetch(&fetch, self.end, self.high_watermark, &self.image.cluster)
    }

    fn try_idle(&mut self, replica: i32, offset: i64, session: &LastFetchTime) -> bool {
        let offset = Offset(offset);
        let log_start = Offset(i64::from(replica));
        let broker_epoch = i64::from(replica) * 100;
        let fetch = FollowerFetch { replica, broker_epoch, offset, log_start, at: self.now };
        self.replicas.try_idle(&fetch, session, self.end)
    }

    /// Advances the high watermark as far as possible, and returns it.
    fn high_watermark(&mut self) -> i64 {
        let leader_end = LeaderEnd { log: self.end, acked: self.end };
        let at = self.replicas.high_watermark(leader_end, self.now, MAX_LAG_MS, &self.image.cluster);
        self.high_watermark = self.high_watermark.max(at.unwrap_or(Offset::ZERO));
        self.high_watermark.0
    }

    fn shrink(&mut self) -> Option<IsrProposal> {
        self.replicas.shrink(self.end, self.now, MAX_LAG_MS)
    }
}

fn members(proposal: &IsrProposal) -> Vec<i32> {
    proposal.isr.iter().map(|(id, _)| *id).collect()
}

#[test]
fn the_high_watermark_follows_the_slowest_in_sync_replica() {
    let mut world = LeaderFixture::new(&[1, 2, 3], 2);
    assert_eq!(world.high_watermark(), 95, "no follower has fetched yet");
    world.fetch(2, 110).unwrap();
    assert_eq!(world.high_watermark(), 95);
    world.fetch(3, 104).unwrap();
    assert_eq!(world.high_watermark(), 104);
    world.fetch(3, 110).unwrap();
    assert_eq!(world.high_watermark(), 110);
}

#[test]
fn only_a_recorded_fetch_of_an_in_sync_follower_at_the_log_end_is_idle() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    assert!(!world.try_idle(2, 110, &LastFetchTime::default()), "not recorded");
    for (replica, offset, is_idle) in [(2, 105, false), (2, 110, true), (3, 110, false)] {
        world.fetch(replica, offset).unwrap();
        assert_eq!(
            world.try_idle(replica, offset, &LastFetchTime::default()),
            is_idle,
            "{replica} at {offset}"
        );
    }
}

#[test]
fn the_lag_of_an_idle_follower_counts_from_its_sessions_last_request_before_the_append() {
    for lags_from in [0, 400, 10 * MAX_LAG_MS] {
        let mut world = LeaderFixture::new(&[1, 2], 1);
        let session = LastFetchTime::default();
        world.fetch(2, 110).unwrap();
        assert!(world.try_idle(2, 110, &session));

        session.set(Millis(lags_from));
        (world.end, world.now) = (Offset(120), Millis(lags_from));
        assert!(world.shrink().is_none(), "between the append and on_append");

        world.replicas.on_append();
        session.set(Millis(lags_from + 50));
        world.replicas.on_append();
        world.now = Millis(lags_from + MAX_LAG_MS);
        assert!(world.shrink().is_none());

        world.now = world.now.plus(1);
        assert_eq!(members(&world.shrink().unwrap()), [1]);
    }
}

#[test]
fn a_stuck_follower_is_removed_from_the_isr() {
    for (sent, progress, leaves) in [(true, 0, true), (false, 0, false), (true, 1, false)] {
        let mut world = LeaderFixture::new(&[1, 2, 3], 2);
        for replica in [2, 3] {
            world.fetch(replica, 110).unwrap();
        }
        assert_eq!(world.high_watermark(), 110);

        world.end = Offset(120);
        world.fetch(3, 120).unwrap();
        assert_eq!(world.fetch(2, 110).unwrap(), None);

        let mut proposal = None;
        for round in 1..=3 {
            world.now = world.now.plus(600);
            assert_eq!(proposal, None);
            proposal = world.fetch(2, 110 + round * progress).unwrap();
            assert_eq!(world.replicas.is_repeating_fetch(2), progress == 0);
            if sent {
                world.replicas.record_resend(2);
            }
        }

        assert_eq!(proposal.as_ref().map(members), leaves.then(|| vec![1, 3]));
        assert_eq!(world.high_watermark(), 110 + 3 * progress, "it still counts");

        let Some(proposal) = proposal else { continue };
        let accepted = ProposalOutcome::Accepted { leader_epoch: 5, partition_epoch: 8, isr: vec![1, 3] };
        assert_eq!(world.replicas.complete_proposal(proposal.version, accepted), None);
        world.replicas.update(&leadership(&[1, 3], 2, 8), world.now);
        assert_eq!(world.high_watermark(), 120);

        assert_eq!(world.fetch(2, 110).unwrap(), None);
        let expansion = world.fetch(2, 120).unwrap().expect("the follower has recovered");
        assert_eq!(members(&expansion), [1, 3, 2]);
    }
}

#[test]
fn the_leaders_flushed_offset_limits_the_high_watermark() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    world.fetch(2, 110).unwrap();
    let leader_end = LeaderEnd { log: Offset(110), acked: Offset(101) };
    let at = world.replicas.high_watermark(leader_end, world.now, MAX_LAG_MS, &world.image.cluster);
    assert_eq!(at, Some(Offset(101)));
}

#[test]
fn the_high_watermark_does_not_advance_below_min_isr() {
    let mut world = LeaderFixture::new(&[1], 2);
    assert_eq!(world.high_watermark(), 95);

    let proposal = world.fetch(2, 110).unwrap().expect("it has caught up");
    assert_eq!(world.high_watermark(), 95, "a pending member does not count toward the minimum");

    let accepted = ProposalOutcome::Accepted { leader_epoch: 5, partition_epoch: 8, isr: vec![1, 2] };
    assert_eq!(world.replicas.complete_proposal(proposal.version, accepted), None);
    assert_eq!(world.high_watermark(), 110);
}

#[test]
fn a_follower_at_the_epoch_start_offset_is_proposed_once() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    assert_eq!(world.fetch(3, 98).unwrap(), None, "below the epoch start offset");
    let proposal = world.fetch(3, 100).unwrap().expect("caught up to the high watermark and the epoch start");
    assert_eq!(proposal.isr, [(1, -1), (2, -1), (3, 300)]);
    assert_eq!((proposal.leader_epoch, proposal.partition_epoch), (5, 7));
    assert_eq!(world.fetch(3, 110).unwrap(), None, "one at a time");
}

#[test]
fn a_pending_isr_member_limits_the_high_watermark() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    world.fetch(2, 110).unwrap();
    world.fetch(3, 100).unwrap().expect("a proposal");
    assert_eq!(world.high_watermark(), 100, "the controller may have added it already");
}

#[test]
fn a_rejected_expansion_is_rolled_back_and_proposed_again() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    let first = world.fetch(3, 110).unwrap().expect("a proposal");
    assert_eq!(world.replicas.complete_proposal(first.version, ProposalOutcome::Rejected), None);
    assert_eq!(world.replicas.maximal_isr_len(), 2);

    let second = world.fetch(3, 110).unwrap().expect("again");
    assert!(second.version > first.version);

    assert_eq!(world.replicas.complete_proposal(first.version, ProposalOutcome::Rejected), None);
    assert_eq!(world.replicas.maximal_isr_len(), 3, "a response to an older proposal is ignored");
}

#[test]
fn ignores_a_response_from_an_earlier_leader_epoch() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    let earlier = world.fetch(3, 110).unwrap().expect("a proposal");

    let reelected = Leadership { epoch: 6, ..leadership(&[1, 2], 1, 9) };
    world.replicas = Replicas::new(1, &reelected, Offset(110), world.now);
    let current = world.fetch(3, 110).unwrap().expect("a proposal");
    assert_ne!(earlier.version, current.version);

    assert_eq!(world.replicas.complete_proposal(earlier.version, ProposalOutcome::Rejected), None);
    assert_eq!(world.replicas.maximal_isr_len(), 3, "it may be accepted yet");
}

#[test]
fn a_retriable_proposal_is_resent_and_a_stale_one_waits_for_metadata() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    let proposal = world.fetch(3, 110).unwrap().expect("a proposal");
    assert_eq!(
        world.replicas.complete_proposal(proposal.version, ProposalOutcome::Retry),
        Some(proposal.clone())
    );
    assert_eq!(world.replicas.complete_proposal(proposal.version, ProposalOutcome::Stale), None);
    assert_eq!(world.fetch(3, 110).unwrap(), None, "still pending");
    assert_eq!(world.replicas.maximal_isr_len(), 3);

    world.replicas.update(&leadership(&[1, 2], 1, 7), world.now);
    assert_eq!(world.replicas.maximal_isr_len(), 3, "the metadata is not newer");
    world.replicas.update(&leadership(&[1, 2], 1, 8), world.now);
    assert_eq!(world.replicas.maximal_isr_len(), 2);
    assert!(world.fetch(3, 110).unwrap().is_some());
}

#[test]
fn stale_metadata_does_not_revert_an_accepted_isr() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    let proposal = world.fetch(3, 110).unwrap().expect("a proposal");
    let accepted = ProposalOutcome::Accepted { leader_epoch: 5, partition_epoch: 8, isr: vec![1, 2, 3] };
    world.replicas.complete_proposal(proposal.version, accepted);

    world.replicas.update(&leadership(&[1, 2], 1, 7), world.now);
    assert_eq!(world.replicas.isr(), [1, 2, 3]);
}

#[test]
fn an_ineligible_broker_is_neither_proposed_nor_waited_for() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    world.fetch(2, 110).unwrap();
    fence(&mut world.image, 3);
    assert_eq!(world.fetch(3, 105).unwrap(), None, "it is fenced");
    assert_eq!(world.high_watermark(), 110);

    let mut world = LeaderFixture::new(&[1, 2], 1);
    assert_eq!(world.fetch_as(3, 299, 110).unwrap(), None, "stale broker epoch");
}

#[test]
fn a_caught_up_replica_outside_the_isr_limits_the_high_watermark() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    world.fetch(2, 110).unwrap();
    assert_eq!(world.fetch(3, 99).unwrap(), None);
    assert_eq!(world.high_watermark(), 110, "replica 3 has never caught up");

    let mut world = LeaderFixture::new(&[1, 2], 1);
    world.end = Offset(99);
    assert_eq!(world.fetch(3, 99).unwrap(), None, "not at the epoch start offset yet");
    world.end = Offset(110);
    world.fetch(2, 110).unwrap();
    assert_eq!(world.high_watermark(), 99, "it was caught up a moment ago");
}

#[test]
fn a_returning_replica_does_not_limit_the_high_watermark_until_it_catches_up() {
    let mut world = LeaderFixture::new(&[1, 2, 3], 1);
    for replica in [2, 3] {
        world.fetch(replica, 110).unwrap();
    }

    world.replicas.update(&leadership(&[1, 2], 1, 8), world.now);
    (world.now, world.end) = (Millis(5_000), Offset(900));
    world.fetch(2, 900).unwrap();
    assert_eq!(world.high_watermark(), 900);

    for (fetched, end) in [(110, 950), (899, 990)] {
        assert_eq!(world.fetch(3, fetched).unwrap(), None);
        world.end = Offset(end);
        world.fetch(2, end).unwrap();
        assert_eq!(world.high_watermark(), end, "replica 3 is still catching up");
    }

    world.end = Offset(1000);
    assert_eq!(world.fetch(3, 989).unwrap(), None);
    assert_eq!(members(&world.fetch(3, 1000).unwrap().expect("it has everything")), [1, 2, 3]);
}

#[test]
fn fetches_while_fenced_do_not_count_after_unfencing() {
    let mut world = LeaderFixture::new(&[1, 2, 3], 1);
    fence(&mut world.image, 3);
    world.replicas.update(&leadership(&[1, 2], 1, 8), world.now);
    for replica in [2, 3] {
        world.fetch(replica, 110).unwrap();
    }

    (world.now, world.end) = (Millis(5_000), Offset(900));
    world.fetch(2, 900).unwrap();
    assert_eq!(world.high_watermark(), 900);

    set_fenced(&mut world.image, 3, -1);
    assert_eq!(world.fetch(3, 110).unwrap(), None);
    world.end = Offset(950);
    world.fetch(2, 950).unwrap();
    assert_eq!(world.high_watermark(), 950);
}

/// Their disks are full, or the next batch is damaged.
#[test]
fn two_followers_stuck_at_the_same_offset_both_leave_the_isr() {
    let mut world = LeaderFixture::new(&[1, 2, 3], 1);
    let mut isr = vec![1, 2, 3];
    let mut epoch = 7;

    for round in 0..40 {
        world.now = Millis(round * 250);
        for replica in [2, 3] {
            let proposed = world.fetch(replica, 105).unwrap();
            world.replicas.record_resend(replica);
            // The controller accepts every proposal.
            if let Some(proposal) = proposed {
                epoch += 1;
                isr = members(&proposal);
                world.replicas.update(&leadership(&isr, 1, epoch), world.now);
            }
        }
    }

    assert_eq!(isr, [1]);
    assert_eq!(world.high_watermark(), 110);
}

#[test]
fn shrinking_removes_only_lagging_followers() {
    let mut world = LeaderFixture::new(&[1, 2, 3], 1);
    world.fetch(2, 110).unwrap();
    world.fetch(3, 100).unwrap();
    world.now = Millis(MAX_LAG_MS);
    assert_eq!(world.shrink(), None, "not longer than allowed");

    world.fetch(3, 105).unwrap();
    world.now = Millis(MAX_LAG_MS + 1);
    let proposal = world.shrink().expect("3 is behind, 2 has everything");
    assert_eq!(members(&proposal), [1, 2]);
    assert_eq!(world.high_watermark(), 105, "it counts until the controller has agreed");

    let accepted = ProposalOutcome::Accepted { leader_epoch: 5, partition_epoch: 8, isr: vec![1, 2] };
    world.replicas.complete_proposal(proposal.version, accepted);
    assert_eq!(world.high_watermark(), 105, "the next metadata may change min.insync.replicas");

    world.replicas.update(&leadership(&[1, 2], 1, 8), world.now);
    assert_eq!(world.high_watermark(), 110);
}

/// The controller may keep the replica eligible because of a new minimum that the leader has not seen yet.
#[test]
fn a_removed_replica_limits_the_high_watermark_until_the_metadata_arrives() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    world.fetch(2, 105).unwrap();
    world.now = Millis(MAX_LAG_MS + 1);
    let proposal = world.shrink().expect("it is behind");

    let accepted = ProposalOutcome::Accepted { leader_epoch: 5, partition_epoch: 8, isr: vec![1] };
    world.replicas.complete_proposal(proposal.version, accepted);
    assert_eq!(world.high_watermark(), 105);

    world.replicas.update(&leadership(&[1], 2, 8), world.now);
    assert_eq!(world.high_watermark(), 105, "two have to be in sync");
}

/// The follower never reaches the log end, because records are appended between its fetches.
#[test]
fn a_follower_under_steady_load_keeps_up() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    let mut offset = 110;
    for round in 0..100 {
        world.now = Millis(round * 1000);
        world.end = Offset(offset + 50);
        world.fetch(2, offset).unwrap();
        offset = world.end.0;
        assert_eq!(world.shrink(), None, "second {round}");
    }
}

#[test]
fn rejects_unknown_replicas_and_stale_broker_epochs() {
    let mut world = LeaderFixture::new(&[1, 2, 3], 1);
    assert_eq!(world.fetch(4, 110), Err(FollowerError::Unknown));
    world.fetch_as(2, 200, 110).unwrap();
    assert_eq!(world.fetch_as(2, 199, 105), Err(FollowerError::StaleBrokerEpoch));
    world.fetch_as(2, NO_BROKER_EPOCH, 110).unwrap();
}

#[test]
fn the_low_watermark_ignores_fenced_brokers() {
    let mut world = LeaderFixture::new(&[1, 2, 3], 1);
    let low = |world: &LeaderFixture| world.replicas.low_watermark(Offset(50), &world.image.cluster);
    world.fetch(3, 110).unwrap();
    assert_eq!(low(&world), None, "2 has not fetched");

    fence(&mut world.image, 2);
    assert_eq!(low(&world), Some(Offset(3)));
}

#[test]
fn only_isr_members_with_the_offset_are_readable() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    world.fetch(2, 105).unwrap();
    world.fetch(3, 99).unwrap();

    let at = |offset| world.replicas.readable_at(Offset(offset), Millis(10));
    assert_eq!(at(104), [(2, Offset(105), 10)]);
    assert_eq!(at(106), []);
    assert_eq!(at(1), [], "its log starts at 2");
}

#[test]
fn a_reassignment_updates_the_set_of_followers() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    let moved = Leadership { replicas: vec![1, 2, 4], ..leadership(&[1, 2], 1, 8) };
    world.replicas.update(&moved, world.now);

    assert_eq!(world.fetch(3, 110), Err(FollowerError::Unknown));
    assert_eq!(members(&world.fetch(4, 110).unwrap().expect("a proposal")), [1, 2, 4]);
}

#[test]
fn isr_members_count_even_if_their_brokers_are_unregistered() {
    let mut world = LeaderFixture::new(&[1, 2], 1);
    world.image.cluster = Arc::default();
    world.fetch(2, 108).unwrap();
    assert_eq!(world.high_watermark(), 108, "members of the ISR count in any case");
}

#[test]
fn a_detached_fetch_session_does_not_keep_its_follower_in_sync() {
    let mut world = LeaderFixture::new(&[1, 2, 3], 1);
    let sessions = [2, 3].map(|id| (id, LastFetchTime::default()));
    for (replica, session) in &sessions {
        world.fetch(*replica, 110).unwrap();
        assert!(world.try_idle(*replica, 110, session));
    }

    world.replicas.detach_session(&sessions[0].1);
    (world.end, world.now) = (Offset(120), Millis(2 * MAX_LAG_MS));
    for (_, session) in sessions.iter() {
        session.set(world.now);
    }
    world.replicas.on_append();
    assert_eq!(members(&world.shrink().unwrap()), [1, 3]);
}
