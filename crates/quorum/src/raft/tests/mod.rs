//! Unit tests of the Raft state machine: shared fixtures, commits, replication and voter changes.

mod elections;
mod starved;
mod upgrade;

use bytes::Bytes;
use ottla_wire::Uuid;

use super::message::{BeginEpoch, EndEpoch, Fetch, FetchData, ResponseBody, Vote};
use super::*;
use crate::snapshot::SnapshotId;

const ELECTION_MS: i64 = 1000;

/// A log without records. `epochs` lists each epoch with its first offset.
#[derive(Clone, Debug, Default)]
pub(super) struct FakeLog {
    start: i64,
    pub(super) end: i64,
    pub(super) flushed: i64,
    epochs: Vec<(i32, i64)>,
    snapshots: Vec<SnapshotId>,
}

impl FakeLog {
    pub(super) fn new(epochs: &[(i32, i64)], end: i64) -> Self {
        Self { end, flushed: end, epochs: epochs.to_vec(), ..Self::default() }
    }

    pub(super) fn append(&mut self, epoch: i32, count: i64) {
        if self.last_epoch() != epoch {
            self.epochs.push((epoch, self.end));
        }
        self.end += count;
    }

    pub(super) fn truncate(&mut self, end: i64) {
        self.epochs.retain(|(_, first)| *first < end);
        (self.end, self.flushed) = (end, end);
    }

    pub(super) fn epoch_at(&self, offset: i64) -> i32 {
        self.epochs.iter().rev().find(|(_, first)| *first <= offset).map_or(0, |(epoch, _)| *epoch)
    }
}

impl LogView for FakeLog {
    fn start_offset(&self) -> i64 {
        self.start
    }
    fn end_offset(&self) -> i64 {
        self.end
    }
    fn flushed_end(&self) -> i64 {
        self.flushed
    }
    fn last_epoch(&self) -> i32 {
        self.epochs.last().map_or(0, |(epoch, _)| *epoch)
    }
    fn end_offset_for_epoch(&self, epoch: i32) -> (i32, i64) {
        let Some(at) = self.epochs.iter().rposition(|(known, _)| *known <= epoch) else {
            return (epoch, self.epochs.first().map_or(self.end, |(_, start)| *start));
        };
        (self.epochs[at].0, self.epochs.get(at + 1).map_or(self.end, |(_, start)| *start))
    }
    fn earliest_snapshot(&self) -> Option<SnapshotId> {
        self.snapshots.first().copied()
    }
    fn latest_snapshot(&self) -> Option<SnapshotId> {
        self.snapshots.last().copied()
    }
}

pub(super) fn dir(id: i32) -> Uuid {
    Uuid::from_bytes([u8::try_from(id.rem_euclid(200)).expect("small"); 16])
}

pub(super) fn key(id: i32) -> ReplicaKey {
    ReplicaKey::new(id, dir(id))
}

pub(super) fn voter(id: i32) -> Voter {
    let port = 9000 + u16::try_from(id).expect("small");
    let endpoint = VoterEndpoint { name: "CONTROLLER".into(), host: "h".into(), port };
    Voter::standalone(id, dir(id), vec![endpoint])
}

fn voters(ids: &[i32]) -> VoterSet {
    ids.iter().fold(VoterSet::default(), |set, id| set.with(voter(*id)))
}

fn raft(id: i32, ids: &[i32], election: ElectionState) -> Raft {
    raft_with_seed(id, ids, election, 7)
}

pub(super) fn raft_with_seed(id: i32, ids: &[i32], election: ElectionState, seed: u64) -> Raft {
    Raft::new(config(id, seed), voters(ids), KRaftVersion::Dynamic, election, election.epoch, 0)
}

pub(super) fn config(id: i32, seed: u64) -> RaftConfig {
    RaftConfig {
        local: voter(id),
        listener: "CONTROLLER".into(),
        bootstrap_servers: vec![("seed".into(), 1)],
        timeouts: Timeouts::default(),
        seed,
    }
}

fn raft_at_epoch_4(id: i32, ids: &[i32]) -> Raft {
    raft(id, ids, ElectionState { epoch: 4, ..ElectionState::NONE })
}

pub(super) fn sent_requests(commands: &[Command]) -> Vec<(i32, CorrelationId, Request)> {
    let send = |command: &Command| match command {
        Command::Send { to, correlation, request } => Some((to.id, *correlation, request.clone())),
        _ => None,
    };
    commands.iter().filter_map(send).collect()
}

pub(super) fn only_reply(commands: &[Command]) -> Reply {
    let mut replies = commands.iter().filter_map(|command| match command {
        Command::Reply { reply, .. } => Some(reply.clone()),
        _ => None,
    });
    let reply = replies.next().expect("a reply");
    assert_eq!(replies.next(), None, "one reply");
    reply
}

pub(super) fn deliver(raft: &mut Raft, request: Request, now: i64, log: &FakeLog) -> Vec<Command> {
    raft.handle(Event::Request { token: RequestToken(1), request }, now, log)
}

fn vote(from: i32, to: i32, epoch: i32, last: (i32, i64), pre_vote: bool) -> Request {
    let (last_epoch, end_offset) = last;
    Request::Vote(Vote { epoch, replica: key(from), voter: Some(key(to)), last_epoch, end_offset, pre_vote })
}

fn granted(commands: &[Command]) -> bool {
    matches!(
        only_reply(commands),
        Reply { error: ErrorCode::None, body: ReplyBody::Vote { granted: true }, .. }
    )
}

fn grant_votes(raft: &mut Raft, commands: &[Command], from: &[i32], now: i64, log: &FakeLog) -> Vec<Command> {
    let mut out = Vec::new();
    for (id, correlation, request) in sent_requests(commands) {
        let Request::Vote(vote) = request else { continue };
        if from.contains(&id) {
            let body = ResponseBody::Vote { granted: true };
            let response = Response { error: ErrorCode::None, epoch: vote.epoch, leader: None, body };
            out.extend(raft.handle(Event::Response { from: id, correlation, response }, now, log));
        }
    }
    out
}

/// Node 1 as the leader of epoch 5. The log ends with the first record of that epoch.
fn leader(ids: &[i32], log: &mut FakeLog) -> Raft {
    win_election(raft_at_epoch_4(1, ids), log)
}

/// Makes `raft`, which must be node 1 at epoch 4, win the election for epoch 5.
pub(super) fn win_election(mut raft: Raft, log: &mut FakeLog) -> Raft {
    let now = 2 * ELECTION_MS;
    let pre_votes = raft.handle(Event::Tick, now, log);
    let votes = grant_votes(&mut raft, &pre_votes, &[2], now, log);
    let commands = grant_votes(&mut raft, &votes, &[2], now, log);
    assert!(
        commands.contains(&Command::AppendLeaderChange { epoch: 5, granting: vec![1, 2] }),
        "{commands:?}"
    );

    let offset = log.end;
    log.append(5, 1);
    log.flushed = log.end;
    raft.handle(Event::EpochStarted { offset }, now, log);
    raft
}

pub(super) fn fetch(from: i32, epoch: i32, offset: i64, last_epoch: i32) -> Request {
    Request::Fetch(Fetch {
        epoch,
        replica: key(from),
        offset,
        last_epoch,
        high_watermark: i64::MAX,
        max_wait_ms: 0,
        max_bytes: 100,
    })
}

fn follower(log: &FakeLog) -> (Raft, Vec<Command>) {
    let mut raft = raft_at_epoch_4(1, &[1, 2, 3]);
    let leader = Leader { id: 2, endpoints: voter(2).endpoints };
    let begin = BeginEpoch { epoch: 5, leader, voter: Some(key(1)) };
    let commands = deliver(&mut raft, Request::BeginEpoch(begin), 0, log);
    assert!(matches!(raft.role(), Role::Follower(_)));
    (raft, commands)
}

fn respond_to_fetch(
    raft: &mut Raft,
    commands: &[Command],
    fetched: FetchData,
    now: i64,
    log: &FakeLog,
) -> Vec<Command> {
    let (from, correlation, _) = sent_requests(commands).into_iter().next().expect("it fetches");
    let leader = Some(Leader { id: 2, endpoints: Vec::new() });
    let response = Response { error: ErrorCode::None, epoch: 5, leader, body: ResponseBody::Fetch(fetched) };
    raft.handle(Event::Response { from, correlation, response }, now, log)
}

#[test]
fn a_commit_requires_a_flushed_majority_in_the_current_epoch() {
    let mut log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = leader(&[1, 2, 3], &mut log);
    let now = 2 * ELECTION_MS + 1;

    let commands = deliver(&mut raft, fetch(2, 5, 10, 4), now, &log);
    assert!(
        !commands.iter().any(|c| matches!(c, Command::Commit { .. })),
        "nothing of epoch 5 yet: {commands:?}"
    );

    let commands = deliver(&mut raft, fetch(2, 5, 11, 5), now, &log);
    assert!(commands.contains(&Command::Commit { high_watermark: 11 }), "{commands:?}");

    log.append(5, 5);
    let commands = deliver(&mut raft, fetch(2, 5, 14, 5), now, &log);
    assert!(
        !commands.iter().any(|c| matches!(c, Command::Commit { .. })),
        "the leader has not flushed: {commands:?}"
    );
    assert!(
        deliver(&mut raft, fetch(3, 5, 13, 5), now, &log).contains(&Command::Commit { high_watermark: 13 })
    );

    log.flushed = 16;
    assert_eq!(raft.handle(Event::Flushed, now, &log), [Command::Commit { high_watermark: 14 }]);

    let commands = deliver(&mut raft, fetch(9, 5, 16, 5), now, &log);
    assert!(!commands.iter().any(|c| matches!(c, Command::Commit { .. })), "an observer does not count");
    assert_eq!(raft.high_watermark(), Some(14));
}

#[test]
fn a_parked_fetch_completes_on_new_records_timeout_or_resignation() {
    let mut log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = leader(&[1, 2, 3], &mut log);
    let now = 2 * ELECTION_MS + 1;
    let long_poll = |offset| {
        let Request::Fetch(fetch) = fetch(2, 5, offset, 5) else { unreachable!("a fetch") };
        Request::Fetch(Fetch { max_wait_ms: 500, ..fetch })
    };
    let replies =
        |commands: &[Command]| commands.iter().filter(|c| matches!(c, Command::Reply { .. })).count();

    assert_eq!(replies(&deliver(&mut raft, long_poll(11), now, &log)), 0);
    assert!(raft.next_deadline() <= now + 500);
    log.append(5, 1);
    assert_eq!(replies(&raft.handle(Event::Tick, now + 1, &log)), 1);

    assert_eq!(replies(&deliver(&mut raft, long_poll(12), now, &log)), 0);
    assert_eq!(replies(&raft.handle(Event::Tick, now + 501, &log)), 1, "an empty reply at the deadline");

    assert_eq!(replies(&deliver(&mut raft, long_poll(12), now + 502, &log)), 0);
    let commands = raft.handle(Event::Resign, now + 503, &log);
    assert_eq!(only_reply(&commands).error, ErrorCode::NotLeaderOrFollower);
}

#[test]
fn the_leader_reports_divergence_and_the_follower_truncates() {
    let mut log = FakeLog::new(&[(2, 0), (4, 20)], 30);
    let mut raft = leader(&[1, 2, 3], &mut log);
    let mut body = |request| match only_reply(&deliver(&mut raft, request, 2 * ELECTION_MS, &log)).body {
        ReplyBody::Fetch(body) => body,
        other => panic!("{other:?}"),
    };

    assert_eq!(body(fetch(2, 5, 25, 3)), FetchReply::Diverging { epoch: 2, end_offset: 20 });
    assert_eq!(body(fetch(2, 5, 40, 4)), FetchReply::Diverging { epoch: 4, end_offset: 30 });
    assert_eq!(body(fetch(2, 5, 25, 4)), FetchReply::Read { offset: 25, max_bytes: 100 });

    let follower_log = FakeLog::new(&[(2, 0), (3, 15)], 25);
    let (mut raft, commands) = follower(&follower_log);
    let diverging = FetchData::Diverging { epoch: 2, end_offset: 20 };
    let commands = respond_to_fetch(&mut raft, &commands, diverging, 1, &follower_log);
    assert!(commands.contains(&Command::TruncateTo { offset: 15 }), "{commands:?}");
    assert!(sent_requests(&commands).is_empty(), "no fetch until the truncation is done");
}

#[test]
fn halts_instead_of_truncating_committed_records() {
    let log = FakeLog::new(&[(2, 0), (3, 15)], 25);
    let (mut raft, commands) = follower(&log);
    let empty = FetchData::Records { records: Bytes::new(), high_watermark: 18 };
    let commands = respond_to_fetch(&mut raft, &commands, empty, 1, &log);
    assert!(commands.contains(&Command::Commit { high_watermark: 18 }));

    let commands =
        respond_to_fetch(&mut raft, &commands, FetchData::Diverging { epoch: 2, end_offset: 10 }, 2, &log);
    assert!(matches!(commands.first(), Some(Command::Halt(_))), "{commands:?}");
}

#[test]
fn a_fetch_before_the_log_start_returns_the_latest_snapshot() {
    let mut log = FakeLog::new(&[(3, 50), (4, 60)], 70);
    log.start = 50;
    log.snapshots = vec![SnapshotId { end_offset: 50, epoch: 3 }, SnapshotId { end_offset: 65, epoch: 4 }];
    let mut raft = leader(&[1, 2, 3], &mut log);
    let mut body = |offset, epoch| match only_reply(&deliver(
        &mut raft,
        fetch(2, 5, offset, epoch),
        2 * ELECTION_MS,
        &log,
    ))
    .body
    {
        ReplyBody::Fetch(body) => body,
        other => panic!("{other:?}"),
    };

    let newest = FetchReply::Snapshot(SnapshotId { end_offset: 65, epoch: 4 });
    assert_eq!(body(0, 0), newest);
    assert_eq!(body(50, 2), newest, "the last fetched epoch differs");
    assert_eq!(body(60, 2), newest);
    assert_eq!(body(50, 3), FetchReply::Read { offset: 50, max_bytes: 100 });
    assert_eq!(body(65, 4), FetchReply::Read { offset: 65, max_bytes: 100 });
}

#[test]
fn duplicate_responses_are_ignored() {
    let log = FakeLog::default();
    let mut raft = raft_at_epoch_4(1, &[1, 2, 3, 4, 5]);
    let commands = raft.handle(Event::Tick, 2 * ELECTION_MS, &log);
    let (id, correlation, _) = sent_requests(&commands)
        .into_iter()
        .find(|(_, _, request)| matches!(request, Request::Vote(_)))
        .expect("a pre-vote request");

    for _ in 0..3 {
        let body = ResponseBody::Vote { granted: true };
        let response = Response { error: ErrorCode::None, epoch: 4, leader: None, body };
        raft.handle(Event::Response { from: id, correlation, response }, 2 * ELECTION_MS, &log);
    }

    assert!(
        matches!(raft.role(), Role::Prospective(ballot) if ballot.granted.len() == 2),
        "{:?}",
        raft.role()
    );
}

#[test]
fn a_voter_is_added_when_it_has_caught_up_and_one_at_a_time() {
    let mut log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = leader(&[1, 2, 3], &mut log);
    let now = 2 * ELECTION_MS + 1;
    let add = |id| Request::AddVoter { voter: voter(id), timeout_ms: 1000, ack_when_committed: true };
    let error = |commands: &[Command]| only_reply(commands).error;

    assert_eq!(
        error(&deliver(&mut raft, add(4), now, &log)),
        ErrorCode::RequestTimedOut,
        "nothing is committed yet"
    );

    deliver(&mut raft, fetch(2, 5, 11, 5), now, &log);
    assert_eq!(error(&deliver(&mut raft, add(2), now, &log)), ErrorCode::DuplicateVoter);
    assert_eq!(
        error(&deliver(&mut raft, add(4), now, &log)),
        ErrorCode::RequestTimedOut,
        "it has not fetched"
    );

    deliver(&mut raft, fetch(4, 5, 5, 4), now, &log);
    assert_eq!(error(&deliver(&mut raft, add(4), now, &log)), ErrorCode::RequestTimedOut, "it is behind");

    deliver(&mut raft, fetch(4, 5, 11, 5), now, &log);
    let commands = deliver(&mut raft, add(4), now, &log);
    let new_voters = voters(&[1, 2, 3, 4]);
    assert_eq!(commands, [Command::AppendVoters(new_voters.clone())], "no reply before the commit");

    log.append(5, 1);
    log.flushed = log.end;
    let version = KRaftVersion::Dynamic;
    raft.handle(Event::VotersChanged { voters: new_voters, version }, now, &log);
    raft.handle(Event::VotersAppended { offset: Some(11) }, now, &log);
    let remove = Request::RemoveVoter { voter: key(3) };
    assert_eq!(error(&deliver(&mut raft, remove, now, &log)), ErrorCode::RequestTimedOut, "one at a time");

    let commands = deliver(&mut raft, fetch(2, 5, 12, 5), now, &log);
    assert!(!commands.iter().any(|c| matches!(c, Command::Commit { .. })), "two of four is no majority");

    let commands = deliver(&mut raft, fetch(4, 5, 12, 5), now, &log);
    let replies = commands.iter().filter_map(|c| match c {
        Command::Reply { reply: Reply { error, body: ReplyBody::AddVoter { .. }, .. }, .. } => Some(*error),
        _ => None,
    });
    assert_eq!(replies.collect::<Vec<_>>(), [ErrorCode::None]);
}

#[test]
fn a_removed_leader_resigns_once_the_removal_is_committed() {
    let mut log = FakeLog::new(&[(4, 0)], 10);
    let mut raft = leader(&[1, 2, 3], &mut log);
    let now = 2 * ELECTION_MS + 1;
    deliver(&mut raft, fetch(2, 5, 11, 5), now, &log);

    let unknown = Request::RemoveVoter { voter: ReplicaKey::new(1, dir(9)) };
    assert_eq!(only_reply(&deliver(&mut raft, unknown, now, &log)).error, ErrorCode::VoterNotFound);

    let commands = deliver(&mut raft, Request::RemoveVoter { voter: key(1) }, now, &log);
    let remaining = voters(&[2, 3]);
    assert_eq!(commands, [Command::AppendVoters(remaining.clone())]);

    log.append(5, 1);
    log.flushed = log.end;
    raft.handle(Event::VotersChanged { voters: remaining, version: KRaftVersion::Dynamic }, now, &log);
    raft.handle(Event::VotersAppended { offset: Some(11) }, now, &log);
    deliver(&mut raft, fetch(2, 5, 12, 5), now, &log);
    assert!(raft.is_leader(), "its own replica no longer counts toward the majority");

    let commands = deliver(&mut raft, fetch(3, 5, 12, 5), now, &log);
    assert!(commands.contains(&Command::StopLeading), "{commands:?}");
    assert!(!raft.is_leader());
}

#[test]
fn discovers_the_address_of_a_known_leader_through_bootstrap_servers() {
    let mut raft = raft(9, &[], ElectionState { epoch: 4, leader: Some(1), ..ElectionState::NONE });
    let log = FakeLog::default();

    let commands = raft.handle(Event::Tick, 0, &log);
    let requests = sent_requests(&commands);
    let [(to, correlation, Request::Fetch(_))] = requests.as_slice() else { panic!("a discovery fetch") };
    assert_eq!(*to, -2, "a bootstrap server");

    let leader = Leader { id: 1, endpoints: voter(1).endpoints };
    let body = ResponseBody::Fetch(FetchData::Records { records: Bytes::new(), high_watermark: 0 });
    let response = Response { error: ErrorCode::None, epoch: 4, leader: Some(leader), body };
    raft.handle(Event::Response { from: *to, correlation: *correlation, response }, 10, &log);
    assert!(matches!(raft.role(), Role::Follower(_)), "{:?}", raft.role());
}
