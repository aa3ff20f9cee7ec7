//! Scenario tests for a single classic group.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;

use super::*;

pub(super) const LIMITS: ClassicGroupLimits = ClassicGroupLimits {
    min_session_timeout_ms: 6_000,
    max_session_timeout_ms: 1_800_000,
    initial_rebalance_delay_ms: 3_000,
    max_size: 1_000,
};

/// A group with a manual clock. Records its responses by token.
struct Fixture {
    group: ClassicGroup,
    limits: ClassicGroupLimits,
    clock: i64,
    tokens: u64,
    responses: HashMap<RequestToken, ClassicResponse>,
    writes: Vec<(GroupSnapshot, GroupWrite)>,
}

impl Fixture {
    fn new() -> Self {
        let group = ClassicGroup::new("g".into(), Now { monotonic_ms: 0, wall_ms: 1_000_000 });
        Self { group, limits: LIMITS, clock: 0, tokens: 0, responses: HashMap::new(), writes: Vec::new() }
    }

    fn now(&self) -> Now {
        Now { monotonic_ms: self.clock, wall_ms: 1_000_000 + self.clock }
    }

    fn record_effects(&mut self, out: GroupEffects) {
        for (token, response) in out.responses {
            assert!(self.responses.insert(token, response).is_none(), "{token:?} answered twice");
        }
        self.writes.extend(out.write.map(|write| (self.group.snapshot(), write)));
    }

    fn request(&mut self, member_id: &str) -> JoinRequest {
        self.tokens += 1;
        JoinRequest {
            member_id: member_id.into(),
            fresh_member_id: format!("m{}", self.tokens).into(),
            instance_id: None,
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            protocol_type: "consumer".into(),
            protocols: vec![protocol("range", "x")],
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            requires_known_member_id: false,
            supports_skip_assignment: true,
            reason: None,
        }
    }

    fn join_with(&mut self, join: JoinRequest) -> RequestToken {
        let token = RequestToken(self.tokens);
        let mut out = GroupEffects::default();
        self.group.join(token, join, &self.limits, self.now(), &mut out);
        self.record_effects(out);
        token
    }

    fn join(&mut self, member_id: &str) -> RequestToken {
        let join = self.request(member_id);
        self.join_with(join)
    }

    fn join_static(&mut self, member_id: &str, instance_id: &str) -> RequestToken {
        let mut join = self.request(member_id);
        join.instance_id = Some(instance_id.into());
        self.join_with(join)
    }

    fn sync(&mut self, joined: &JoinResponse, assignments: &[(&str, &str)]) -> RequestToken {
        self.sync_as(&joined.member_id.clone(), joined.generation, assignments)
    }

    fn sync_as(&mut self, member_id: &str, generation: i32, assignments: &[(&str, &str)]) -> RequestToken {
        self.tokens += 1;
        let token = RequestToken(self.tokens);
        let assignments: BTreeMap<Str, Bytes> = assignments
            .iter()
            .map(|(id, bytes)| (Str::from(*id), Bytes::copy_from_slice(bytes.as_bytes())))
            .collect();
        let sync = SyncRequest {
            member_id: member_id.into(),
            instance_id: None,
            generation,
            protocol_type: None,
            protocol_name: None,
            assignments,
        };

        let mut out = GroupEffects::default();
        self.group.sync(token, sync, self.now(), &mut out);
        self.record_effects(out);
        token
    }

    fn leave(&mut self, member_id: &str, instance_id: Option<&str>) -> Vec<ErrorCode> {
        let leaving =
            [LeavingMember { member_id: member_id.into(), instance_id: instance_id.map(Str::from) }];
        let mut out = GroupEffects::default();
        let results = self.group.leave(&leaving, &self.limits, self.now(), &mut out);
        self.record_effects(out);
        results
    }

    fn heartbeat(&mut self, joined: &JoinResponse) -> Result<(), ErrorCode> {
        let from = MemberRef { member_id: &joined.member_id, instance_id: None };
        self.group.heartbeat(from, joined.generation, self.now())
    }

    fn advance(&mut self, ms: i64) {
        let until = self.clock + ms;
        while let Some(deadline) = self.group.next_deadline().filter(|deadline| *deadline <= until) {
            self.clock = self.clock.max(deadline);
            let mut out = GroupEffects::default();
            self.group.on_deadline(&self.limits, self.now(), &mut out);
            self.record_effects(out);
        }
        self.clock = until;
    }

    fn join_response(&self, token: RequestToken) -> JoinResponse {
        match self.responses.get(&token) {
            Some(ClassicResponse::Join(Ok(joined))) => joined.clone(),
            other => panic!("{token:?} has {other:?}"),
        }
    }

    fn join_error(&self, token: RequestToken) -> ErrorCode {
        match self.responses.get(&token) {
            Some(ClassicResponse::Join(Err(rejection))) => rejection.error,
            other => panic!("{token:?} has {other:?}"),
        }
    }

    fn sync_response(&self, token: RequestToken) -> Result<Bytes, ErrorCode> {
        match self.responses.get(&token) {
            Some(ClassicResponse::Sync(response)) => response.clone().map(|synced| synced.assignment),
            other => panic!("{token:?} has {other:?}"),
        }
    }

    fn is_pending(&self, token: RequestToken) -> bool {
        !self.responses.contains_key(&token)
    }

    /// Forms a stable group of two members, and returns the leader and the follower.
    fn stable_pair(&mut self) -> (JoinResponse, JoinResponse) {
        let a = self.join("");
        let b = self.join("");
        self.complete_rebalance(a, b)
    }

    fn complete_rebalance(&mut self, a: RequestToken, b: RequestToken) -> (JoinResponse, JoinResponse) {
        self.advance(7_000);
        let a = self.join_response(a);
        let b = self.join_response(b);
        let (leader, follower) = if a.leader == a.member_id { (a, b) } else { (b, a) };

        let second = self.sync(&follower, &[]);
        let first = self.sync(&leader, &[(&leader.member_id, "L"), (&follower.member_id, "F")]);

        assert_eq!(std::mem::take(&mut self.writes).len(), 1);
        assert_eq!(self.sync_response(first), Ok(Bytes::from_static(b"L")));
        assert_eq!(self.sync_response(second), Ok(Bytes::from_static(b"F")));
        assert_eq!(self.group.state(), ClassicGroupState::Stable);
        (leader, follower)
    }
}

pub(super) fn protocol(name: &str, metadata: &str) -> Protocol {
    Protocol { name: name.into(), metadata: Bytes::copy_from_slice(metadata.as_bytes()) }
}

#[test]
fn a_dynamic_member_of_a_new_client_joins_in_two_steps() {
    let mut fixture = Fixture::new();
    let mut join = fixture.request("");
    join.requires_known_member_id = true;
    let token = fixture.join_with(join);
    let id = match &fixture.responses[&token] {
        ClassicResponse::Join(Err(rejection)) if rejection.error == ErrorCode::MemberIdRequired => {
            rejection.member_id.clone()
        }
        other => panic!("{other:?}"),
    };
    assert_eq!(fixture.group.state(), ClassicGroupState::Empty);
    assert!(!fixture.group.is_unused());

    let token = fixture.join(&id);
    fixture.advance(2_999);
    assert!(fixture.is_pending(token), "the first rebalance waits for others");

    fixture.advance(4_001);
    let joined = fixture.join_response(token);
    assert_eq!((joined.generation, &joined.leader, joined.members.len()), (1, &id, 1));
}

#[test]
fn an_unused_member_id_expires() {
    let mut fixture = Fixture::new();
    let mut join = fixture.request("");
    join.requires_known_member_id = true;
    fixture.join_with(join);

    fixture.advance(10_000);
    assert!(fixture.group.is_unused());

    let token = fixture.join("m1");
    assert_eq!(fixture.join_error(token), ErrorCode::UnknownMemberId);
}

#[test]
fn each_new_member_extends_the_initial_delay_up_to_the_rebalance_timeout() {
    let mut fixture = Fixture::new();
    let mut tokens = Vec::new();
    for _ in 0..3 {
        let mut join = fixture.request("");
        join.rebalance_timeout_ms = 7_000;
        tokens.push(fixture.join_with(join));
        fixture.advance(2_000);
    }
    // Members joined at 0, 2 and 4 s. The 3 s delay is extended to 6 s, and then by the remainder of the 7 s
    // timeout.
    assert!(tokens.iter().all(|token| fixture.is_pending(*token)));

    fixture.advance(2_000);
    let generations: Vec<i32> = tokens.iter().map(|token| fixture.join_response(*token).generation).collect();
    assert_eq!(generations, [1, 1, 1]);
}

#[test]
fn a_third_member_triggers_a_rebalance() {
    let mut fixture = Fixture::new();
    let (leader, follower) = fixture.stable_pair();
    assert_eq!((leader.members.len(), follower.members.len()), (2, 0));
    assert_eq!(fixture.heartbeat(&follower), Ok(()));

    let third = fixture.join("");
    assert_eq!(fixture.heartbeat(&follower), Err(ErrorCode::RebalanceInProgress));
    let first = fixture.join(&leader.member_id);
    assert!(fixture.is_pending(third) && fixture.is_pending(first));

    let second = fixture.join(&follower.member_id);
    for token in [first, second, third] {
        assert_eq!(fixture.join_response(token).generation, 2);
    }
    assert_eq!(fixture.heartbeat(&follower), Err(ErrorCode::IllegalGeneration));
}

#[test]
fn removes_a_member_that_does_not_rejoin_in_time() {
    let mut fixture = Fixture::new();
    let (leader, follower) = fixture.stable_pair();

    let rejoin = fixture.join(&leader.member_id);
    for _ in 0..12 {
        fixture.advance(5_000);
        let _ = fixture.heartbeat(&follower);
    }

    assert_eq!(fixture.join_response(rejoin).members.len(), 1);
    let late = fixture.join(&follower.member_id);
    assert_eq!(fixture.join_error(late), ErrorCode::UnknownMemberId);
}

#[test]
fn a_silent_member_expires_and_the_others_rebalance() {
    let mut fixture = Fixture::new();
    let (leader, follower) = fixture.stable_pair();

    fixture.advance(6_000);
    assert_eq!(fixture.heartbeat(&leader), Ok(()));

    fixture.advance(6_000);
    assert_eq!(fixture.heartbeat(&follower), Err(ErrorCode::UnknownMemberId));
    assert_eq!(fixture.heartbeat(&leader), Err(ErrorCode::RebalanceInProgress));

    let rejoin = fixture.join(&leader.member_id);
    assert_eq!(fixture.join_response(rejoin).generation, 2);
}

#[test]
fn a_follower_that_rejoins_unchanged_keeps_the_generation_and_a_leader_does_not() {
    let mut fixture = Fixture::new();
    let (leader, follower) = fixture.stable_pair();
    let token = fixture.join(&follower.member_id);
    assert_eq!(fixture.join_response(token).generation, 1);
    assert_eq!(fixture.group.state(), ClassicGroupState::Stable);

    let mut changed = fixture.request(&follower.member_id);
    changed.protocols = vec![protocol("range", "y")];
    let changed = fixture.join_with(changed);
    assert!(fixture.is_pending(changed));
    let token = fixture.join(&leader.member_id);
    assert_eq!((fixture.join_response(token).generation, fixture.join_response(changed).generation), (2, 2));

    let token = fixture.sync_as(&leader.member_id, 2, &[]);
    assert_eq!(fixture.sync_response(token), Ok(Bytes::new()));
    let token = fixture.join(&leader.member_id);
    assert!(fixture.is_pending(token));
    assert_eq!(fixture.group.state(), ClassicGroupState::PreparingRebalance);
}

#[test]
fn removes_a_member_that_does_not_sync_in_time() {
    let mut fixture = Fixture::new();
    let a = fixture.join("");
    let b = fixture.join("");
    fixture.advance(7_000);
    let a = fixture.join_response(a);
    let b = fixture.join_response(b);
    let (leader, follower) = if a.leader == a.member_id { (a, b) } else { (b, a) };

    let token = fixture.sync(&follower, &[]);
    for _ in 0..12 {
        fixture.advance(5_000);
        let _ = fixture.heartbeat(&leader);
    }

    assert_eq!(fixture.sync_response(token), Err(ErrorCode::RebalanceInProgress));
    assert!(!fixture.group.members().contains(&leader.member_id));
}

#[test]
fn sync_checks_generation_protocol_and_state() {
    let mut fixture = Fixture::new();
    let (leader, follower) = fixture.stable_pair();

    let token = fixture.sync_as(&follower.member_id, 7, &[]);
    assert_eq!(fixture.sync_response(token), Err(ErrorCode::IllegalGeneration));
    let token = fixture.sync_as("nobody", 1, &[]);
    assert_eq!(fixture.sync_response(token), Err(ErrorCode::UnknownMemberId));

    let mut out = GroupEffects::default();
    let sync = SyncRequest {
        member_id: follower.member_id.clone(),
        instance_id: None,
        generation: 1,
        protocol_type: Some("connect".into()),
        protocol_name: Some("range".into()),
        assignments: BTreeMap::new(),
    };
    fixture.group.sync(RequestToken(900), sync, fixture.now(), &mut out);
    fixture.record_effects(out);
    assert_eq!(fixture.sync_response(RequestToken(900)), Err(ErrorCode::InconsistentGroupProtocol));

    fixture.join(&leader.member_id);
    let token = fixture.sync_as(&follower.member_id, 1, &[]);
    assert_eq!(fixture.sync_response(token), Err(ErrorCode::RebalanceInProgress));
}

#[test]
fn selects_the_common_protocol_with_the_most_votes() {
    let mut fixture = Fixture::new();
    let offers = [["a", "b", "c"], ["c", "b", "x"], ["b", "c", "y"]];
    let mut tokens = Vec::new();
    for offer in offers {
        let mut join = fixture.request("");
        join.protocols = offer.iter().map(|name| protocol(name, name)).collect();
        tokens.push(fixture.join_with(join));
    }

    let mut incompatible = fixture.request("");
    incompatible.protocols = vec![protocol("a", "")];
    let incompatible = fixture.join_with(incompatible);
    assert_eq!(fixture.join_error(incompatible), ErrorCode::InconsistentGroupProtocol);

    fixture.advance(6_000);
    assert_eq!(fixture.join_response(tokens[0]).protocol_name.as_deref(), Some("b"));
    let leader = tokens
        .iter()
        .map(|token| fixture.join_response(*token))
        .find(|joined| joined.leader == joined.member_id)
        .unwrap();
    assert!(leader.members.iter().all(|member| member.metadata == "b"));
}

#[test]
fn rejects_a_different_protocol_type_or_an_empty_protocol_list() {
    let mut fixture = Fixture::new();
    let mut join = fixture.request("");
    join.protocols = Vec::new();
    let token = fixture.join_with(join);
    assert_eq!(fixture.join_error(token), ErrorCode::InconsistentGroupProtocol);

    fixture.join("");
    let mut join = fixture.request("");
    join.protocol_type = "connect".into();
    let token = fixture.join_with(join);
    assert_eq!(fixture.join_error(token), ErrorCode::InconsistentGroupProtocol);
}

#[test]
fn session_timeouts_and_size_are_bounded() {
    let mut fixture = Fixture::new();
    for timeout in [5_999, 1_800_001, -1] {
        let mut join = fixture.request("");
        join.session_timeout_ms = timeout;
        let token = fixture.join_with(join);
        assert_eq!(fixture.join_error(token), ErrorCode::InvalidSessionTimeout);
    }

    fixture.limits.max_size = 2;
    let (leader, _) = fixture.stable_pair();
    let token = fixture.join("");
    assert_eq!(fixture.join_error(token), ErrorCode::GroupMaxSizeReached);
    assert_eq!(fixture.heartbeat(&leader), Ok(()));
}

#[test]
fn writes_an_empty_group_when_the_last_member_leaves() {
    let mut fixture = Fixture::new();
    let (leader, follower) = fixture.stable_pair();
    assert_eq!(fixture.leave("nobody", None), [ErrorCode::UnknownMemberId]);

    assert_eq!(fixture.leave(&leader.member_id, None), [ErrorCode::None]);
    assert_eq!(fixture.group.members().leader(), Some(&follower.member_id));

    assert_eq!(fixture.leave(&follower.member_id, None), [ErrorCode::None]);
    assert_eq!(fixture.group.state(), ClassicGroupState::Empty);

    let (written, _) = fixture.writes.remove(0);
    assert_eq!((written.generation, written.members.len(), &written.leader), (2, 0, &None));
    assert_eq!(written.protocol_type.as_deref(), Some("consumer"));
}

#[test]
fn a_static_member_rejoins_without_a_rebalance_and_its_old_id_is_fenced() {
    let mut fixture = Fixture::new();
    let a = fixture.join_static("", "one");
    let b = fixture.join_static("", "two");
    let (leader, follower) = fixture.complete_rebalance(a, b);
    let instance = fixture.group.members().get(&follower.member_id).unwrap().instance_id.clone().unwrap();

    let token = fixture.join_static("", &instance);
    let (written, _) = fixture.writes.remove(0);
    assert_eq!(
        written
            .members
            .iter()
            .find(|member| member.instance_id.as_ref() == Some(&instance))
            .unwrap()
            .assignment,
        "F"
    );

    let rejoined = fixture.join_response(token);
    assert_eq!((rejoined.generation, &rejoined.leader), (1, &leader.member_id));
    assert_ne!(rejoined.member_id, follower.member_id);
    assert_eq!(fixture.group.state(), ClassicGroupState::Stable);

    let token = fixture.sync(&rejoined, &[]);
    assert_eq!(fixture.sync_response(token), Ok(Bytes::from_static(b"F")));

    let old = MemberRef { member_id: &follower.member_id, instance_id: Some(&instance) };
    let now = fixture.now();
    assert_eq!(fixture.group.heartbeat(old, 1, now), Err(ErrorCode::FencedInstanceId));
    assert_eq!(fixture.group.check_commit(old, 1, now), Err(ErrorCode::FencedInstanceId));
    let fenced = fixture.join_static(&follower.member_id, &instance);
    assert_eq!(fixture.join_error(fenced), ErrorCode::FencedInstanceId);
    assert_eq!(fixture.leave(&follower.member_id, Some(&instance)), [ErrorCode::FencedInstanceId]);
    assert_eq!(fixture.leave("", Some(&instance)), [ErrorCode::None]);
}

#[test]
fn a_rejoining_static_leader_skips_the_assignment() {
    let mut fixture = Fixture::new();
    let a = fixture.join_static("", "one");
    let b = fixture.join_static("", "two");
    let (leader, _) = fixture.complete_rebalance(a, b);
    let instance = fixture.group.members().get(&leader.member_id).unwrap().instance_id.clone().unwrap();

    let token = fixture.join_static("", &instance);
    let rejoined = fixture.join_response(token);
    assert!(rejoined.skip_assignment && rejoined.leader == rejoined.member_id && rejoined.members.len() == 2);

    let mut old_client = fixture.request("");
    old_client.instance_id = Some(instance);
    old_client.supports_skip_assignment = false;
    let token = fixture.join_with(old_client);
    let old_client_response = fixture.join_response(token);
    assert!(
        !old_client_response.skip_assignment
            && old_client_response.leader == rejoined.member_id
            && old_client_response.members.is_empty()
    );
}

#[test]
fn a_static_member_that_changes_the_protocol_causes_a_rebalance() {
    let mut fixture = Fixture::new();
    let a = fixture.join_static("", "one");
    let b = fixture.join_static("", "two");
    for token in [a, b] {
        assert!(fixture.is_pending(token));
    }
    fixture.complete_rebalance(a, b);

    let mut join = fixture.request("");
    join.instance_id = Some("one".into());
    join.protocols = vec![protocol("roundrobin", "x"), protocol("range", "x")];
    fixture.join_with(join);
    // "range" is still the only protocol that both members support.
    assert_eq!(fixture.group.state(), ClassicGroupState::Stable);

    let mut join = fixture.request("");
    join.instance_id = Some("two".into());
    join.protocols = vec![protocol("roundrobin", "x"), protocol("range", "x")];
    let token = fixture.join_with(join);
    assert_eq!(fixture.group.state(), ClassicGroupState::PreparingRebalance);
    assert!(fixture.is_pending(token));
}

#[test]
fn a_static_member_is_removed_only_when_its_session_expires() {
    let mut fixture = Fixture::new();
    let a = fixture.join_static("", "one");
    let b = fixture.join_static("", "two");
    let (leader, follower) = fixture.complete_rebalance(a, b);
    fixture.leave("", Some("nobody"));

    fixture.advance(9_000);
    assert_eq!(fixture.heartbeat(&leader), Ok(()));
    assert_eq!(fixture.group.state(), ClassicGroupState::Stable);

    fixture.advance(2_000);
    assert!(!fixture.group.members().contains(&follower.member_id));
    assert_eq!(fixture.group.state(), ClassicGroupState::PreparingRebalance);
}

#[test]
fn commits_are_fenced_by_member_and_generation() {
    let mut fixture = Fixture::new();
    let empty_id = Str::default();
    let non_member = MemberRef { member_id: &empty_id, instance_id: None };
    let now = fixture.now();
    assert_eq!(fixture.group.check_commit(non_member, -1, now), Ok(()), "the group is empty");

    let (leader, follower) = fixture.stable_pair();
    let now = fixture.now();
    assert_eq!(fixture.group.check_commit(non_member, -1, now), Err(ErrorCode::UnknownMemberId));
    let member = MemberRef { member_id: &leader.member_id, instance_id: None };
    assert_eq!(fixture.group.check_commit(member, 0, now), Err(ErrorCode::IllegalGeneration));
    assert_eq!(fixture.group.check_commit(member, 1, now), Ok(()));

    fixture.join(&leader.member_id);
    assert_eq!(
        fixture.group.check_commit(member, 1, now),
        Ok(()),
        "commits are allowed during the join phase"
    );
    fixture.join(&follower.member_id);
    assert_eq!(fixture.group.state(), ClassicGroupState::CompletingRebalance);
    assert_eq!(fixture.group.check_commit(member, 2, now), Err(ErrorCode::RebalanceInProgress));
}

#[test]
fn restores_a_group_from_its_record() {
    let mut fixture = Fixture::new();
    let (leader, follower) = fixture.stable_pair();
    let snapshot = fixture.group.snapshot();
    let mut group = ClassicGroup::from_snapshot("g".into(), snapshot.clone());
    assert_eq!(group.snapshot(), snapshot);
    assert_eq!((group.state(), group.generation()), (ClassicGroupState::Stable, 1));

    let mut out = GroupEffects::default();
    group.on_loaded(&LIMITS, fixture.now(), &mut out);
    let from = MemberRef { member_id: &follower.member_id, instance_id: None };
    assert_eq!(group.heartbeat(from, 1, fixture.now()), Ok(()));

    let later = Now { monotonic_ms: fixture.clock + 10_000, ..fixture.now() };
    group.on_deadline(&LIMITS, later, &mut out);
    assert!(!group.members().contains(&leader.member_id));
}

#[test]
fn the_start_of_offset_retention_depends_on_the_group_state() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.group.retention_start(5), Some(5), "a group that only stores offsets");

    let (leader, follower) = fixture.stable_pair();
    assert_eq!(fixture.group.retention_start(5), None, "the subscription cannot be read");

    fixture.leave(&leader.member_id, None);
    fixture.leave(&follower.member_id, None);
    assert_eq!(fixture.group.retention_start(5), Some(1_007_000));
}
