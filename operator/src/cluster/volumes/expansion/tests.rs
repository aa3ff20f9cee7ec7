use super::*;
use crate::fixtures::{cluster, observed_running};
use serde_json::Value;

fn sized(size: &str) -> KafkaCluster {
    cluster(|s| s["nodePools"][0]["storage"]["volumes"][0]["size"] = json!(size))
}

fn with_status(cluster: &KafkaCluster, status: &Value) -> Observed {
    let mut observed = observed_running(cluster);
    for claim in &mut observed.pvcs {
        claim.status = Some(serde_json::from_value(status.clone()).unwrap());
    }
    observed
}

#[test]
fn expands_a_bound_pvc_to_the_size_in_the_spec_and_never_shrinks_it() {
    let observed = with_status(&sized("5Gi"), &json!({"phase": "Bound"}));
    let from = "5Gi".to_owned();
    let pvc_name = "data-0-demo-main-0".to_owned();
    let grown = PvcExpansion { pvc_name, from, to: "6Gi".to_owned() };

    assert_eq!(due_expansions(&existing_volumes(&sized("6Gi"), &observed)), [grown]);
    assert_eq!(due_expansions(&existing_volumes(&sized("5Gi"), &observed)), []);
    assert_eq!(
        due_expansions(&existing_volumes(&sized("5120Mi"), &observed)),
        [],
        "the same size in another unit"
    );
    assert_eq!(due_expansions(&existing_volumes(&sized("4Gi"), &observed)), [], "it was expanded externally");

    let unbound = with_status(&sized("5Gi"), &json!({"phase": "Pending"}));
    assert_eq!(
        due_expansions(&existing_volumes(&sized("6Gi"), &unbound)),
        [],
        "an unbound PVC cannot be resized"
    );
}

#[test]
fn an_invalid_spec_does_not_block_an_expansion() {
    let observed = with_status(&sized("5Gi"), &json!({"phase": "Bound"}));
    let mut invalid = sized("6Gi");
    invalid.spec.config.0.insert("num.partitions".to_owned(), json!("none"));
    invalid.spec.image = Some("nowhere/nothing".to_owned());
    assert_eq!(due_expansions(&existing_volumes(&invalid, &observed)).len(), 1);
}

#[test]
fn reports_the_resize_status_of_a_pvc() {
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
        let problem = existing_volumes(&cluster, &observed).iter().find_map(pvc_problem);
        assert_eq!(problem.map(|n| n.reason.as_str()), reason, "{status}");
    }
}

#[test]
fn a_rejected_size_can_be_lowered_again() {
    let rejected = json!({"phase": "Bound", "capacity": {"storage": "5Gi"}, "allocatedResourceStatuses": {"storage": "ControllerResizeInfeasible"}});
    let observed = with_status(&sized("9Ti"), &rejected);
    let result_for = |size: &str| {
        let cluster = sized(size);
        let volumes = existing_volumes(&cluster, &observed);
        (
            due_expansions(&volumes).into_iter().map(|expansion| expansion.to).next(),
            volumes.iter().find_map(pvc_problem).map(|problem| problem.reason.as_str()),
        )
    };

    assert_eq!(result_for("9Ti"), (None, Some("ExpansionRefused")));
    assert_eq!(result_for("6Gi"), (Some("6Gi".to_owned()), Some("ExpansionRefused")), "lowered");
    assert_eq!(result_for("5Gi"), (None, None), "the original size");
}

#[test]
fn warns_if_the_spec_is_smaller_than_the_volume() {
    let observed = with_status(&sized("5Gi"), &json!({"phase": "Bound", "capacity": {"storage": "5Gi"}}));
    assert_eq!(warnings(&sized("5Gi"), &observed), Vec::<String>::new());

    let expected = "spec.nodePools[main].storage.volumes[0].size: PVC data-0-demo-main-0 stays at 5Gi, \
        because volumes cannot shrink";
    assert_eq!(warnings(&sized("4Gi"), &observed), [expected]);
}

#[test]
fn reports_a_storage_class_mismatch() {
    let slow = cluster(|s| s["nodePools"][0]["storage"]["volumes"][0]["class"] = json!("slow"));
    let fast = cluster(|s| s["nodePools"][0]["storage"]["volumes"][0]["class"] = json!("fast"));
    let observed = observed_running(&slow);

    let problem = existing_volumes(&fast, &observed).iter().find_map(pvc_problem).unwrap();
    assert!(
        problem.message.contains("has StorageClass slow, not fast; a PVC cannot change its StorageClass"),
        "{problem:?}"
    );
    assert_eq!(existing_volumes(&slow, &observed).iter().find_map(pvc_problem), None);
}
