//! Drives the controller with simulated watch events and memory usage.

use super::*;
use crate::fixtures;
use http::{Request, Response};
use kube::{Client, client::Body, runtime::reflector::store};
use serde_json::json;

#[tokio::test]
async fn where_memory_is_short_topics_are_given_up_and_clusters_are_not() {
    let (service, _server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "shop");
    let watches = Watches::new(client.clone(), vec![None]);
    let mut all =
        Controller::new(Arc::new(fixtures::context(client)), vec![store().0], watches, Arc::default());
    all.begin();
    let object = json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": {"cluster": "demo"}});
    for event in [Event::Init, Event::InitApply(serde_json::from_value(object).unwrap())] {
        all.hear(&None, event);
    }

    all.look_at_memory(Usage { used: 60, limit: Some(100) });
    assert_eq!(all.topics.len(), 1);

    all.look_at_memory(Usage { used: 90, limit: Some(100) });
    assert!(all.topics.is_empty() && !all.is_ready());
    all.on_synced();
    assert!(all.is_warm.load(Ordering::Acquire), "whoever waits for it waits for clusters");

    all.given_up = Instant::now().checked_sub(GIVEN_UP_FOR);
    all.look_at_memory(Usage { used: 60, limit: Some(100) });
    assert_eq!((all.given_up, all.unread), (None, [None].into()), "topics are read again");
}

#[tokio::test]
async fn a_list_that_is_read_twice_does_not_stand_for_another() {
    let (service, _server) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let client = Client::new(service, "shop");
    let [shop, billing] = ["shop", "billing"].map(|it| Some(it.to_owned()));
    let watches = Watches::new(client.clone(), vec![shop.clone(), billing.clone()]);
    let mut all =
        Controller::new(Arc::new(fixtures::context(client)), vec![store().0], watches, Arc::default());
    all.begin();
    all.clusters_are_read = true;

    for event in [Event::Init, Event::InitDone, Event::Init, Event::InitDone] {
        all.hear(&shop, event);
    }
    assert!(!all.is_ready(), "what billing has is not known");

    all.hear(&billing, Event::InitDone);
    assert!(all.is_ready());
}
