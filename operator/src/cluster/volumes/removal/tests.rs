use super::*;
use crate::fixtures::{cluster, observed_running, validated};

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
            .map(|(partition, size, is_future)| LogDirReplica {
                topic: "orders".to_owned(),
                partition: *partition,
                size: *size,
                is_future: *is_future,
            })
            .collect(),
    }
}

fn cordoned(directory: LogDirectory) -> LogDirectory {
    LogDirectory { is_cordoned: true, ..directory }
}

/// The plan for a node that has volumes 0, 1 and 2, of which the spec lists `desired`.
fn planned(desired: &[i32], removal_state: Option<&str>, directories: &[LogDirectory]) -> VolumeRemovalPlan {
    let mut observed = observed_running(&volumes(&[0, 1, 2]));
    if let Some(removal_state) = removal_state {
        observed.pvcs[1]
            .metadata
            .annotations
            .as_mut()
            .unwrap()
            .insert(names::VOLUME_REMOVAL.into(), removal_state.into());
    }
    plan(&existing_volumes(&volumes(desired), &observed), Some(directories))
}

#[test]
fn leaves_the_volumes_in_the_spec_alone() {
    let observed = observed_running(&volumes(&[0, 1]));
    assert_eq!(affected_nodes(&volumes(&[0, 1]), &observed), BTreeMap::new());
    assert_eq!(
        affected_nodes(&volumes(&[0, 1, 2]), &observed),
        BTreeMap::new(),
        "an added volume is not a removal"
    );
    assert_eq!(affected_nodes(&volumes(&[0]), &observed), BTreeMap::from([("demo-main-0".to_owned(), true)]));
}

#[test]
fn cordons_a_removed_volume_and_moves_its_replicas_to_the_emptiest_one() {
    let all = [
        directory(0, &[(0, GIB / 2, false)]),
        directory(1, &[(1, GIB / 4, false), (2, GIB / 2, false), (3, 10, false)]),
        directory(2, &[(3, 5, true)]),
    ];

    let result = planned(&[0, 2], None, &all);
    assert_eq!(result.cordon, Some(vec![names::log_directory(1)]));
    assert_eq!(result.states, BTreeMap::from([(1, RemovalPhase::Emptying)]));
    let to = |partition, volume| LogDirMove {
        topic: "orders".into(),
        partition,
        to: names::log_directory(volume),
    };
    assert_eq!(result.moves, [to(1, 2), to(2, 2)], "partition 3 is already moving");
    assert_eq!(result.notices[0].reason, "VolumeLeaving");
}

#[test]
fn reports_replicas_that_fit_on_no_other_volume() {
    let all = [
        directory(0, &[(0, GIB / 10 * 9, false)]),
        cordoned(directory(1, &[(1, GIB / 2, false)])),
        cordoned(directory(2, &[])),
    ];

    let result = planned(&[0, 2], Some("emptying"), &all);
    assert_eq!((result.cordon, result.moves.len()), (None, 0), "a user has cordoned volume 2");
    assert!(result.notices[0].message.contains("no space for 512 MiB"), "{:?}", result.notices);
}

#[test]
fn marks_a_volume_as_empty_only_once_it_is_cordoned() {
    let before_cordon = [directory(0, &[]), directory(1, &[]), directory(2, &[])];
    assert_eq!(planned(&[0, 2], Some("emptying"), &before_cordon).states, BTreeMap::new());

    let after_cordon = [directory(0, &[]), cordoned(directory(1, &[])), directory(2, &[])];
    let result = planned(&[0, 2], Some("emptying"), &after_cordon);
    assert_eq!((result.cordon, result.states), (None, BTreeMap::from([(1, RemovalPhase::Empty)])));
}

#[test]
fn a_removed_volume_stays_mounted_until_it_is_empty() {
    let mut observed = observed_running(&volumes(&[0, 1, 2]));
    let ids = |observed: &Observed, desired: &[i32]| -> Vec<i32> {
        let resolved = validated(&volumes(desired), observed).unwrap();
        resolved.nodes[0].volumes.iter().map(|v| v.id).collect()
    };
    assert_eq!(ids(&observed, &[0, 2]), [0, 1, 2]);

    let mut mark = |state: &str| {
        observed.pvcs[1]
            .metadata
            .annotations
            .as_mut()
            .unwrap()
            .insert(names::VOLUME_REMOVAL.into(), state.into());
        (ids(&observed, &[0, 2]), ids(&observed, &[0, 1, 2]))
    };
    assert_eq!(mark("emptying").0, [0, 1, 2]);
    assert_eq!(mark("empty"), (vec![0, 2], vec![0, 1, 2]));
    assert_eq!(mark("gone").0, [0, 2]);
}

#[test]
fn the_removal_completes_once_the_node_runs_without_the_volume() {
    let mut observed = observed_running(&volumes(&[0, 1, 2]));
    observed.pvcs[1]
        .metadata
        .annotations
        .as_mut()
        .unwrap()
        .insert(names::VOLUME_REMOVAL.into(), "empty".into());
    let mounted = plan(&existing_volumes(&volumes(&[0, 2]), &observed), Some(&[]));
    assert_eq!(mounted.states, BTreeMap::new());

    observed.pods = observed_running(&volumes(&[0, 2])).pods;
    let result =
        plan(&existing_volumes(&volumes(&[0, 2]), &observed), Some(&[directory(0, &[]), directory(2, &[])]));
    assert_eq!(result.states, BTreeMap::from([(1, RemovalPhase::Gone)]));
    assert_eq!(result.cordon, Some(Vec::new()), "the broker's configuration no longer lists it");
}

#[test]
fn reverting_the_spec_uncordons_the_volume() {
    let all = [directory(0, &[]), cordoned(directory(1, &[(1, 5, false)])), directory(2, &[])];
    let result = planned(&[0, 1, 2], Some("emptying"), &all);
    assert_eq!((result.cordon, result.moves), (Some(Vec::new()), Vec::new()));
    assert_eq!(result.states, BTreeMap::from([(1, RemovalPhase::No)]));
}

#[test]
fn changes_nothing_while_the_broker_does_not_respond() {
    let observed = observed_running(&volumes(&[0, 1]));
    let result = plan(&existing_volumes(&volumes(&[0]), &observed), None);
    assert_eq!((result.states.len(), result.moves.len(), result.notices.len()), (0, 0, 1));
}
