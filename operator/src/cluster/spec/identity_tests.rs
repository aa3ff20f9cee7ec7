//! Which nodes a pool keeps, loses and gets back.

use super::*;
use crate::{
    cluster::observe::Observed,
    fixtures::{cluster, ids, validated},
};
use ottla_api::names::pool_and_id;
use serde_json::json;

/// So many nodes, those with `leaving` not among them, after a pass that had `before`; `sets` run and
/// `claims` are there.
fn stay(replicas: i32, leaving: &[i32], before: &[i32], sets: &[i32], claims: &[i32]) -> Vec<i32> {
    let all = validated(&cluster(|s| s["nodePools"][0]["replicas"] = json!(6)), &Default::default()).unwrap();
    let made = crate::cluster::build::foundation(&all, &Observed::default()).claims;
    let has = |of: &[i32], id: Option<(String, NodeId)>| id.is_some_and(|(_, id)| of.contains(&id.0));
    let claims: Vec<_> = made.into_iter().filter(|claim| has(claims, pool_and_id(claim))).collect();
    let workload = crate::cluster::build::workload(&all, &Default::default(), &Default::default());
    let made = workload.nodes.into_iter().map(|node| node.stateful_set);
    let sets: Vec<_> = made.filter(|set| has(sets, pool_and_id(set))).collect();
    let mut resource = cluster(|s| {
        s["nodePools"][0]["replicas"] = json!(replicas);
        s["nodePools"][0]["leaving"] = json!(leaving);
    });
    resource.status = Some(ottla_api::KafkaClusterStatus { node_ids: before.to_vec(), ..Default::default() });
    assign(&resource, &claims, &sets, ids()).unwrap().nodes.into_keys().map(|id| id.0).collect()
}

#[test]
fn fewer_take_the_highest_away_unless_others_are_named() {
    let three = [0, 1, 2];
    assert_eq!(stay(2, &[], &three, &three, &three), [0, 1]);
    assert_eq!(stay(2, &[0], &three, &three, &three), [1, 2]);
    assert_eq!(stay(3, &[1], &three, &three, &three), [0, 2, 3], "another one takes its place");
    assert_eq!(stay(3, &[1, 3], &three, &three, &three), [0, 2, 4], "3 is not to come back either");
}

#[test]
fn who_has_left_comes_back_only_where_one_more_is_asked_for() {
    let claims = [0, 1, 2, 3];
    assert_eq!(stay(3, &[], &[0, 2, 3], &[0, 2, 3], &claims), [0, 2, 3], "the name is taken out of leaving");
    assert_eq!(stay(3, &[], &[0, 2, 3], &[0, 2], &claims), [0, 2, 3], "whose set was deleted is made again");
    assert_eq!(stay(3, &[], &[], &[0, 2, 3], &claims), [0, 2, 3], "without a status");
    assert_eq!(stay(4, &[], &[0, 2, 3], &[0, 2, 3], &claims), [0, 1, 2, 3]);
    assert_eq!(stay(2, &[], &[], &[], &[4, 5]), [4, 5], "a new cluster takes up kept claims");
}

#[test]
fn a_node_that_still_leaves_stays_when_one_more_is_asked_for() {
    assert_eq!(stay(3, &[], &[1, 2], &[0, 1, 2], &[0, 1, 2, 3]), [0, 1, 2]);
}
