use super::*;
use crate::fixtures::{cluster, volumes_there};
use serde_json::Value;

fn sized(size: &str) -> KafkaCluster {
    cluster(|s| s["nodePools"][0]["storage"]["volumes"][0]["size"] = json!(size))
}

fn with_status(cluster: &KafkaCluster, status: &Value) -> Observed {
    let mut observed = volumes_there(cluster);
    for claim in &mut observed.claims {
        claim.status = Some(serde_json::from_value(status.clone()).unwrap());
    }
    observed
}

#[test]
fn a_bound_claim_grows_to_what_the_spec_says_and_never_shrinks() {
    let has = with_status(&sized("5Gi"), &json!({"phase": "Bound"}));
    let from = "5Gi".to_owned();
    let claim = "data-0-demo-main-0".to_owned();
    let grown = Growth { claim, from, to: "6Gi".to_owned() };

    assert_eq!(due(&present(&sized("6Gi"), &has)), [grown]);
    assert_eq!(due(&present(&sized("5Gi"), &has)), []);
    assert_eq!(due(&present(&sized("5120Mi"), &has)), [], "the same in other words");
    assert_eq!(due(&present(&sized("4Gi"), &has)), [], "somebody else has grown it");

    let unbound = with_status(&sized("5Gi"), &json!({"phase": "Pending"}));
    assert_eq!(due(&present(&sized("6Gi"), &unbound)), [], "it takes no other size before it is bound");
}

#[test]
fn nothing_else_in_the_spec_keeps_a_claim_from_growing() {
    let has = with_status(&sized("5Gi"), &json!({"phase": "Bound"}));
    let mut wrong = sized("6Gi");
    wrong.spec.config.0.insert("num.partitions".to_owned(), json!("none"));
    wrong.spec.image = Some("nowhere/nothing".to_owned());
    assert_eq!(due(&present(&wrong, &has)).len(), 1);
}

#[test]
fn what_a_claim_says_of_its_size_is_told() {
    for (status, reason) in [
        (json!({"phase": "Bound", "capacity": {"storage": "5Gi"}}), None),
        (json!({"phase": "Bound", "capacity": {"storage": "4Gi"}}), Some("ExpansionPending")),
        (
            json!({"capacity": {"storage": "4Gi"}, "conditions": [{"type": "FileSystemResizePending", "status": "True"}]}),
            Some("FileSystemResizePending"),
        ),
        (
            json!({"capacity": {"storage": "4Gi"}, "allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"}}),
            Some("ExpansionRefused"),
        ),
    ] {
        let cluster = sized("5Gi");
        let observed = with_status(&sized("5Gi"), &status);
        let found = present(&cluster, &observed).iter().find_map(told);
        assert_eq!(found.map(|n| n.reason), reason, "{status}");
    }
}

#[test]
fn a_size_that_the_storage_refuses_can_be_taken_back() {
    let refused = json!({"phase": "Bound", "capacity": {"storage": "5Gi"}, "allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"}});
    let observed = with_status(&sized("9Ti"), &refused);
    let found = |size: &str| {
        let cluster = sized(size);
        let volumes = present(&cluster, &observed);
        (due(&volumes).into_iter().map(|it| it.to).next(), volumes.iter().find_map(told).map(|it| it.reason))
    };

    assert_eq!(found("9Ti"), (None, Some("ExpansionRefused")));
    assert_eq!(found("6Gi"), (Some("6Gi".to_owned()), Some("ExpansionRefused")), "it may have that");
    assert_eq!(found("5Gi"), (None, None), "as it was");
}

#[test]
fn a_spec_that_asks_for_less_than_there_is_is_told_so() {
    let observed = with_status(&sized("5Gi"), &json!({"phase": "Bound", "capacity": {"storage": "5Gi"}}));
    assert_eq!(warnings(&sized("5Gi"), &observed), Vec::<String>::new());

    let expected = "spec.nodePools[main].storage.volumes[0].size: PVC data-0-demo-main-0 stays at 5Gi, \
        because volumes cannot shrink";
    assert_eq!(warnings(&sized("4Gi"), &observed), [expected]);
}

#[test]
fn a_claim_that_keeps_its_class_says_so() {
    let slow = cluster(|s| s["nodePools"][0]["storage"]["volumes"][0]["class"] = json!("slow"));
    let fast = cluster(|s| s["nodePools"][0]["storage"]["volumes"][0]["class"] = json!("fast"));
    let observed = volumes_there(&slow);

    let note = present(&fast, &observed).iter().find_map(told).unwrap();
    assert!(
        note.message.contains("has StorageClass slow, not fast; a PVC cannot change its StorageClass"),
        "{note:?}"
    );
    assert_eq!(present(&slow, &observed).iter().find_map(told), None);
}
