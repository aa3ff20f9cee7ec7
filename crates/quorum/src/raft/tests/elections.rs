//! Votes, pre-votes and resignations.

use super::*;

#[test]
fn a_sole_voter_becomes_leader_with_one_write() {
    let mut raft = raft_at_epoch_4(1, &[1]);
    let mut log = FakeLog::default();

    let won_election = ElectionState { epoch: 5, leader: Some(1), voted_for: None };
    let commands = raft.handle(Event::Tick, 0, &log);
    assert_eq!(
        commands,
        [Command::Persist(won_election), Command::AppendLeaderChange { epoch: 5, granting: vec![1] }]
    );

    log.append(5, 1);
    assert_eq!(raft.handle(Event::EpochStarted { offset: 0 }, 0, &log), [], "it is not flushed");
    assert!(!raft.is_active_leader());

    log.flushed = 1;
    assert_eq!(raft.handle(Event::Flushed, 0, &log), [Command::Commit { high_watermark: 1 }]);
    assert!(raft.is_active_leader());
}

#[test]
fn an_election_requires_a_successful_pre_vote() {
    let log = FakeLog::default();
    let mut raft = raft_at_epoch_4(1, &[1, 2, 3]);
    assert!(
        sent_requests(&raft.handle(Event::Tick, 10, &log))
            .iter()
            .all(|(_, _, request)| matches!(request, Request::Fetch(_)))
    );

    let commands = raft.handle(Event::Tick, 2 * ELECTION_MS, &log);
    let pre_votes: Vec<_> =
        sent_requests(&commands).into_iter().filter(|(_, _, r)| matches!(r, Request::Vote(_))).collect();
    assert!(
        pre_votes
            .iter()
            .all(|(_, _, request)| matches!(request, Request::Vote(Vote { epoch: 4, pre_vote: true, .. })))
    );
    assert!(!pre_votes.is_empty() && raft.epoch() == 4, "a pre-vote does not bump the epoch");

    let commands = grant_votes(&mut raft, &commands, &[2, 3], 2 * ELECTION_MS, &log);
    assert_eq!(raft.epoch(), 5);
    let self_vote = ElectionState { epoch: 5, leader: None, voted_for: Some((1, dir(1))) };
    assert_eq!(
        commands.first(),
        Some(&Command::Persist(self_vote)),
        "its own vote is persisted before it requests votes"
    );
    assert!(
        sent_requests(&commands)
            .iter()
            .any(|(_, _, r)| matches!(r, Request::Vote(Vote { epoch: 5, pre_vote: false, .. })))
    );
}

#[test]
fn grants_one_vote_per_epoch_and_persists_it() {
    let log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = raft_at_epoch_4(1, &[1, 2, 3]);

    let commands = deliver(&mut raft, vote(2, 1, 5, (4, 10), false), 0, &log);
    assert!(granted(&commands));
    let persisted = commands
        .iter()
        .rposition(|c| matches!(c, Command::Persist(ElectionState { voted_for: Some((2, _)), .. })));
    let replied = commands.iter().position(|c| matches!(c, Command::Reply { .. }));
    assert!(persisted.is_some() && persisted < replied, "{commands:?}");

    assert!(granted(&deliver(&mut raft, vote(2, 1, 5, (4, 10), false), 1, &log)), "same candidate");
    assert!(!granted(&deliver(&mut raft, vote(3, 1, 5, (4, 11), false), 1, &log)), "another candidate");

    let mut restarted =
        self::raft(1, &[1, 2, 3], ElectionState { epoch: 5, leader: None, voted_for: Some((2, dir(2))) });
    assert!(!granted(&deliver(&mut restarted, vote(3, 1, 5, (4, 11), false), 1, &log)), "after a restart");

    let mut former_leader =
        self::raft(1, &[1, 2, 3], ElectionState { epoch: 5, leader: Some(1), voted_for: None });
    assert!(
        !granted(&deliver(&mut former_leader, vote(3, 1, 5, (4, 11), false), 1, &log)),
        "a former leader has voted for itself"
    );
}

#[test]
fn rejects_a_candidate_whose_log_is_behind() {
    let log = FakeLog::new(&[(3, 0), (4, 5)], 10);
    for (last, is_granted) in [((4, 9), false), ((3, 99), false), ((4, 10), true), ((5, 1), true)] {
        for pre_vote in [true, false] {
            let mut raft = raft_at_epoch_4(1, &[1, 2, 3]);
            let commands = deliver(&mut raft, vote(2, 1, 6, last, pre_vote), 0, &log);
            assert_eq!(granted(&commands), is_granted, "{last:?} {pre_vote}");
        }
    }
}

#[test]
fn rejects_invalid_requests_with_kafkas_error_codes() {
    let log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = raft_at_epoch_4(1, &[1, 2, 3]);
    let mut error = |request| only_reply(&deliver(&mut raft, request, 0, &log)).error;

    assert_eq!(error(vote(2, 1, 3, (2, 1), false)), ErrorCode::FencedLeaderEpoch);
    assert_eq!(
        error(vote(2, 1, 4, (4, 1), false)),
        ErrorCode::InvalidRequest,
        "an epoch with records already had a leader"
    );
    assert_eq!(error(vote(-1, 1, 5, (4, 1), false)), ErrorCode::InvalidRequest);
    assert_eq!(error(vote(2, 3, 5, (4, 10), false)), ErrorCode::InvalidVoterKey);

    assert_eq!(error(fetch(2, 4, 0, 0)), ErrorCode::FencedLeaderEpoch, "the vote bumped the epoch to 5");
    assert_eq!(error(fetch(2, 5, 0, 0)), ErrorCode::NotLeaderOrFollower);
    assert_eq!(error(fetch(2, 6, 0, 0)), ErrorCode::UnknownLeaderEpoch);
    assert_eq!(error(fetch(2, 5, -1, 0)), ErrorCode::InvalidRequest);

    let leader = |id| Leader { id, endpoints: voter(id).endpoints };
    let begin = |id, epoch| Request::BeginEpoch(BeginEpoch { epoch, leader: leader(id), voter: None });
    assert_eq!(error(begin(2, 4)), ErrorCode::FencedLeaderEpoch);
    assert_eq!(error(begin(2, 5)), ErrorCode::None);
    assert_eq!(error(begin(3, 5)), ErrorCode::InvalidRequest, "an epoch has one leader");

    let end = |id, epoch| Request::EndEpoch(EndEpoch { epoch, leader: leader(id), candidates: Vec::new() });
    assert_eq!(error(end(3, 5)), ErrorCode::InvalidRequest);
    assert_eq!(error(end(2, 5)), ErrorCode::None);
}

#[test]
fn a_follower_with_a_live_leader_rejects_pre_votes() {
    let log = FakeLog::new(&[(4, 0)], 10);
    let (mut raft, commands) = follower(&log);
    assert!(
        granted(&deliver(&mut raft, vote(3, 1, 5, (4, 10), true), 1, &log)),
        "no fetch has succeeded yet"
    );

    let empty = FetchData::Records { records: Bytes::new(), high_watermark: -1 };
    let commands = respond_to_fetch(&mut raft, &commands, empty, 2, &log);
    assert!(!granted(&deliver(&mut raft, vote(3, 1, 5, (4, 10), true), 3, &log)));

    // Shortly after the connection breaks, the leader is considered dead.
    let (from, correlation, _) = sent_requests(&commands).remove(0);
    raft.handle(Event::Failed { from, correlation, failure: RequestFailure::Disconnected }, 4, &log);
    raft.handle(Event::Tick, 410, &log);
    assert!(matches!(raft.role(), Role::Prospective(_)), "{:?}", raft.role());
    assert_eq!(raft.epoch(), 5);
    assert!(granted(&deliver(&mut raft, vote(3, 1, 5, (4, 10), true), 411, &log)));
}

#[test]
fn a_pre_vote_that_arrives_before_an_overdue_timer_is_granted() {
    let log = FakeLog::new(&[(4, 0)], 10);
    let (mut raft, commands) = follower(&log);
    let empty = FetchData::Records { records: Bytes::new(), high_watermark: -1 };
    respond_to_fetch(&mut raft, &commands, empty, 2, &log);

    let deadline = 2 + Timeouts::default().fetch_ms;
    assert!(!granted(&deliver(&mut raft, vote(3, 1, 5, (4, 11), true), deadline - 1, &log)));

    let commands = deliver(&mut raft, vote(3, 1, 5, (4, 11), true), deadline, &log);
    assert!(granted(&commands));
    assert!(
        !sent_requests(&commands).iter().any(|(_, _, request)| matches!(request, Request::Vote(_))),
        "it yields to the longer log: {commands:?}"
    );
}

#[test]
fn a_prospective_node_yields_only_to_a_voter_with_a_longer_log_or_a_lower_id() {
    let log = FakeLog::new(&[(4, 0)], 10);
    let now = 2 * ELECTION_MS;

    for (from, end_offset, yields) in
        [(1, 10, true), (3, 11, true), (3, 10, false), (1, 9, false), (7, 11, false)]
    {
        let mut raft = raft_at_epoch_4(2, &[1, 2, 3]);
        let pre_votes = raft.handle(Event::Tick, now, &log);

        let commands = deliver(&mut raft, vote(from, 2, 4, (4, end_offset), true), now, &log);
        assert_eq!(granted(&commands), end_offset >= 10);

        grant_votes(&mut raft, &pre_votes, &[1, 3], now, &log);
        assert_eq!(raft.epoch(), if yields { 4 } else { 5 }, "node {from} at offset {end_offset}");
    }
}

#[test]
fn a_rejected_pre_vote_is_repeated_once_the_lagging_voter_loses_the_leader_too() {
    let log = FakeLog::new(&[(4, 0)], 10);
    let now = 2 * ELECTION_MS;
    let mut raft = raft_at_epoch_4(1, &[1, 2, 3]);
    let (from, correlation, _) = sent_requests(&raft.handle(Event::Tick, now, &log)).remove(0);

    let body = ResponseBody::Vote { granted: false };
    let response = Response { error: ErrorCode::None, epoch: 4, leader: None, body };
    assert_eq!(raft.handle(Event::Response { from, correlation, response }, now, &log), []);

    let commands = deliver(&mut raft, vote(from, 1, 4, (4, 9), true), now, &log);
    assert!(!granted(&commands));

    grant_votes(&mut raft, &commands, &[from], now, &log);
    assert!(matches!(raft.role(), Role::Candidate(_)));
}

#[test]
fn a_leader_without_a_majority_resigns_and_ranks_its_successors() {
    let mut log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = leader(&[1, 2, 3], &mut log);
    let now = 2 * ELECTION_MS;
    deliver(&mut raft, fetch(3, 5, 11, 5), now + 1000, &log);
    raft.handle(Event::Tick, now + 3999, &log);
    assert!(raft.is_leader(), "one of two others is enough");

    let mut at = now + 4000;
    let commands = raft.handle(Event::Tick, at, &log);
    assert!(commands.contains(&Command::StopLeading), "{commands:?}");

    let mut end_epoch_requests = Vec::new();
    while matches!(raft.role(), Role::Resigned(_)) && end_epoch_requests.is_empty() {
        at += 50;
        end_epoch_requests = sent_requests(&raft.handle(Event::Tick, at, &log));
        end_epoch_requests.retain(|(_, _, request)| matches!(request, Request::EndEpoch(_)));
    }
    let Some((_, _, Request::EndEpoch(end))) = end_epoch_requests.first() else {
        panic!("{end_epoch_requests:?}")
    };
    assert_eq!(end.candidates, [key(3), key(2)], "the longest log comes first");
}

#[test]
fn successors_start_elections_in_order_of_preference() {
    let log = FakeLog::new(&[(4, 0)], 10);
    for (candidates, is_immediate) in [(vec![key(1), key(3)], true), (vec![key(3), key(1)], false)] {
        let (mut raft, _) = follower(&log);
        let leader = Leader { id: 2, endpoints: Vec::new() };
        deliver(&mut raft, Request::EndEpoch(EndEpoch { epoch: 5, leader, candidates }), 1, &log);
        assert_eq!(matches!(raft.role(), Role::Prospective(_)), is_immediate);

        raft.handle(Event::Tick, 200, &log);
        assert!(matches!(raft.role(), Role::Prospective(_)));
    }
}

#[test]
fn observers_follow_the_leader_and_never_start_elections() {
    let log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = raft_at_epoch_4(9, &[1, 2, 3]);
    let mut now = 0;
    for _ in 0..100 {
        now += 200;
        let commands = raft.handle(Event::Tick, now, &log);
        assert!(sent_requests(&commands).iter().all(|(_, _, request)| matches!(request, Request::Fetch(_))));
    }
    assert_eq!(raft.epoch(), 4);

    let mut requests = Vec::new();
    while requests.is_empty() {
        now += 200;
        requests = sent_requests(&raft.handle(Event::Tick, now, &log));
    }

    let (from, correlation, _) = requests.remove(0);
    let leader = Some(Leader { id: 2, endpoints: voter(2).endpoints });
    let body = ResponseBody::Fetch(FetchData::Records { records: Bytes::new(), high_watermark: -1 });
    let response = Response { error: ErrorCode::FencedLeaderEpoch, epoch: 6, leader, body };
    let commands = raft.handle(Event::Response { from, correlation, response }, now, &log);
    assert!(matches!(raft.role(), Role::Follower(_)));

    // The fetch is delayed if a request to that node is still in flight.
    let mut requests = sent_requests(&commands);
    while requests.is_empty() {
        now += 200;
        requests = sent_requests(&raft.handle(Event::Tick, now, &log));
    }
    assert!(
        requests.iter().all(|(to, _, request)| *to == 2 && matches!(request, Request::Fetch(_))),
        "{requests:?}"
    );
}
