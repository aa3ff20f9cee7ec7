use super::*;
use crate::fixtures::{self, SecretStore};
use serde_json::json;

#[tokio::test]
async fn a_restarted_operator_loads_its_certificate_and_retains_the_cas_before_it_validates() {
    let store = SecretStore::default();
    let valid = fixtures::cluster(|_| {});
    let wanted = fixtures::validated(&valid, &Observed::default()).unwrap();
    let none = Observed::default();
    let first = store.context(Vec::new());
    let own = act::apply::foundation(&wanted, &none, None, &first).await.unwrap().certificates.operator;
    // As an earlier release left it.
    store.patch("demo-admin-ca", &json!({"metadata": {"ownerReferences": [wanted.owner]}}));

    let restarted = store.context(fixtures::claims(&valid));
    let mut cluster = fixtures::cluster(|spec| spec["config"]["num.partition"] = json!(3));
    let result = pass(&mut cluster, &mut Observed::default(), &restarted).await;
    assert!(matches!(result, Err(Interruption::Invalid(_))), "{result:?}");
    assert!(own.is_some() && restarted.kafka.identities.of(&wanted.key()) == own);
    assert!(store.get("demo-admin-ca").owner_references().is_empty());
}
