use super::*;
use crate::{
    certificates::{
        CertificateAuthority, CertificateInfo, DAY, DesiredCertificate, add_seconds, bytes, text,
    },
    clock,
    fixtures::{self, SecretStore},
};
use ottla_api::reasons::cluster::CONNECT_WORKERS_STOPPING;
use serde_json::json;

#[tokio::test]
async fn a_restarted_operator_loads_its_certificate_and_retains_the_cas_before_it_validates() {
    let store = SecretStore::default();
    let valid = fixtures::cluster(|_| {});
    let desired = fixtures::validated(&valid, &Observed::default()).unwrap();
    let observed = Observed::default();
    let first = store.context(Vec::new());
    let operator_identity =
        act::apply::prerequisites(&desired, &observed, None, &mut Default::default(), &first)
            .await
            .unwrap()
            .certificates
            .operator;
    // Earlier releases set this owner reference.
    store.patch("demo-admin-ca", &json!({"metadata": {"ownerReferences": [desired.owner]}}));

    let restarted = restarted(&store);
    let mut cluster = fixtures::cluster(|spec| spec["config"]["num.partition"] = json!(3));
    let result = reconcile_cluster(&mut cluster, None, &mut Observed::default(), &restarted).await;
    assert!(matches!(result, Err(Interruption::Invalid(_))), "{result:?}");
    assert!(
        operator_identity.is_some() && restarted.kafka.identities.get(&desired.key()) == operator_identity
    );
    assert!(store.get("demo-admin-ca").owner_references().is_empty());
}

const NODE: &str = "demo-main-0-admin";
const LAST_VALID_SPEC: &str = "configmaps/demo.last-valid-spec";
const SERVICE: &str = "services/demo-internal-bootstrap";
const STATUS: &str = "kafkaclusters/demo/status";

/// Runs one reconciliation with a newly started operator, and returns its metrics.
async fn after_restart(store: &SecretStore, cluster: KafkaCluster) -> String {
    let context = restarted(store);
    reconcile_and_report(cluster, None, &context).await.unwrap();
    context.metrics.text()
}

fn restarted(store: &SecretStore) -> Context {
    store.context(fixtures::initial_pvcs(&fixtures::cluster(|_| {})))
}

#[tokio::test]
async fn choosing_a_spec_does_not_record_it() {
    let store = SecretStore::default();
    let context = restarted(&store);
    let cluster = fixtures::cluster(|_| {});
    let observed = observe::observe(&cluster, &context).await.unwrap();

    let (_, rejected) = choose_spec(&cluster, None, &observed, &context).await.unwrap();

    assert!(rejected.is_none());
    assert!(store.take(LAST_VALID_SPEC).is_none() && store.take(STATUS).is_none());
}

fn with_typo() -> KafkaCluster {
    let mut cluster = fixtures::cluster(|spec| {
        spec["config"]["num.partition"] = json!(3);
        spec["nodePools"][0]["replicas"] = json!(2);
    });
    cluster.metadata.generation = Some(2);
    cluster
}

fn node_certificate(store: &SecretStore) -> CertificateInfo {
    CertificateInfo::read(text(&store.get(NODE), "tls.crt").unwrap()).unwrap()
}

/// A cluster whose node certificate has ten days left.
async fn due_for_renewal() -> SecretStore {
    let store = SecretStore::default();
    after_restart(&store, fixtures::cluster(|_| {})).await;

    let names = node_certificate(&store).names;
    let purpose = ottla_client::admin::CertificatePurpose::Both;
    let desired = DesiredCertificate {
        subject: "demo-main-0".to_owned(),
        names,
        purpose,
        validity: 90 * DAY,
        organization: None,
        renew_before: None,
    };

    let ca = CertificateAuthority::read(&store.get("demo-admin-ca")).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let old = desired.issue(&ca.current, add_seconds(clock::now(), -80 * DAY), &key).unwrap();
    store.patch(NODE, &json!({"data": {"tls.crt": bytes(&old.certificate), "tls.key": bytes(&old.key)}}));
    store
}

#[tokio::test]
async fn the_last_valid_spec_is_reconciled_while_the_current_one_is_invalid() {
    let store = due_for_renewal().await;
    store.take("services/demo-internal-bootstrap").unwrap();

    let metrics = after_restart(&store, with_typo()).await;

    let expiry = node_certificate(&store).not_after;
    assert!(expiry > add_seconds(clock::now(), 80 * DAY));
    assert!(store.take("services/demo-internal-bootstrap").is_some(), "a lost Service is created again");
    assert!(store.take("services/demo-main-1").is_none(), "nothing of the invalid spec is applied");

    let status = store.take("kafkaclusters/demo/status").unwrap()["status"].clone();
    let degraded = &status["conditions"][2];
    assert_eq!((&degraded["reason"], &status["observedGeneration"]), (&json!("InvalidSpec"), &json!(2)));
    assert!(degraded["message"].as_str().unwrap().contains("last valid spec (generation 1)"), "{degraded}");

    assert!(
        metrics.contains(&format!("kind=\"node\",name=\"{NODE}\"}} {}", expiry.as_second())),
        "{metrics}"
    );
    for kind in ["cluster-ca", "clients-ca", "operator"] {
        assert!(metrics.contains(&format!("kind=\"{kind}\"")), "{kind}");
    }
}

#[tokio::test]
async fn certificates_are_renewed_even_if_no_valid_spec_is_recorded() {
    let store = due_for_renewal().await;
    store.take("configmaps/demo.last-valid-spec").unwrap();
    let settings =
        || text(&store.get(NODE), names::SECURITY_FILE).unwrap().split_once('\n').unwrap().1.to_owned();
    let before = (node_certificate(&store).names, settings());
    assert!(after_restart(&store, with_typo()).await.contains("kind=\"node\""));
    assert!(node_certificate(&store).not_after > add_seconds(clock::now(), 80 * DAY));
    assert_eq!((node_certificate(&store).names, settings()), before);
}

#[tokio::test]
async fn the_last_valid_spec_is_not_reconciled_against_the_operators_policy() {
    let store = due_for_renewal().await;
    store.take(SERVICE).unwrap();
    let context = Context { requires_authentication: true, ..restarted(&store) };
    reconcile_and_report(fixtures::cluster(|_| {}), None, &context).await.unwrap();
    assert!(store.take(SERVICE).is_none(), "the unauthenticated listener gets no Service");
    assert!(node_certificate(&store).not_after > add_seconds(clock::now(), 80 * DAY));
}

#[tokio::test]
async fn an_edited_last_valid_spec_is_ignored() {
    let store = due_for_renewal().await;
    let edited = fixtures::cluster(|spec| spec["nodePools"][0]["replicas"] = json!(3));
    store.patch_other(LAST_VALID_SPEC, &json!({"data": spec::last_valid::data(&edited)}));
    after_restart(&store, with_typo()).await;
    assert!(store.take("services/demo-main-1").is_none());
    assert!(node_certificate(&store).not_after > add_seconds(clock::now(), 80 * DAY));
}

#[tokio::test]
async fn with_a_crd_that_prunes_the_digests_only_certificates_are_renewed() {
    let store = due_for_renewal().await;
    store.take(SERVICE).unwrap();
    store.patch_other(STATUS, &json!({"status": {"lastValidSpecDigests": null}}));
    after_restart(&store, with_typo()).await;
    assert!(store.take(SERVICE).is_none());
    assert!(node_certificate(&store).not_after > add_seconds(clock::now(), 80 * DAY));
}

#[test]
fn a_rejected_spec_still_retains_pvcs_and_pauses_a_rollout() {
    let valid = fixtures::cluster(|spec| spec["nodePools"][0]["storage"]["deletionPolicy"] = json!("Delete"));
    let rejected = fixtures::cluster(|spec| spec["rollout"] = json!({"paused": true, "approval": "manual"}));
    let last_of = |valid, rejected| {
        let saved_data = spec::last_valid::data(valid);
        spec::last_valid::of(rejected, &saved_data, &[spec::last_valid::digest(&saved_data)]).unwrap().spec
    };
    let mut expected = rejected.spec.clone();
    expected.listeners[1] = expected.listeners[1].normalized();
    assert_eq!(last_of(&valid, &rejected), expected);
    assert_eq!(last_of(&rejected, &valid), expected, "safety settings are never relaxed");
}

#[tokio::test]
async fn certificates_are_renewed_even_if_neither_spec_nor_status_parses() {
    let store = due_for_renewal().await;
    let mut object = fixtures::cluster_json(|spec| spec["mode"] = json!("of-a-later-release"));
    object["status"] = json!({"nodes": "of-a-later-release"});
    store.patch_other(STATUS, &object);
    let object: GuardedCluster = serde_json::from_value(object).unwrap();
    assert!(object.0.is_err());

    reconcile(Arc::new(object), Arc::new(restarted(&store))).await.unwrap();
    assert!(node_certificate(&store).not_after > add_seconds(clock::now(), 80 * DAY));
    assert_eq!(store.take(STATUS).unwrap()["status"]["nodes"], "of-a-later-release");
}

#[tokio::test]
async fn node_certificates_are_renewed_while_the_clients_ca_is_damaged() {
    let store = due_for_renewal().await;
    store.patch("demo-clients-ca", &json!({"data": {"ca.crt": bytes("nonsense")}}));
    let bundle = || text(&store.get(NODE), names::CLIENTS_CA_FILE).unwrap().to_owned();
    let before = (store.get("demo-clients-ca").data, bundle());
    after_restart(&store, fixtures::cluster(|_| {})).await;
    assert_eq!((store.get("demo-clients-ca").data, bundle()), before);
    assert!(node_certificate(&store).not_after > add_seconds(clock::now(), 80 * DAY));
    assert_eq!(store.take(STATUS).unwrap()["status"]["conditions"][2]["reason"], "SecretUnusable");
}

#[tokio::test]
async fn the_spec_of_an_earlier_cluster_of_the_same_name_is_not_reconciled() {
    let store = due_for_renewal().await;
    store.take("services/demo-internal-bootstrap").unwrap();
    let mut second = with_typo();
    second.metadata.uid = Some("second".to_owned());
    after_restart(&store, second).await;
    assert!(store.take("services/demo-internal-bootstrap").is_none());
}

#[tokio::test]
async fn a_scale_up_skips_a_node_id_whose_secret_belongs_to_a_user() {
    let store = due_for_renewal().await;
    let user_secret = "demo-main-1-admin";
    store.patch(
        user_secret,
        &json!({"metadata": {"name": user_secret, "labels": {"ottla.dev/user-of": "demo"}}}),
    );
    let mut cluster = fixtures::cluster(|spec| spec["nodePools"][0]["replicas"] = json!(3));
    cluster.status = serde_json::from_value(json!({"nodeIds": [0]})).unwrap();
    after_restart(&store, cluster).await;
    assert_eq!(store.take("kafkaclusters/demo/status").unwrap()["status"]["nodeIds"], json!([0, 2, 3]));
    assert!(store.get(user_secret).data.is_none());
}

const WAITING: &str = "ConnectWorkersStopping";

/// Adds the pod of a worker that was created for the cluster with this name and UID.
fn add_worker(store: &SecretStore, namespace: &str, cluster_name: &str, cluster_uid: &str) {
    let annotations = json!({"ottla.dev/cluster-name": cluster_name, "ottla.dev/cluster-uid": cluster_uid});
    let metadata = json!({
        "name": "pipes-connect-0",
        "namespace": namespace,
        "labels": {ottla_api::connect::names::CONNECT: "pipes"},
        "annotations": annotations,
    });
    store.patch_other("pods/pipes-connect-0", &json!({"metadata": metadata}));
}

/// The reason that a new cluster with `spec.restore` reports after it has waited for this long.
async fn restore_reason(store: &SecretStore, waited_seconds: i64) -> String {
    let since = add_seconds(clock::now(), -waited_seconds);
    let conditions = ottla_api::conditions::Outcome::progressing(CONNECT_WORKERS_STOPPING, "").conditions(
        &[],
        None,
        since,
    );
    store.patch_other(STATUS, &json!({"status": {"conditions": conditions}}));

    let cluster = fixtures::cluster(|spec| spec["restore"] = json!({"store": "missing"}));
    reconcile_and_report(cluster, None, &store.context(Vec::new())).await.unwrap();
    let status = store.take(STATUS).unwrap();
    status["status"]["conditions"][0]["reason"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_restore_waits_for_the_connect_workers_of_the_deleted_cluster() {
    let store = SecretStore::default();
    // The next step finds that the object store is missing.
    let next_step = restore_reason(&store, 0).await;
    assert_ne!(next_step, WAITING);

    add_worker(&store, "shop", "shop/demo", "deleted");
    assert_eq!(restore_reason(&store, 0).await, WAITING);
    assert_eq!(restore_reason(&store, 86_400).await, WAITING);

    add_worker(&store, "shop", "other/demo", "deleted");
    assert_eq!(restore_reason(&store, 0).await, next_step);

    add_worker(&store, "shop", "shop/demo", &fixtures::cluster(|_| {}).metadata.uid.unwrap());
    assert_eq!(restore_reason(&store, 0).await, next_step);
}

#[tokio::test]
async fn the_old_worker_of_a_tenant_is_denied_but_only_under_its_prefix() {
    let store = SecretStore::default();
    let context = store.context(Vec::new());
    let mut cluster = fixtures::cluster(|_| {});
    cluster.metadata.namespace = Some("kafka".to_owned());
    let denied = async |group: &str| {
        add_worker(&store, "shop", "kafka/demo", "deleted");
        let annotations = json!({"ottla.dev/worker.properties": format!("a=b\ngroup.id={group}\n")});
        store.patch_other("pods/pipes-connect-0", &json!({"metadata": {"annotations": annotations}}));
        resolve::backup::users_of_old_workers(&cluster, &context).await.unwrap().map(Vec::from_iter)
    };
    assert_eq!(denied("red.pipes").await, Err("shop/pipes-connect-0".to_owned()), "the tenants are unknown");

    let tenant = json!({
        "metadata": {"name": "red", "namespace": "kafka"},
        "spec": {"cluster": "demo", "prefix": "red.", "namespaces": ["shop"]},
    });
    let (tenants, mut writer) = reflector::store();
    writer.apply_watcher_event(&watcher::Event::Apply(serde_json::from_value(tenant).unwrap()));
    context.tenants.set_store(None, tenants);

    assert_eq!(denied("red.pipes").await.unwrap(), ["CN=red.pipes", "red.pipes"]);
    for foreign in ["admin", "red.a;User:admin"] {
        assert_eq!(denied(foreign).await.unwrap(), [""; 0]);
    }
}
