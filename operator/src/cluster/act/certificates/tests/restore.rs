//! Secrets that outlive the cluster or the operator, or come from a backup.

use super::*;
use crate::{
    clock,
    fixtures::{self, SecretStore},
    triggers::ClusterKey,
};

/// The Secrets that the first reconciliation of `cluster` writes.
async fn initial_secrets(cluster: &ValidatedCluster) -> SecretStore {
    let store = SecretStore::default();
    run_reconcile(&store, cluster, &Observed::default()).await.unwrap();
    store
}

/// Reconciles the certificates, and returns the bodies of the write requests.
async fn run_reconcile(
    store: &SecretStore,
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> Result<Vec<Value>, WriteError> {
    reconcile(
        cluster,
        observed,
        &Addresses::default(),
        None,
        &mut Refusals::default(),
        &store.context(Vec::new()),
    )
    .await?;
    Ok(store.take_writes())
}

fn with_policy(policy: &str) -> ValidatedCluster {
    cluster_with(1, |spec| spec["nodePools"][0]["storage"]["deletionPolicy"] = json!(policy))
}

fn owners(store: &SecretStore) -> [usize; 3] {
    [CA, CLIENTS_CA, TRUST].map(|name| store.get(name).owner_references().len())
}

#[tokio::test]
async fn ca_secrets_have_an_owner_only_if_every_pvc_has() {
    let delete = with_policy("Delete");
    let retain = with_policy("Retain");
    let no_pvcs = Observed::default();
    let store = initial_secrets(&delete).await;
    assert_eq!(owners(&store), [1; 3]);
    let writes = run_reconcile(&store, &retain, &no_pvcs).await.unwrap();
    assert_eq!((owners(&store), writes.len()), ([0; 3], 3));
    assert!(writes.iter().all(|write| write.get("data").is_none()), "no key or certificate changes");
    assert!(run_reconcile(&store, &retain, &no_pvcs).await.unwrap().is_empty());

    let leftover = Observed { pvcs: fixtures::initial_pvcs(&cluster(|_| {})), ..Observed::default() };
    assert!(run_reconcile(&store, &delete, &leftover).await.unwrap().is_empty(), "a retained PVC is left");
    run_reconcile(&store, &delete, &no_pvcs).await.unwrap();
    assert_eq!(owners(&store), [1; 3]);
}

#[tokio::test]
async fn a_recreated_cluster_adopts_its_cas_and_other_owners_stay() {
    let mut cluster = with_policy("Retain");
    let store = initial_secrets(&cluster).await;
    let owner = |kind: &str| json!({"apiVersion": "v1", "kind": kind, "name": "demo", "uid": kind});
    let owners = [owner("KafkaCluster"), owner("SealedSecret")];
    store.patch(CA, &json!({"metadata": {"ownerReferences": owners, "annotations": null}}));
    let before = [CA, CLIENTS_CA, TRUST].map(|name| store.get(name).data);

    for name in [NODE, OPERATOR_SECRET] {
        store.remove(name);
    }
    cluster.owner.uid = "second".to_owned();
    run_reconcile(&store, &cluster, &Observed::default()).await.unwrap();

    assert_eq!([CA, CLIENTS_CA, TRUST].map(|name| store.get(name).data), before);
    let ca = store.get(CA);
    assert_eq!(json!(ca.owner_references()), json!([owner("SealedSecret")]));
    assert_eq!(ca.annotations()["helm.sh/resource-policy"], "keep");
}

#[tokio::test]
async fn a_ca_secret_with_a_changed_label_is_never_overwritten() {
    let cluster = with_policy("Retain");
    for (name, label) in [CA, CLIENTS_CA]
        .into_iter()
        .flat_map(|secret| names::labels("demo").into_keys().map(move |key| (secret, key)))
    {
        let store = initial_secrets(&cluster).await;
        store.patch(name, &json!({"metadata": {"labels": {&label: "restored"}}}));

        let result = run_reconcile(&store, &cluster, &Observed::default()).await;
        if [names::CLUSTER, "app.kubernetes.io/managed-by"].contains(&label.as_str()) {
            assert!(
                result
                    .unwrap_err()
                    .rejection_message()
                    .unwrap()
                    .contains(&format!("kubectl label secret {name}"))
            );
            assert!(store.take_writes().is_empty(), "{name}: {label}");
        } else {
            assert!(result.unwrap().is_empty(), "{name}: {label}");
        }
    }
}

#[tokio::test]
async fn a_ca_secret_that_is_restored_during_a_reconciliation_is_not_overwritten() {
    let cluster = with_policy("Retain");
    let addresses = Addresses::default();
    let observed = Observed::default();
    let store = initial_secrets(&cluster).await;
    let inputs = RenewalInputs {
        cluster: &cluster,
        addresses: &addresses,
        observed: &observed,
        existing: &[],
        user_provided: &[],
        nodes_up_to_date: false,
        now: clock::now(),
    };

    let result = renew_and_write(&inputs, &mut Refusals::default(), &store.context(Vec::new())).await;
    assert!(matches!(result, Err(WriteError::CreatedConcurrently { .. })));
    assert!(store.take_writes().is_empty());
}

#[tokio::test]
async fn an_expired_previous_ca_is_removed_from_a_restored_secret() {
    let cluster = with_policy("Retain");
    let store = initial_secrets(&cluster).await;
    let mut expired = rcgen::CertificateParams::default();
    expired.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let expired = expired.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
    store.patch(CA, &json!({"data": {"old.crt": bytes(&expired)}}));
    run_reconcile(&store, &cluster, &Observed::default()).await.unwrap();
    assert_eq!(text(&store.get(CA), "old.crt"), None);
}

#[tokio::test]
async fn the_operator_has_a_valid_certificate_even_if_its_secret_is_lost_or_expired() {
    let store = initial_secrets(&with_policy("Retain")).await;
    let key = ClusterKey::of(&cluster(|_| {}));
    let mut secrets = stored::read(store.context(Vec::new()).writer.client(), &key).await.unwrap();
    let now = clock::now();
    assert!(stored::identity(&secrets, "demo", now) == identity(&store.get(OPERATOR_SECRET)));

    let check = |secrets: &[Secret], at: Timestamp| {
        let time = UnixTime::since_unix_epoch(at.as_duration().unsigned_abs());
        stored::identity(secrets, "demo", at).unwrap().check(CertificatePurpose::Client, time).unwrap();
    };
    check(&secrets, add_seconds(now, 100 * DAY));

    secrets.retain(|secret| secret.name_any() != OPERATOR_SECRET);
    check(&secrets, now);
}
