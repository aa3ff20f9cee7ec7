use super::*;

const NOW: i64 = 1_000_000;

fn replica(id: i32, disk: u8, age_ms: i64) -> QuorumReplica {
    QuorumReplica {
        id,
        directory: Uuid::from_bytes([disk; 16]),
        caught_up_ms: NOW - age_ms,
        fetched_ms: NOW - age_ms,
    }
}

/// Builds a quorum from (ID, lag in ms) pairs. Each node is on disk ID + 1, and node 0 is the leader.
fn quorum(voters: &[(i32, i64)], observers: &[(i32, i64)]) -> Quorum {
    let all = |list: &[(i32, i64)]| {
        list.iter().map(|(id, age)| replica(*id, u8::try_from(*id + 1).unwrap(), *age)).collect()
    };
    Quorum { leader: Some(0), voters: all(voters), observers: all(observers) }
}

fn desired_voters(ids: &[i32]) -> BTreeSet<i32> {
    ids.iter().copied().collect()
}

fn add(id: i32) -> QuorumPlan {
    QuorumPlan::Step(VoterChange::Add {
        id,
        directory: Uuid::from_bytes([u8::try_from(id + 1).unwrap(); 16]),
    })
}

fn remove(id: i32) -> QuorumPlan {
    QuorumPlan::Step(VoterChange::Remove {
        id,
        directory: Uuid::from_bytes([u8::try_from(id + 1).unwrap(); 16]),
    })
}

#[test]
fn does_nothing_if_the_voters_match() {
    assert_eq!(
        plan(&desired_voters(&[0, 1, 2]), &quorum(&[(0, 0), (1, 0), (2, 99_999)], &[(5, 0)])),
        QuorumPlan::UpToDate
    );
    let electing = Quorum { leader: None, ..quorum(&[(0, 0)], &[]) };
    assert_eq!(plan(&desired_voters(&[0]), &electing), QuorumPlan::UpToDate);
}

#[test]
fn scales_from_one_voter_to_three_one_at_a_time() {
    let all = desired_voters(&[0, 1, 2]);
    assert_eq!(plan(&all, &quorum(&[(0, 0)], &[(1, 100), (2, 100)])), add(1));
    assert_eq!(plan(&all, &quorum(&[(0, 0), (1, 100)], &[(2, 100)])), add(2));
    assert_eq!(plan(&all, &quorum(&[(0, 0), (1, 0), (2, 0)], &[])), QuorumPlan::UpToDate);
}

#[test]
fn skips_a_candidate_that_has_not_caught_up() {
    let all = desired_voters(&[0, 1, 2]);
    assert_eq!(plan(&all, &quorum(&[(0, 0)], &[(1, 60_000), (2, 0)])), add(2));
    let QuorumPlan::Blocked(reason) = plan(&all, &quorum(&[(0, 0)], &[(1, 60_000)])) else { panic!("waits") };
    assert!(reason.contains("controller 1"), "{reason}");
}

#[test]
fn adds_no_voter_if_that_would_lose_the_majority() {
    // Four voters need three that are up, but only node 0 and the new one are.
    let current_quorum = quorum(&[(0, 0), (1, 60_000), (2, 60_000)], &[(3, 0)]);
    assert!(matches!(plan(&desired_voters(&[0, 1, 2, 3]), &current_quorum), QuorumPlan::Blocked(_)));
}

#[test]
fn removes_the_leader_last() {
    assert_eq!(plan(&desired_voters(&[1]), &quorum(&[(0, 0), (1, 0), (2, 0)], &[])), remove(2));
    assert_eq!(plan(&desired_voters(&[1]), &quorum(&[(0, 0), (1, 0)], &[])), remove(0));
}

#[test]
fn removes_an_unavailable_voter_first() {
    assert_eq!(
        plan(&desired_voters(&[0, 1, 2]), &quorum(&[(0, 0), (1, 0), (2, 0), (3, 60_000), (4, 0)], &[])),
        remove(3)
    );
}

#[test]
fn removes_no_voter_if_that_would_lose_the_majority() {
    let current_quorum = quorum(&[(0, 0), (1, 60_000), (2, 0)], &[]);
    assert!(
        matches!(plan(&desired_voters(&[0, 1]), &current_quorum), QuorumPlan::Blocked(_)),
        "1 of 2 is no majority"
    );
    assert_eq!(plan(&desired_voters(&[0, 2]), &current_quorum), remove(1));
}

#[test]
fn adds_new_voters_before_removing_old_ones() {
    assert_eq!(plan(&desired_voters(&[0, 2]), &quorum(&[(0, 0), (1, 0)], &[(2, 0)])), add(2));
    assert!(matches!(
        plan(&desired_voters(&[0, 2]), &quorum(&[(0, 0), (1, 0)], &[])),
        QuorumPlan::Blocked(_)
    ));
}

#[test]
fn removes_the_old_voter_entry_of_a_node_with_a_new_disk_first() {
    let mut current_quorum = quorum(&[(0, 0), (1, 0), (2, 60_000)], &[]);
    current_quorum.observers.push(replica(2, 77, 100));
    let all = desired_voters(&[0, 1, 2]);
    assert_eq!(plan(&all, &current_quorum), remove(2));

    current_quorum.voters[2] = replica(2, 3, 5_000);
    assert!(
        matches!(plan(&all, &current_quorum), QuorumPlan::Blocked(_)),
        "the old directory fetched recently"
    );

    current_quorum.voters.pop();
    assert_eq!(
        plan(&all, &current_quorum),
        QuorumPlan::Step(VoterChange::Add { id: 2, directory: Uuid::from_bytes([77; 16]) })
    );
}

#[test]
fn static_voters_are_left_alone() {
    let mut current_quorum = quorum(&[(0, 0)], &[(1, 0)]);
    current_quorum.voters[0].directory = Uuid::ZERO;
    assert!(matches!(plan(&desired_voters(&[0, 1]), &current_quorum), QuorumPlan::Blocked(_)));
}

#[test]
fn the_majority_for_a_restart_excludes_the_restarting_node() {
    assert_eq!(quorum(&[(0, 0), (1, 0), (2, 0)], &[]).other_caught_up_voters_and_majority(0), (2, 2));
    assert_eq!(quorum(&[(0, 0), (1, 60_000), (2, 0)], &[]).other_caught_up_voters_and_majority(2), (1, 2));
}

/// For every combination of current, desired and running nodes out of five: the steps reach the desired
/// voters if enough nodes are up, and no step leaves the voters without a live majority.
#[test]
fn every_combination_of_running_nodes_is_safe() {
    for from in 0_u32..32 {
        for to in 1_u32..32 {
            for up in 0_u32..32 {
                check_transition(from | 1, to, up | 1);
            }
        }
    }
}

fn check_transition(from: u32, to: u32, up: u32) {
    let members = |set: u32| (0..5).filter(move |id| set & (1 << id) != 0);
    let age = |id: i32| if up & (1 << id) != 0 { 0 } else { 60_000 };
    let goal: BTreeSet<i32> = members(to).collect();
    let mut voters: BTreeSet<i32> = members(from).collect();
    if members(from & up).count() * 2 <= voters.len() {
        return;
    }

    for _ in 0..12 {
        let list: Vec<_> = voters.iter().map(|id| (*id, age(*id))).collect();
        let rest: Vec<_> = (0..5).filter(|id| !voters.contains(id)).map(|id| (id, age(id))).collect();
        let leader = voters.iter().copied().find(|id| age(*id) == 0);
        match plan(&goal, &Quorum { leader, ..quorum(&list, &rest) }) {
            QuorumPlan::UpToDate => {
                assert_eq!(voters, goal, "from {from:b} up {up:b}");
                return;
            }
            QuorumPlan::Blocked(_) => {
                assert!(to & !up != 0 || from & !up != 0, "waits with all up: {from:b} to {to:b}");
                return;
            }
            QuorumPlan::Step(VoterChange::Add { id, .. }) => assert!(voters.insert(id)),
            QuorumPlan::Step(VoterChange::Remove { id, .. }) => assert!(voters.remove(&id)),
        }

        let live = voters.iter().filter(|id| age(**id) == 0).count();
        assert!(live * 2 > voters.len(), "{voters:?} with {up:b} up");
    }
    panic!("from {from:b} to {to:b} does not end");
}
