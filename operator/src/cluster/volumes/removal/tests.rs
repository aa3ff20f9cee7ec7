use super::*;
use crate::fixtures::{cluster, validated, volumes_there};

fn volumes(ids: &[i32]) -> KafkaCluster {
    let volumes: Vec<_> = ids.iter().map(|id| json!({"id": id, "size": "1Gi"})).collect();
    cluster(|s| s["nodePools"][0]["storage"]["volumes"] = json!(volumes))
}

const GIB: u64 = 1 << 30;

fn directory(id: i32, replicas: &[(i32, u64, bool)]) -> LogDirectory {
    let used: u64 = replicas.iter().map(|r| r.1).sum();
    LogDirectory {
        path: names::log_directory(id),
        total: GIB,
        usable: GIB - used,
        is_cordoned: false,
        replicas: replicas
            .iter()
            .map(|(partition, size, is_future)| Replica {
                topic: "orders".to_owned(),
                partition: *partition,
                size: *size,
                is_future: *is_future,
            })
            .collect(),
    }
}

fn closed(directory: LogDirectory) -> LogDirectory {
    LogDirectory { is_cordoned: true, ..directory }
}

/// The plan for a node that has volumes 0, 1 and 2, of which the spec lists `desired`.
fn planned(asked: &[i32], mark: Option<&str>, directories: &[LogDirectory]) -> Plan {
    let mut observed = volumes_there(&volumes(&[0, 1, 2]));
    if let Some(mark) = mark {
        observed.claims[1].metadata.annotations.as_mut().unwrap().insert(names::LEAVING.into(), mark.into());
    }
    plan(&present(&volumes(asked), &observed), Some(directories))
}

#[test]
fn what_is_asked_for_stays_as_it_is() {
    let observed = volumes_there(&volumes(&[0, 1]));
    assert_eq!(due(&volumes(&[0, 1]), &observed), BTreeMap::new());
    assert_eq!(due(&volumes(&[0, 1, 2]), &observed), BTreeMap::new(), "a new one is none of its business");
    assert_eq!(due(&volumes(&[0]), &observed), BTreeMap::from([("demo-main-0".to_owned(), true)]));
}

#[test]
fn a_volume_is_closed_and_what_is_in_it_goes_where_there_is_most_room() {
    let all = [
        directory(0, &[(0, GIB / 2, false)]),
        directory(1, &[(1, GIB / 4, false), (2, GIB / 2, false), (3, 10, false)]),
        directory(2, &[(3, 5, true)]),
    ];

    let found = planned(&[0, 2], None, &all);
    assert_eq!(found.cordon, Some(vec![names::log_directory(1)]));
    assert_eq!(found.marks, BTreeMap::from([(1, Removal::Emptying)]));
    let to = |partition, volume| Move { topic: "orders".into(), partition, to: names::log_directory(volume) };
    assert_eq!(found.moves, [to(1, 2), to(2, 2)], "3 is on its way");
    assert_eq!(found.notes[0].reason, "VolumeLeaving");
}

#[test]
fn what_has_no_room_elsewhere_stays_and_is_told() {
    let all = [
        directory(0, &[(0, GIB / 10 * 9, false)]),
        closed(directory(1, &[(1, GIB / 2, false)])),
        closed(directory(2, &[])),
    ];

    let found = planned(&[0, 2], Some("emptying"), &all);
    assert_eq!((found.cordon, found.moves.len()), (None, 0), "users have closed 2 themselves");
    assert!(found.notes[0].message.contains("no space for 512 MiB"), "{:?}", found.notes);
}

#[test]
fn an_empty_volume_goes_once_it_is_closed() {
    let open = [directory(0, &[]), directory(1, &[]), directory(2, &[])];
    assert_eq!(planned(&[0, 2], Some("emptying"), &open).marks, BTreeMap::new());

    let shut = [directory(0, &[]), closed(directory(1, &[])), directory(2, &[])];
    let found = planned(&[0, 2], Some("emptying"), &shut);
    assert_eq!((found.cordon, found.marks), (None, BTreeMap::from([(1, Removal::Empty)])));
}

#[test]
fn the_node_is_rendered_without_it_only_when_it_is_empty() {
    let mut observed = volumes_there(&volumes(&[0, 1, 2]));
    let ids = |observed: &Observed, asked: &[i32]| -> Vec<i32> {
        let found = validated(&volumes(asked), observed).unwrap();
        found.nodes[0].volumes.iter().map(|v| v.id).collect()
    };
    assert_eq!(ids(&observed, &[0, 2]), [0, 1, 2]);

    let mut mark = |mark: &str| {
        observed.claims[1].metadata.annotations.as_mut().unwrap().insert(names::LEAVING.into(), mark.into());
        (ids(&observed, &[0, 2]), ids(&observed, &[0, 1, 2]))
    };
    assert_eq!(mark("emptying").0, [0, 1, 2]);
    assert_eq!(mark("empty"), (vec![0, 2], vec![0, 1, 2]));
    assert_eq!(mark("gone").0, [0, 2]);
}

#[test]
fn a_node_that_runs_without_it_is_done_with_it() {
    let mut observed = volumes_there(&volumes(&[0, 1, 2]));
    observed.claims[1].metadata.annotations.as_mut().unwrap().insert(names::LEAVING.into(), "empty".into());
    let mounted = plan(&present(&volumes(&[0, 2]), &observed), Some(&[]));
    assert_eq!(mounted.marks, BTreeMap::new());

    observed.pods = volumes_there(&volumes(&[0, 2])).pods;
    let found = plan(&present(&volumes(&[0, 2]), &observed), Some(&[directory(0, &[]), directory(2, &[])]));
    assert_eq!(found.marks, BTreeMap::from([(1, Removal::Gone)]));
    assert_eq!(found.cordon, Some(Vec::new()), "the broker's configuration names it no more");
}

#[test]
fn a_spec_that_goes_back_opens_it_again() {
    let all = [directory(0, &[]), closed(directory(1, &[(1, 5, false)])), directory(2, &[])];
    let found = planned(&[0, 1, 2], Some("emptying"), &all);
    assert_eq!((found.cordon, found.moves), (Some(Vec::new()), Vec::new()));
    assert_eq!(found.marks, BTreeMap::from([(1, Removal::No)]));
}

#[test]
fn nothing_is_concluded_while_the_broker_is_silent() {
    let observed = volumes_there(&volumes(&[0, 1]));
    let found = plan(&present(&volumes(&[0]), &observed), None);
    assert_eq!((found.marks.len(), found.moves.len(), found.notes.len()), (0, 0, 1));
}
