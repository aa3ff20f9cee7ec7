//! Power loss and disk failures: committed records survive in order, and no leader epoch is reused.

use std::path::Path;

use ottla_log::testing::{FaultyDisk, Rng};
use ottla_wire::messages::{VoteRequest, vote_request};

use super::{NOW, config, format, topic};
use crate::bootstrap::Bootstrap;
use crate::features::KRaftVersion;
use crate::quorum::*;

/// Default number of scenarios. `OTTLA_CRASH_SEEDS` overrides it.
const SEEDS: u64 = 80;
const RESTARTS: usize = 4;

/// The expected state after the next restart.
#[derive(Default)]
struct Model {
    committed: u8,
    appended: u8,
    epoch: i32,
}

impl Model {
    fn check(&self, quorum: &Quorum, seed: u64) {
        let epoch = quorum.status().leader_epoch;
        assert!(epoch > self.epoch, "seed {seed}: epoch {epoch} after {}", self.epoch);

        let names: Vec<&str> = quorum.image().topics.iter().map(|topic| &*topic.name).collect();
        let count = names.len();
        assert!(
            (usize::from(self.committed)..=usize::from(self.appended)).contains(&count),
            "seed {seed}: {count} topics, {} committed, {} appended",
            self.committed,
            self.appended
        );

        for n in 1..=count {
            let name = format!("topic-{n}");
            let topic = quorum.image().topics.by_name(&name).expect("a prefix");
            assert_eq!(topic.partitions.len(), 1, "seed {seed}: {name} is complete");
            assert_eq!(quorum.image().configs.topic(&name).len(), 1, "seed {seed}: {name} is complete");
        }
    }
}

fn open_on(disk: &FaultyDisk, dir: &Path, kind: KRaftVersion) -> Result<Quorum, QuorumError> {
    let mut config = config(dir, kind);
    config.segment_bytes = 2048;
    config.snapshot_bytes = 1500;
    config.retention_bytes = 6000;
    Quorum::open_standalone(config, Arc::new(disk.clone()), Now::at(NOW))
}

fn run_random_operations(quorum: &mut Quorum, model: &mut Model, rng: &mut Rng) {
    for _ in 0..rng.below(12) {
        match rng.below(8) {
            0..4 => {
                model.appended += 1;
                quorum.append(&topic(model.appended), NOW).expect("appended");
            }
            4 | 5 => {
                quorum.commit(NOW).expect("committed");
                model.committed = model.appended;
            }
            6 => {
                // Commit first, like the controller, which never snapshots uncommitted records.
                quorum.commit(NOW).expect("committed");
                model.committed = model.appended;
                quorum.maybe_snapshot(Now::at(NOW)).expect("written");
            }
            _ => {
                quorum.apply_retention(Now::at(NOW)).expect("cleaned");
            }
        }
    }
}

#[test]
fn power_cuts_lose_nothing_that_was_committed() {
    let seed_count = std::env::var("OTTLA_CRASH_SEEDS").ok().and_then(|seeds| seeds.parse().ok());
    for seed in 0..seed_count.unwrap_or(SEEDS) {
        let kind = if seed % 2 == 0 { KRaftVersion::Dynamic } else { KRaftVersion::Static };
        let dir = tempfile::tempdir().expect("temporary directory");
        format(dir.path(), kind, &Bootstrap::default());
        let mut rng = Rng::new(seed);
        let mut model = Model::default();

        for _ in 0..RESTARTS {
            let disk = FaultyDisk::new(dir.path()).expect("readable");
            let mut quorum = open_on(&disk, dir.path(), kind)
                .unwrap_or_else(|error| panic!("seed {seed}: does not open: {error}"));
            model.check(&quorum, seed);

            let count = quorum.image().topics.len();
            model.appended = u8::try_from(count).expect("few topics");
            model.committed = model.appended;
            model.epoch = quorum.status().leader_epoch;

            run_random_operations(&mut quorum, &mut model, &mut rng);
            drop(quorum);
            disk.cut_power(rng.next_u64()).expect("cut");
        }
    }
}

#[test]
fn a_failed_sync_is_fatal() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path(), KRaftVersion::Dynamic, &Bootstrap::default());
    let disk = FaultyDisk::new(dir.path()).expect("readable");
    let mut quorum = open_on(&disk, dir.path(), KRaftVersion::Dynamic).expect("opened");
    quorum.append(&topic(1), NOW).expect("appended");

    disk.set_sync_fails(true);
    assert!(quorum.commit(NOW).is_err());

    disk.set_sync_fails(false);
    assert!(matches!(quorum.append(&topic(2), NOW), Err(QuorumError::Failed(_))));
    assert!(matches!(quorum.commit(NOW), Err(QuorumError::Failed(_))), "a sync is never retried");
}

#[test]
fn appends_fail_on_a_full_disk_and_resume_afterward() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path(), KRaftVersion::Dynamic, &Bootstrap::default());
    let disk = FaultyDisk::new(dir.path()).expect("readable");
    let mut quorum = open_on(&disk, dir.path(), KRaftVersion::Dynamic).expect("opened");

    disk.set_space_left(Some(40));
    assert!(quorum.append(&topic(1), NOW).is_err());
    assert!(quorum.image().topics.is_empty(), "the image is unchanged");

    disk.set_space_left(None);
    quorum.append(&topic(1), NOW).expect("there is space again");
    quorum.commit(NOW).expect("committed");

    drop(quorum);
    let quorum = open_on(&disk, dir.path(), KRaftVersion::Dynamic).expect("opened again");
    assert_eq!(quorum.image().topics.len(), 1);
}

#[test]
fn a_leader_stays_active_when_a_voter_change_hits_a_full_disk() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path(), KRaftVersion::Dynamic, &Bootstrap::default());
    let disk = FaultyDisk::new(dir.path()).expect("readable");
    let mut quorum = open_on(&disk, dir.path(), KRaftVersion::Dynamic).expect("opened");
    quorum.append(&topic(1), NOW).expect("appended");

    disk.set_space_left(Some(10));
    let voters = quorum.raft.voters().clone();
    assert!(quorum.append_voters(voters.clone(), NOW).expect_err("the disk is full").is_no_space());
    assert_eq!(quorum.image().topics.len(), 1, "earlier appends are kept");

    disk.set_space_left(None);
    quorum.append(&topic(2), NOW).expect("still the leader");
    quorum.append_voters(voters, NOW).expect("there is space again");
    quorum.commit(NOW).expect("committed");
    assert_eq!(quorum.committed_image().topics.len(), 2);
}

/// One of three voters, on a full disk, with or without a disk reserve.
fn follower_on_full_disk(dir: &Path, has_reserve: bool) -> (FaultyDisk, Quorum) {
    format(dir, KRaftVersion::Static, &Bootstrap::default());
    let disk = FaultyDisk::new(dir).expect("readable");
    let voters = "1@127.0.0.1:21033,2@127.0.0.1:21034,3@127.0.0.1:21035";
    let mut config = config(dir, KRaftVersion::Static);
    config.static_voters = Some(VoterSet::parse_static(voters, "CONTROLLER").expect("valid"));
    if has_reserve {
        let disk = disk.clone();
        config.disk_reserve = DiskReserve::new(move || disk.set_space_left(Some(4096)));
    }

    let quorum = Quorum::open(config, Arc::new(disk.clone()), Now::at(NOW)).expect("opened");
    disk.set_space_left(Some(0));
    (disk, quorum)
}

/// Sends a Vote request from node 2, and returns whether the vote is granted.
fn request_vote(quorum: &mut Quorum, epoch: i32) -> Result<bool, QuorumError> {
    let partition = vote_request::PartitionData { replica_epoch: epoch, replica_id: 2, ..Default::default() };
    let topic = vote_request::TopicData {
        topic_name: crate::METADATA_TOPIC.into(),
        partitions: vec![partition],
        ..Default::default()
    };
    let request = VoteRequest { voter_id: 1, topics: vec![topic], ..Default::default() };
    let request = QuorumRequest::Vote(request);
    quorum.receive(Inbound::Request { token: RequestToken(1), request }, Now::at(NOW))?;

    let granted = |outbound: &Outbound| match outbound {
        Outbound::Response { response: QuorumResponse::Vote(response), .. } => {
            response.topics[0].partitions[0].vote_granted
        }
        _ => false,
    };
    Ok(quorum.take_outbound().iter().any(granted))
}

#[test]
fn a_vote_on_a_full_disk_uses_the_reserve() {
    let dir = tempfile::tempdir().expect("temporary directory");
    let (_disk, mut quorum) = follower_on_full_disk(dir.path(), true);
    assert!(request_vote(&mut quorum, 5).expect("the reserve is released"));
    let persisted = crate::quorum_state::read(&ottla_log::disk::StdDisk, &quorum.dir).expect("readable");
    assert_eq!(
        persisted.map(|election| (election.epoch, election.voted_for.map(|(id, _)| id))),
        Some((5, Some(2)))
    );

    let dir = tempfile::tempdir().expect("temporary directory");
    let (disk, mut quorum) = follower_on_full_disk(dir.path(), false);
    assert!(request_vote(&mut quorum, 5).expect_err("there is no reserve").is_no_space());
    disk.set_space_left(None);
    assert!(
        matches!(request_vote(&mut quorum, 6), Err(QuorumError::Failed(_))),
        "a failed vote write is fatal"
    );
}

#[test]
fn a_new_leader_on_a_full_disk_uses_the_reserve() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path(), KRaftVersion::Dynamic, &Bootstrap::default());
    let disk = FaultyDisk::new(dir.path()).expect("readable");
    drop(open_on(&disk, dir.path(), KRaftVersion::Dynamic).expect("opened"));

    let reserve_disk = disk.clone();
    let mut config = config(dir.path(), KRaftVersion::Dynamic);
    config.disk_reserve = DiskReserve::new(move || reserve_disk.set_space_left(Some(4096)));

    for left in [0, 200] {
        disk.set_space_left(Some(left));
        let quorum = Quorum::open_standalone(config.clone(), Arc::new(disk.clone()), Now::at(NOW));
        assert!(quorum.expect("opened").is_active(), "with {left} bytes left");
    }
}
