//! The upgrade to `kraft.version` 1: static voters report their directory IDs, and the leader appends the
//! set.

use bytes::Bytes;
use ottla_wire::{Str, Uuid};

use super::{FakeLog, config, deliver, dir, fetch, key, only_reply, sent_requests, voter, win_election};
use crate::raft::message::{BeginEpoch, FetchData, ResponseBody};
use crate::raft::*;

const NOW: i64 = 3_000;

/// A voter set as parsed from `controller.quorum.voters`.
fn static_voters(ids: &[i32]) -> VoterSet {
    ids.iter().fold(VoterSet::default(), |set, id| {
        set.with(Voter { directory_id: Uuid::ZERO, kraft_versions: (0, 0), ..voter(*id) })
    })
}

fn raft(id: i32) -> Raft {
    let election = ElectionState { epoch: 4, ..ElectionState::NONE };
    Raft::new(config(id, 7), static_voters(&[1, 2, 3]), KRaftVersion::Static, election, 4, 0)
}

/// Node 1 as the leader of epoch 5, after both followers have fetched.
fn leader(log: &mut FakeLog) -> Raft {
    let mut raft = win_election(raft(1), log);
    for id in [2, 3] {
        deliver(&mut raft, fetch(id, 5, log.end, 5), NOW, log);
    }
    assert!(raft.is_active_leader());
    raft
}

fn report(raft: &mut Raft, voter: Voter, log: &FakeLog) -> ErrorCode {
    only_reply(&deliver(raft, Request::UpdateVoter { epoch: 5, voter }, NOW, log)).error
}

#[test]
fn the_upgrade_requires_a_report_from_every_voter() {
    let mut log = FakeLog::default();
    let mut raft = leader(&mut log);
    assert_eq!(raft.voters_for_log(), Err(UpgradeError::NotReported(2)));

    assert_eq!(report(&mut raft, voter(2), &log), ErrorCode::None);
    assert_eq!(raft.voters_for_log(), Err(UpgradeError::NotReported(3)));

    let older = Voter { kraft_versions: (0, 0), ..voter(3) };
    assert_eq!(report(&mut raft, older, &log), ErrorCode::None);
    assert_eq!(raft.voters_for_log(), Err(UpgradeError::Unsupported { id: 3, served: 0..=0 }));

    assert_eq!(report(&mut raft, voter(3), &log), ErrorCode::None);
    let all = [1, 2, 3].into_iter().fold(VoterSet::default(), |set, id| set.with(voter(id)));
    assert_eq!(raft.voters_for_log(), Ok(all));

    assert_eq!(report(&mut raft, voter(4), &log), ErrorCode::VoterNotFound);
    let without_directory = Voter { directory_id: Uuid::ZERO, ..voter(2) };
    assert_eq!(report(&mut raft, without_directory, &log), ErrorCode::InvalidRequest);
}

#[test]
fn a_voter_with_a_new_disk_must_report_again_before_the_upgrade() {
    let mut log = FakeLog::default();
    let mut raft = leader(&mut log);
    for id in [2, 3] {
        report(&mut raft, voter(id), &log);
    }

    let Request::Fetch(mut from_new_disk) = fetch(2, 5, 0, 0) else { panic!("a fetch") };
    from_new_disk.replica.directory_id = dir(20);
    deliver(&mut raft, Request::Fetch(from_new_disk), NOW + 1, &log);
    assert_eq!(raft.voters_for_log(), Err(UpgradeError::NotReported(2)));

    report(&mut raft, Voter { directory_id: dir(20), ..voter(2) }, &log);
    let voters = raft.voters_for_log().expect("all are known");
    assert_eq!(voters.get(2).map(|voter| voter.directory_id), Some(dir(20)));
}

#[test]
fn voter_changes_are_allowed_once_the_upgrade_is_committed() {
    let mut log = FakeLog::default();
    let mut raft = leader(&mut log);
    let remove = |raft: &mut Raft, log: &FakeLog| {
        let commands = deliver(raft, Request::RemoveVoter { voter: key(3) }, NOW, log);
        let writes = commands.iter().any(|command| matches!(command, Command::AppendVoters(_)));
        if writes { ErrorCode::None } else { only_reply(&commands).error }
    };
    assert_eq!(remove(&mut raft, &log), ErrorCode::UnsupportedVersion);

    for id in [2, 3] {
        report(&mut raft, voter(id), &log);
    }
    let voters = raft.voters_for_log().expect("all are known");
    let offset = log.end;
    log.append(5, 2);
    log.flushed = log.end;
    raft.handle(Event::VotersChanged { voters, version: KRaftVersion::Dynamic }, NOW, &log);
    raft.handle(Event::Upgraded { offset }, NOW, &log);

    assert!(raft.is_active_leader() && raft.is_voter());
    assert_eq!(remove(&mut raft, &log), ErrorCode::RequestTimedOut, "one change at a time");

    deliver(&mut raft, fetch(2, 5, log.end, 5), NOW, &log);
    assert_eq!(raft.high_watermark(), Some(log.end));
    assert_eq!(remove(&mut raft, &log), ErrorCode::None);
}

/// The voter updates that a follower sends to a new leader, which responds to each with `error`.
fn reports_sent(error: ErrorCode) -> Vec<Voter> {
    let log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = raft(2);
    let mut now = 0;
    let mut reports = Vec::new();
    let leader = Leader { id: 1, endpoints: voter(1).endpoints };
    let begin = BeginEpoch { epoch: 5, leader: leader.clone(), voter: None };
    let mut sent = sent_requests(&deliver(&mut raft, Request::BeginEpoch(begin), now, &log));

    for _ in 0..16 {
        let (from, correlation, request) = sent.pop().expect("another request");
        let (error, body) = match request {
            Request::UpdateVoter { voter, .. } => {
                reports.push(voter);
                (error, ResponseBody::UpdateVoter)
            }
            Request::Fetch(_) => {
                let fetched = FetchData::Records { records: Bytes::new(), high_watermark: -1 };
                (ErrorCode::None, ResponseBody::Fetch(fetched))
            }
            other => panic!("{other:?}"),
        };

        let response = Response { error, epoch: 5, leader: Some(leader.clone()), body };
        let next = raft.handle(Event::Response { from, correlation, response }, now, &log);
        now += 400;
        sent = [sent_requests(&next), sent_requests(&raft.handle(Event::Tick, now, &log))].concat();
    }
    reports
}

#[test]
fn a_static_voter_reports_until_the_leader_acknowledges() {
    assert_eq!(reports_sent(ErrorCode::None), [voter(2)]);
    assert_eq!(reports_sent(ErrorCode::UnsupportedVersion), [voter(2)], "the leader does not support it");
    assert!(reports_sent(ErrorCode::RequestTimedOut).len() > 1, "retried");
}

#[test]
fn a_static_voter_is_reached_at_its_configured_address_whatever_it_advertises() {
    for (version, id, host) in [
        (KRaftVersion::Static, 1, "h"),
        (KRaftVersion::Static, 9, "bound"),
        (KRaftVersion::Dynamic, 1, "bound"),
    ] {
        let election = ElectionState { epoch: 4, ..ElectionState::NONE };
        let mut raft = Raft::new(config(7, 7), static_voters(&[1, 2, 3]), version, election, 4, 0);
        let endpoints = vec![VoterEndpoint { name: "CONTROLLER".into(), host: "bound".into(), port: 1 }];
        raft.follow(Leader { id, endpoints }, NOW);
        assert_eq!(raft.leader_destination().unwrap().host, Str::from(host), "{version:?}, leader {id}");
    }
}
