use super::*;
use crate::{
    cluster::observe::Observed,
    fixtures::{cluster, validated},
};
use ottla_client::admin::{Lack, Seen};
use serde_json::json;

/// Two nodes that have had TLS and the authorizer on trial for `seconds`.
fn after(seconds: i64, change: impl FnOnce(&mut ValidatedCluster, &mut Reports)) -> SecurityStatus {
    let resource = cluster(|spec| {
        spec["nodePools"][0]["replicas"] = json!(2);
        spec["listeners"][0]["tls"] = json!(true);
        spec["authorization"] = json!({"type": "simple"});
        spec["security"] = json!({"target": "open", "quietSeconds": 60});
    });
    let mut cluster = validated(&resource, &Observed::default()).unwrap();
    cluster.security.target = Some(Target::Closed);
    let quiet = AccessReport { watched_ms: 1_000_000, ..AccessReport::default() };
    let mut reports = Reports { all: vec![quiet; 2], ..Reports::default() };
    let first = plan(&cluster, None, &reports, Timestamp::UNIX_EPOCH);
    change(&mut cluster, &mut reports);
    plan(&cluster, Some(&first), &reports, later(Timestamp::UNIX_EPOCH, seconds))
}

fn enforced(status: &SecurityStatus) -> [bool; 2] {
    ["internal.tls", "authorization"].map(|name| status.protections[name] == Stage::Enforced)
}

#[test]
fn a_trial_ends_only_when_every_node_has_watched_all_the_time() {
    let ended = after(60, |_, _| {});
    assert_eq!((enforced(&ended), ended.pending_nodes), ([true; 2], vec![0, 1]));
    for held in [
        after(59, |_, _| {}),
        after(60, |_, reports| reports.all.truncate(1)),
        after(60, |_, reports| reports.pending.push(1)),
        after(60, |_, reports| reports.all[1].watched_ms = 59_000),
        after(60, |cluster, _| cluster.security.target = Some(Target::Trial)),
        after(60, |cluster, _| cluster.protections.extend([("external.tls".to_owned(), Stage::Trial)])),
    ] {
        assert_eq!(enforced(&held), [false; 2], "{held:?}");
    }
}

#[test]
fn an_open_client_holds_back_its_listener_and_is_named() {
    let seen = |ago_ms| {
        let what = OpenClient {
            listener: "INTERNAL".into(),
            lacks: Lack::Tls,
            address: "::1".into(),
            client_id: "shop".into(),
        };
        after(600, |_, reports| reports.all[1].open_clients.push(Seen { what, ago_ms }))
    };
    assert_eq!((enforced(&seen(59_000)), enforced(&seen(60_000))), ([false, true], [true; 2]));
    assert_eq!(seen(0).open_clients, ["internal.tls: \"shop\" at ::1"]);
}

#[test]
fn what_would_be_refused_is_proposed_as_entries_of_a_user() {
    let denied =
        [("Topic", "orders", "Write"), ("Cluster", "kafka-cluster", "Describe"), ("Topic", "orders", "Read")];
    let denials = denied.map(|(type_, resource, operation)| Seen {
        what: Denial {
            principal: "User:ada".into(),
            resource_type: type_.into(),
            resource: resource.into(),
            operation: operation.into(),
        },
        ago_ms: 0,
    });
    let status = after(600, |_, reports| reports.all.iter_mut().for_each(|it| it.denials = denials.to_vec()));
    assert_eq!(enforced(&status), [true, false]);
    let acls = json!([
        {"resource": {"type": "cluster"}, "operations": ["Describe"]},
        {"resource": {"type": "topic", "name": "orders"}, "operations": ["Read", "Write"]},
    ]);
    assert_eq!(json!(status.proposed_acls), json!({"ada": acls}));
    serde_json::from_value::<ottla_api::user::Authorization>(json!({"type": "simple", "acls": acls}))
        .unwrap();
}
