use super::*;
use crate::context::FullVolumes;

fn grow(by: &str) -> AutoGrow {
    AutoGrow { at: 80, by: by.to_owned(), max: "10Gi".to_owned() }
}

fn claim(size: &str, grown_from: Option<&str>) -> PersistentVolumeClaim {
    let annotations = grown_from.map_or_else(|| json!({}), |total| json!({names::GROWN_FROM: total}));
    let storage = json!({"requests": {"storage": size}});
    serde_json::from_value(json!({"metadata": {"annotations": annotations}, "spec": {"resources": storage}}))
        .unwrap()
}

fn directory(total: u64, usable: u64) -> LogDirectory {
    LogDirectory { total, usable, ..LogDirectory::default() }
}

#[test]
fn a_volume_grows_by_its_step_up_to_its_maximum() {
    let sized = |size: &str| Some(Verdict::Grow(Quantity(size.to_owned())));
    for (by, has, expected) in [
        ("25%", "4Gi", sized("5120Mi")),
        ("25%", "4G", sized("4769Mi")),
        ("1Gi", "4Gi", sized("5120Mi")),
        ("1%", "10Mi", sized("11Mi")),
        ("300%", "4Gi", sized("10Gi")),
        ("0", "4Gi", sized("4097Mi")),
        ("25%", "9Gi", sized("10Gi")),
        ("25%", "10Gi", Some(Verdict::AtMaximum)),
        ("25%", "20Gi", Some(Verdict::AtMaximum)),
    ] {
        assert_eq!(judge(&grow(by), &claim(has, None), &directory(100, 10)), expected, "{has} by {by}");
    }
}

#[test]
fn a_volume_is_full_when_its_broker_refuses_producers() {
    assert!(is_full(&directory(1000, 49), None) && !is_full(&directory(1000, 60), None));
    assert!(!is_full(&directory(1 << 40, 2 << 30), None), "no more than 1 GiB is kept back");
    assert!(is_full(&directory(1000, 99), Some(100)) && !is_full(&directory(1000, 0), Some(0)));
    let spec = crate::fixtures::cluster(|spec| {
        spec["config"]["ottla.disk.reserve.bytes"] = json!(7);
        spec["nodeConfig"] = json!([{"node": 1, "config": {"ottla.disk.reserve.bytes": "9"}}]);
    });
    let node = |id: i32| {
        serde_json::from_value(json!({"id": id, "name": "x", "pool": "main", "ready": true})).unwrap()
    };
    let of = |id| reserve(&spec, &spec.spec.node_pools[0], &node(id));
    assert_eq!((of(0), of(1)), (Some(7), Some(9)));
    let full = FullVolumes::default();
    let shop = |name: &str| ClusterKey { namespace: "shop".into(), name: name.into() };
    assert!(full.note(&shop("a"), "x", true) && !full.note(&shop("a"), "x", true));
    assert_eq!((full.of(&shop("a")).len(), full.of(&shop("b")).len()), (1, 0));
    assert!(full.note(&shop("a"), "x", false) && full.of(&shop("a")).is_empty());
}

#[test]
fn it_does_not_ask_twice_before_the_file_system_has_grown() {
    assert_eq!(judge(&grow("25%"), &claim("4Gi", Some("100")), &directory(100, 1)), Some(Verdict::Waits));
    let grown = judge(&grow("25%"), &claim("4Gi", Some("100")), &directory(130, 1));
    assert!(matches!(grown, Some(Verdict::Grow(_))));
}

#[test]
fn the_mark_is_a_part_of_the_file_system() {
    assert!(is_above(&grow("1Gi"), &directory(100, 20)));
    assert!(!is_above(&grow("1Gi"), &directory(100, 21)));
    assert!(!is_above(&grow("1Gi"), &directory(0, 0)), "a file system that says nothing");
}

#[test]
fn a_fuller_volume_is_looked_at_sooner() {
    let paces = [1 << 40, 8 << 30, 4 << 30, 1 << 20].map(|usable| pace(&directory(1 << 41, usable)));
    assert!(paces.is_sorted_by(|a, b| a > b), "{paces:?}");
    assert_eq!((paces[0], paces[3]), (LATEST, SOONEST));
}
