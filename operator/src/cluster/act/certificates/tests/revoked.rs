//! Tests how the revocation list is distributed from the clients CA's Secret to the brokers.

use super::*;
use crate::{certificates::revocation as list, fixtures::SecretStore};
use ottla_client::admin::{AccessReport, REVOCATION_FILE, RevocationList, fingerprint};

const OTHER_NODE: &str = "demo-main-1-admin";

fn with_mtls(nodes: u32) -> ValidatedCluster {
    cluster_with(nodes, |spec| {
        spec["listeners"][0]["tls"] = json!(true);
        spec["listeners"][0]["authentication"] = json!({"type": "tls"});
    })
}

/// Reconciles the certificates of a cluster with `nodes` nodes.
async fn run_reconcile(store: &SecretStore, nodes: u32, observed: &Observed) {
    let context = store.context(Vec::new());
    reconcile(&with_mtls(nodes), observed, &Addresses::default(), None, &mut Refusals::default(), &context)
        .await
        .unwrap();
}

/// Sets the CA's revocation list to one subject, whose certificates expire in `days` days.
fn revoke(store: &SecretStore, subject: &str, days: i64) {
    let now = clock::now().as_second();
    let text = format!("subject {now} {} {subject}\n", now + days * DAY);
    store.patch(CLIENTS_CA, &json!({"data": {REVOCATION_FILE: bytes(&text)}}));
}

fn list_in(store: &SecretStore, secret: &str) -> RevocationList {
    list::read(Some(&store.get(secret)))
}

fn subjects(store: &SecretStore, secret: &str) -> Vec<String> {
    list_in(store, secret).subjects.into_keys().collect()
}

/// Two nodes with their StatefulSets, and the pod of the first.
async fn running_cluster() -> (SecretStore, Observed) {
    let store = SecretStore::default();
    run_reconcile(&store, 2, &Observed::default()).await;

    let object = |name| json!({"metadata": {"name": name, "uid": "uid"}});
    let observed = Observed {
        stateful_sets: serde_json::from_value(json!([object("demo-main-0"), object("demo-main-1")])).unwrap(),
        pods: serde_json::from_value(json!([object("demo-main-0-0")])).unwrap(),
        ..Observed::default()
    };
    (store, observed)
}

#[tokio::test]
async fn distributes_the_list_to_all_nodes_without_changing_other_files() {
    let (store, observed) = running_cluster().await;
    let before = store.get(NODE).data.unwrap();
    assert!(!before.contains_key(REVOCATION_FILE));
    revoke(&store, "CN=ada", 30);
    run_reconcile(&store, 1, &observed).await;
    let mut after = store.get(NODE).data.unwrap();
    let file = after.remove(REVOCATION_FILE).unwrap();
    assert_eq!(after, before);
    assert_eq!(subjects(&store, OTHER_NODE), ["CN=ada"], "a leaving node still serves clients");
    let pod = store.take("pods/demo-main-0-0").unwrap();
    assert_eq!(pod["metadata"]["annotations"][names::REVOCATIONS], fingerprint(&file.0));

    let ca = CertificateAuthority::read(&store.get(CLIENTS_CA)).unwrap();
    let issued = operators_certificate(&ca);
    let (_, pem) = x509_parser::pem::parse_x509_pem(issued.as_bytes()).unwrap();
    let issuer = fingerprint(pem.parse_x509().unwrap().issuer().as_raw());
    assert_eq!(list_in(&store, NODE).issuers, [issuer].into());

    run_reconcile(&store, 3, &observed).await;
    assert_eq!(subjects(&store, "demo-main-2-admin"), ["CN=ada"], "before its pod exists");
    store.take_writes();
    run_reconcile(&store, 3, &observed).await;
    assert_eq!(store.take_writes(), Vec::<Value>::new());
}

fn operators_certificate(ca: &CertificateAuthority) -> String {
    renewal::operator_certificate_spec()
        .sign(&ca.current, clock::now(), &KeyPair::generate().unwrap())
        .unwrap()
}

#[tokio::test]
async fn revocations_survive_an_older_ca_secret_and_expired_entries_are_dropped() {
    let (store, observed) = running_cluster().await;
    revoke(&store, "CN=ada", 30);
    run_reconcile(&store, 2, &observed).await;

    for (subject, days) in [("CN=bob", 30), ("CN=expired", -2)] {
        revoke(&store, subject, days);
        run_reconcile(&store, 2, &observed).await;
        assert_eq!([CLIENTS_CA, NODE].map(|secret| subjects(&store, secret)), [["CN=ada", "CN=bob"]; 2]);
    }

    // The cluster is deleted and applied again.
    for name in [NODE, OTHER_NODE, OPERATOR_SECRET].iter() {
        store.remove(name);
    }
    run_reconcile(&store, 2, &Observed::default()).await;
    assert_eq!(subjects(&store, NODE), ["CN=ada", "CN=bob"]);
}

#[tokio::test]
async fn nodes_get_the_list_without_a_valid_spec() {
    let (store, observed) = running_cluster().await;
    revoke(&store, "CN=ada", 30);
    stored::renew(&with_mtls(2).key(), &observed, &store.context(Vec::new())).await.unwrap();
    assert_eq!(subjects(&store, NODE), ["CN=ada"]);
}

#[tokio::test]
async fn warns_about_a_broker_that_does_not_enforce_the_list() {
    let (store, observed) = running_cluster().await;
    let cluster = with_mtls(2);
    let report = async |loaded: Option<String>| {
        let secrets = [CLIENTS_CA, NODE, OTHER_NODE].map(|name| store.get(name));
        let key = cluster.key();
        let context = store.context(Vec::new());
        let distributed = revocation::distribute(&key, (&secrets, &[]), &observed, &context).await.unwrap();
        let response = AccessReport { revocations: loaded, ..AccessReport::default() };
        let mut warnings = BTreeSet::new();
        let is_pending =
            distributed.report(&cluster, &[(cluster.nodes[1].id, Ok(response))].into(), &mut warnings);
        (String::from_iter(warnings), is_pending)
    };

    assert_eq!(report(None).await, (String::new(), false), "nothing is revoked");

    revoke(&store, "CN=ada", 30);
    run_reconcile(&store, 2, &observed).await;
    for loaded in [None, Some(String::new())] {
        let (warning, is_pending) = report(loaded).await;
        assert!(
            warning.starts_with("node 1 still accepts") && warning.contains("has not loaded") && is_pending
        );
    }

    let loaded = fingerprint(text(&store.get(NODE), REVOCATION_FILE).unwrap().as_bytes());
    assert_eq!(report(Some(loaded)).await, (String::new(), false));
}
