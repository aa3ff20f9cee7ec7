//! When Secrets are read again, and what is reported about certificates.

use super::*;

#[tokio::test]
async fn a_secret_is_read_again_once_the_watch_shows_a_change() {
    let (scene, address) = Scene::new().await;
    let mut memory = Memory::default();
    let versions = &scene.context.secret_versions;
    scene.apply("ada", &reader(&json!(["Read"])));
    scene.pass(&address, &mut memory, 0).await;

    versions.set(None, "shop", "ada", scene.secret("ada").unwrap().resource_version().as_deref());
    lock(&scene.objects).remove(&("secrets".into(), "ada".into()));
    scene.pass(&address, &mut memory, 60).await;
    assert!(scene.secret("ada").is_none(), "it is not polled");

    versions.set(None, "shop", "ada", None);
    scene.pass(&address, &mut memory, 120).await;
    assert!(scene.lets_in("ada"));
}

#[tokio::test]
async fn a_certificate_that_its_ca_shortens_is_reported() {
    let (scene, address) = Scene::new().await;
    let mut memory = Memory::default();
    for (name, days) in [("long", 36_500), ("short", 90)] {
        scene.apply(name, &json!({"authentication": {"type": "tls", "validityDays": days}}));
    }

    scene.pass(&address, &mut memory, 0).await;
    let warnings = async {
        while !lock(&scene.events).iter().any(|event| event["reason"] == "CertificateShortened") {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), warnings).await.unwrap();

    let events = lock(&scene.events).clone();
    let warned = events.iter().filter(|event| event["reason"] == "CertificateShortened");
    assert_eq!(warned.map(|event| &event["regarding"]["name"]).collect::<Vec<_>>(), ["long"]);

    let expiry = memory.expiries()[&("user", "long".to_owned())];
    assert_eq!(expiry, scene.signer.current.facts.not_after.as_second());
}
