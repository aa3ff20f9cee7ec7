//! Drives the controller with simulated watch events and memory usage.

use super::*;
use crate::fixtures;
use http::{Request, Response};
use kube::{Client, client::Body, runtime::reflector::store};
use serde_json::json;

#[tokio::test]
async fn low_memory_suspends_topics_but_the_operator_stays_ready() {
    let (service, _server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "shop");
    let watches = Watches::new(client.clone(), vec![None]);
    let mut controller =
        Controller::new(Arc::new(fixtures::context(client)), vec![store().0], watches, Arc::default());
    controller.start_watches();
    let object = json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": {"cluster": "demo"}});
    for event in [Event::Init, Event::InitApply(serde_json::from_value(object).unwrap())] {
        controller.handle_watch_event(&None, event);
    }

    controller.check_memory(MemoryUsage { used: 60, limit: Some(100) });
    assert_eq!(controller.topics.lock().len(), 1);

    controller.check_memory(MemoryUsage { used: 90, limit: Some(100) });
    assert!(controller.topics.lock().is_empty() && !controller.is_ready());
    controller.on_synced();
    assert!(controller.caches_synced.load(Ordering::Acquire), "readiness depends only on the cluster watch");

    controller.suspended_since = Instant::now().checked_sub(SUSPENSION_PERIOD);
    controller.check_memory(MemoryUsage { used: 60, limit: Some(100) });
    assert_eq!(
        (controller.suspended_since, controller.unsynced_scopes),
        (None, [None].into()),
        "topics are read again"
    );
}

#[tokio::test]
async fn relisting_one_namespace_does_not_mark_another_as_synced() {
    let (service, _server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "shop");
    let [shop, billing] = ["shop", "billing"].map(|name| Some(name.to_owned()));
    let watches = Watches::new(client.clone(), vec![shop.clone(), billing.clone()]);
    let mut controller =
        Controller::new(Arc::new(fixtures::context(client)), vec![store().0], watches, Arc::default());
    controller.start_watches();
    controller.clusters_synced = true;

    for event in [Event::Init, Event::InitDone, Event::Init, Event::InitDone] {
        controller.handle_watch_event(&shop, event);
    }
    assert!(!controller.is_ready(), "billing has not synced yet");
    assert!(!controller.topics.lock().is_complete);

    controller.handle_watch_event(&billing, Event::InitDone);
    assert!(controller.is_ready() && controller.topics.lock().is_complete);
}
