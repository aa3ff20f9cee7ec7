//! Tests the rereading of Secrets, and the events about certificates.

use super::*;

#[tokio::test]
async fn a_secret_is_read_again_once_the_watch_shows_a_change() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    let versions = &fixture.context.secret_versions;
    fixture.apply("ada", &reader(&json!(["Read"])));
    fixture.reconcile(&address, &mut cache, 0).await;

    versions.set(None, "shop", "ada", fixture.secret("ada").unwrap().resource_version().as_deref());
    lock(&fixture.objects).remove(&("secrets".into(), "ada".into()));
    fixture.reconcile(&address, &mut cache, 60).await;
    assert!(fixture.secret("ada").is_none(), "it is not polled");

    versions.set(None, "shop", "ada", None);
    fixture.reconcile(&address, &mut cache, 120).await;
    assert!(fixture.can_authenticate("ada"));
}

#[tokio::test]
async fn warns_if_the_ca_expiry_shortens_a_certificate() {
    let (fixture, address) = Fixture::new().await;
    let mut cache = UserCache::default();
    for (name, days) in [("long", 36_500), ("short", 90)] {
        fixture.apply(name, &json!({"authentication": {"type": "tls", "validityDays": days}}));
    }

    fixture.reconcile(&address, &mut cache, 0).await;
    let warnings = async {
        while !lock(&fixture.events).iter().any(|event| event["reason"] == "CertificateShortened") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), warnings).await.unwrap();

    let events = lock(&fixture.events).clone();
    let warned = events.iter().filter(|event| event["reason"] == "CertificateShortened");
    assert_eq!(warned.map(|event| &event["regarding"]["name"]).collect::<Vec<_>>(), ["long"]);

    let expiry = cache.expiries()[&("user", "long".to_owned())];
    assert_eq!(expiry, fixture.signer.current.info.not_after.as_second());
}
