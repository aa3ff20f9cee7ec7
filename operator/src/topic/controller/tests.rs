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
    controller.begin();
    let object = json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": {"cluster": "demo"}});
    for event in [Event::Init, Event::InitApply(serde_json::from_value(object).unwrap())] {
        controller.hear(&None, event);
    }

    controller.look_at_memory(Usage { used: 60, limit: Some(100) });
    assert_eq!(controller.topics.len(), 1);

    controller.look_at_memory(Usage { used: 90, limit: Some(100) });
    assert!(controller.topics.is_empty() && !controller.is_ready());
    controller.on_synced();
    assert!(controller.is_warm.load(Ordering::Acquire), "readiness depends only on the cluster watch");

    controller.given_up = Instant::now().checked_sub(GIVEN_UP_FOR);
    controller.look_at_memory(Usage { used: 60, limit: Some(100) });
    assert_eq!((controller.given_up, controller.unread), (None, [None].into()), "topics are read again");
}

#[tokio::test]
async fn relisting_one_namespace_does_not_mark_another_as_synced() {
    let (service, _server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "shop");
    let [shop, billing] = ["shop", "billing"].map(|name| Some(name.to_owned()));
    let watches = Watches::new(client.clone(), vec![shop.clone(), billing.clone()]);
    let mut controller =
        Controller::new(Arc::new(fixtures::context(client)), vec![store().0], watches, Arc::default());
    controller.begin();
    controller.clusters_are_read = true;

    for event in [Event::Init, Event::InitDone, Event::Init, Event::InitDone] {
        controller.hear(&shop, event);
    }
    assert!(!controller.is_ready(), "billing has not synced yet");

    controller.hear(&billing, Event::InitDone);
    assert!(controller.is_ready());
}
