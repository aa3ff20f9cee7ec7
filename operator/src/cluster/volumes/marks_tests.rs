use super::*;
use crate::{
    cluster::build,
    fixtures,
    write::tests::{steps, writer},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// As the release of commit 7d90623 left it.
fn of_old() -> PersistentVolumeClaim {
    let mut claim = fixtures::claims(&fixtures::cluster(|_| {})).remove(0);
    claim.annotations_mut().retain(|key, _| key.starts_with("ottla.dev/"));
    claim.labels_mut().insert(names::INSTANCE.to_owned(), "demo".to_owned());
    claim
}

#[test]
fn claims_are_made_with_the_marks_and_without_the_label_by_which_they_are_taken_for_somebody_elses() {
    for policy in ["Retain", "Delete"] {
        let of = fixtures::cluster(|s| s["nodePools"][0]["storage"]["deletionPolicy"] = json!(policy));
        for claim in fixtures::claims(&of) {
            assert!(!claim.labels().contains_key(names::INSTANCE), "{:?}", claim.labels());
            assert_eq!(claim.annotations()["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false");
            assert_eq!(lacking(claim.annotations()), None);
        }
    }
}

/// Argo CD compares and prunes nothing that has an owner.
#[test]
fn whatever_else_is_made_has_an_owner() {
    let all = fixtures::cluster(|s| s["nodePools"][0]["replicas"] = json!(3));
    let cluster = fixtures::validated(&all, &Observed::default()).unwrap();
    let there = Observed::default();
    let workload = build::workload(&cluster, &there, &build::address::Addresses::default());
    let mut owned: Vec<ObjectMeta> = Vec::new();
    owned.extend(build::foundation(&cluster, &there).services.into_iter().map(|it| it.metadata));
    owned.extend(workload.nodes.iter().map(|it| it.stateful_set.metadata.clone()));
    owned.extend(workload.nodes.into_iter().map(|it| it.config_map.metadata));
    owned.extend(build::network_policy::build(&cluster, None).into_iter().map(|it| it.metadata));
    owned.extend(build::pdb::build(&cluster, &there, &Default::default()).into_iter().map(|it| it.metadata));
    for metadata in owned {
        let owners = metadata.owner_references.unwrap_or_default();
        assert_eq!(owners, std::slice::from_ref(&cluster.owner), "{:?}", metadata.name);
    }
}

#[test]
fn the_users_word_on_a_mark_counts() {
    let of = fixtures::cluster(|s| {
        let own = json!({"argocd.argoproj.io/sync-options": "Prune=confirm"});
        s["nodePools"][0]["storage"]["metadata"] = json!({"annotations": own});
    });
    let claim = fixtures::claims(&of).remove(0);
    assert_eq!(claim.annotations()["argocd.argoproj.io/sync-options"], "Prune=confirm");
    assert_eq!(lacking(claim.annotations()), None);
}

#[tokio::test]
async fn claims_of_an_older_release_are_mended_once_whether_or_not_their_cluster_is_still_there() {
    let old = of_old();
    let new = fixtures::claims(&fixtures::cluster(|_| {})).remove(0);
    let mut by_hand = new.clone();
    by_hand.labels_mut().insert(names::INSTANCE.to_owned(), "somebody".to_owned());
    let items = json!([old, by_hand]);
    let (writer, asked) = writer(Leadership::always(), move |method, _| match method {
        "GET" => {
            let kind = "PartialObjectMetadataList";
            (200, json!({"apiVersion": "meta.k8s.io/v1", "kind": kind, "metadata": {}, "items": items}))
        }
        _ => (200, serde_json::to_value(&new).unwrap()),
    });
    assert!(mend_all(&writer, None).await);
    let claim = "/api/v1/namespaces/shop/persistentvolumeclaims/data-0-demo-main-0";
    let found = steps(&asked);
    assert_eq!(found.len(), 2, "one look, and one of the two claims: {found:?}");
    assert!(found[1].starts_with(&format!("PATCH {claim}?")), "{found:?}");
    let change = &asked.lock().unwrap()[1].2["metadata"];
    assert_eq!(change["labels"], json!({"app.kubernetes.io/instance": null}));
    assert_eq!(change["annotations"]["helm.sh/resource-policy"], "keep");
}
