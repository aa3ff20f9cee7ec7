//! The lists of topics and users.

use super::*;
use ottla_api::reasons::topic::{CLUSTER_NOT_READY, INVALID_CONFIG};

fn column(list: &Value, field: &str) -> Value {
    list["items"].as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_topic_has_the_worse_state_of_its_resource_and_its_partitions() {
    let list = fetch_json(&samples(), TOPICS, LOCAL[0]).await;

    assert_eq!(column(&list, "name"), json!(["scratch", "refunds", "payments", "audit"]));
    assert_eq!(column(&list, "state"), json!(["Offline", "Not ready", "Under-replicated", "Pending"]));
    assert_eq!(column(&list, "reason"), json!([null, "LimitExceeded", null, null]));
    assert_eq!(column(&list, "resource"), json!([null, "returns/refunds", "payments", "audit-log"]));
    assert_eq!(list["items"][1]["partitions"], Value::Null);
    let counts = json!({"count": 60, "replicas": 3, "offline": 0, "underReplicated": 60});
    assert_eq!(list["items"][2]["partitions"], counts);
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_port_shows_the_users_of_that_cluster() {
    let list = fetch_json(&samples(), USERS, LOCAL[0]).await;

    assert_eq!(column(&list, "name"), json!(["ada-lovelace", "reports", "CN=billing-app"]));
    assert_eq!(column(&list, "state"), json!(["Not ready", "Pending", "Ready"]));
    assert_eq!(column(&list, "message"), json!(["Secret <b>payroll</b> does not exist", null, null]));
}

#[tokio::test(start_paused = true)]
async fn other_pods_get_only_the_numbers_of_users_whatever_the_filter() {
    let sources = samples();
    let expected = json!({
        "hasResources": true, "isRedacted": true, "states": {"Not ready": 1, "Pending": 1, "Ready": 1},
        "matching": 0, "offset": 0, "pageSize": 100, "items": [],
    });

    for peer in REMOTE {
        for query in ["", "?filter=ada", "?filter=nobody&offset=1"] {
            assert_eq!(fetch_json(&sources, &format!("{USERS}{query}"), peer).await, expected);
        }
        let (_, topics) = fetch(&sources, TOPICS, peer, false).await;
        assert!(topics.contains("refunds") && !SENSITIVE_VALUES.iter().any(|text| topics.contains(text)));
    }
}

#[tokio::test(start_paused = true)]
async fn ten_thousand_topics_are_paged_and_filtered() {
    let sources = samples();
    let names: Vec<_> = (0..10_000).map(|number| format!("Topic-{number:04}")).collect();
    let one_partition: &[&[i32]] = &[&[0]];
    let topics: Vec<_> = names.iter().map(|name| (name.as_str(), one_partition)).collect();
    let key = sample_clusters::key("staging", "new");
    sources.context.metadata.set_image_from(&key, sample_clusters::metadata(&topics), String::new());
    let mut failed = sample_clusters::member("new", "last", &Outcome::degraded(INVALID_CONFIG, "", false));
    failed["metadata"]["namespace"] = json!("staging");
    failed["spec"]["topicName"] = json!("Topic-9999");
    sample_clusters::add_topic(&sources, failed);

    for (query, matching, offset, length, first) in [
        ("", 10_000, 0, 100, json!("Topic-9999")),
        ("offset=100", 10_000, 100, 100, json!("Topic-0099")),
        ("offset=10000", 10_000, 9900, 100, json!("Topic-9899")),
        ("filter=tOPIC-123&offset=500", 10, 0, 10, json!("Topic-1230")),
        ("filter=not+ready%20invalidconfig+last", 1, 0, 1, json!("Topic-9999")),
        ("filter=%FF", 0, 0, 0, Value::Null),
    ] {
        let list = fetch_json(&sources, &format!("/clusters/staging/new/topics?{query}"), REMOTE[0]).await;
        assert_eq!(list["states"], json!({"Not ready": 1, "Ready": 9999}));
        assert_eq!([&list["matching"], &list["offset"]], [matching, offset], "{query}");
        assert_eq!((list["items"].as_array().unwrap().len(), &list["items"][0]["name"]), (length, &first));
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_in_a_filter_selects_only_that_state() {
    let sources = samples();
    let waiting = Outcome::progressing(CLUSTER_NOT_READY, "");
    sample_clusters::add_topic(&sources, sample_clusters::member("payments", "waiting", &waiting));
    for name in ["notes", "pending-orders"] {
        sample_clusters::add_topic(&sources, sample_clusters::member("payments", name, &Outcome::ready("")));
    }

    for (filter, expected) in [
        ("ready", json!(["notes", "pending-orders"])),
        ("NOT++ready", json!(["refunds"])),
        ("not+r", json!(["refunds"])),
        ("not", json!(["refunds", "waiting", "notes"])),
        ("pending", json!(["audit", "waiting", "pending-orders"])),
        ("orders+ready", json!(["pending-orders"])),
        ("under", json!(["payments"])),
        ("exceeded", json!(["refunds"])),
    ] {
        let list = fetch_json(&sources, &format!("{TOPICS}?filter={filter}"), LOCAL[0]).await;
        assert_eq!(column(&list, "name"), expected, "{filter}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_list_says_what_the_operator_has_not_read() {
    let unsynced = Sources::new(samples().context);
    let topics = fetch_json(&unsynced, "/clusters/staging/replay/topics", LOCAL[0]).await;
    let users = fetch_json(&unsynced, USERS, LOCAL[0]).await;

    assert_eq!([&topics["hasResources"], &topics["hasMetadata"], &users["hasResources"]], [false; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_bad_request_gets_an_error() {
    let sources = samples();
    for (path, expected) in [
        (format!("{TOPICS}?offset=-1"), StatusCode::BAD_REQUEST),
        (format!("{USERS}?filter={}", "a".repeat(257)), StatusCode::BAD_REQUEST),
        (format!("{DEGRADED}/secrets"), StatusCode::NOT_FOUND),
        ("/clusters/shop/gone/topics".to_owned(), StatusCode::NOT_FOUND),
    ] {
        assert_eq!(fetch(&sources, &path, LOCAL[0], false).await.0, expected, "{path}");
    }
}
