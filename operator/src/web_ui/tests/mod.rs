//! The routes, as local and remote clients see them.

use super::{
    sample_clusters::{NOW, SENSITIVE_VALUES, sources as samples},
    *,
};
use axum::body::{Body, to_bytes};
use futures::FutureExt;
use ottla_api::{
    conditions::Outcome,
    reasons::{connect::WORKER_UNHEALTHY, topic::INVALID_CONFIG},
};
use serde_json::{Value, json};
use std::{fs, time::Duration};
use tokio::time::Instant;
use tower::ServiceExt;

mod lists;

const LOCAL: [&str; 3] = ["127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"];
const REMOTE: [&str; 3] = ["10.244.0.9:1", "[::ffff:10.244.0.9]:1", "127.0.0.6:1"];
const DEGRADED: &str = "/clusters/shop/payments";
const TOPICS: &str = "/clusters/shop/payments/topics";
const USERS: &str = "/clusters/shop/payments/users";
const UNREADABLE: &str = "/clusters/staging/unreadable";

/// The responses that the browser tests serve, one per line.
const RECORDING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/web_ui/responses.jsonl");

/// Calls the router directly. `peer` is only the address that the request claims to come from.
async fn fetch(sources: &Sources, path: &str, peer: &str, local_only: bool) -> (StatusCode, String) {
    let peer = ConnectInfo(peer.parse::<SocketAddr>().unwrap());
    let request = http::Request::get(path).extension(peer).body(Body::empty()).unwrap();
    let response = routes(sources.clone(), local_only).oneshot(request).await.unwrap();
    let status = response.status();
    (status, String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().into()).unwrap())
}

/// The response, with the operator's clock set to that of the samples.
async fn fetch_json(sources: &Sources, path: &str, peer: &str) -> Value {
    let mut body: Value = serde_json::from_str(&fetch(sources, path, peer, false).await.1).unwrap();
    let clusters = match &mut body {
        Value::Array(all) => all.as_mut_slice(),
        one => std::slice::from_mut(one),
    };

    // The lists of topics and users have no clock.
    for cluster in clusters.iter_mut().filter(|object| object.get("items").is_none()) {
        assert!(cluster["now"].is_i64());
        cluster["now"] = json!(NOW);
    }
    body
}

/// Fetches three responses. Unless redacted, each contains all of the samples' private values.
async fn all_data(sources: &Sources, peer: &str, local_only: bool) -> [String; 3] {
    let body = async |path: &str| fetch(sources, path, peer, local_only).await.1;
    [
        body("/clusters").await,
        body("/overview").await,
        [body(DEGRADED).await, body(UNREADABLE).await].concat(),
    ]
}

#[tokio::test(start_paused = true)]
async fn other_pods_see_no_client_addresses_user_names_or_acls() {
    for peer in REMOTE {
        for body in all_data(&samples(), peer, false).await {
            assert!(body.contains("PodFailing") && body.contains("unreadable"), "{body}");
            assert!(!SENSITIVE_VALUES.iter().any(|text| body.contains(text)), "{peer}: {body}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_forwarded_port_shows_everything() {
    for (peer, local_only) in LOCAL.into_iter().flat_map(|peer| [(peer, false), (peer, true)]) {
        for body in all_data(&samples(), peer, local_only).await {
            assert!(SENSITIVE_VALUES.iter().all(|text| body.contains(text)), "{peer}: {body}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn local_only_rejects_other_pods_on_every_route() {
    let sources = samples();
    let released = ["/", "/page.js", "/draw.js", "/clusters"];
    for path in
        released.into_iter().chain(FILES.map(|file| file.0)).chain(["/overview", DEGRADED, TOPICS, USERS])
    {
        assert_eq!(fetch(&sources, path, REMOTE[0], false).await.0, StatusCode::OK);
        assert_eq!(fetch(&sources, path, REMOTE[0], true).await.0, StatusCode::FORBIDDEN);
    }
}

#[test]
fn the_operator_is_local_only_by_default() {
    assert!(crate::run::Options::parse_from_defaults().web_ui_local_only);
}

#[tokio::test(start_paused = true)]
async fn every_script_of_the_page_is_served() {
    let sources = samples();
    let (_, page) = fetch(&sources, "/", LOCAL[0], false).await;
    let scripts: Vec<_> =
        page.split("<script src=\"").skip(1).filter_map(|rest| rest.split('"').next()).collect();
    assert_eq!(scripts.len(), FILES.len() - 1);

    for script in scripts {
        let file = fs::read_to_string(format!("{}/src/web_ui/{script}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert_eq!(fetch(&sources, &format!("/{script}"), LOCAL[0], false).await, (StatusCode::OK, file));
    }
}

#[tokio::test(start_paused = true)]
async fn clusters_keeps_its_released_fields() {
    let all = fetch_json(&samples(), "/clusters", LOCAL[0]).await;
    let released = "/0/namespace /0/name /0/invalid /0/status/conditions /0/partitions/count \
        /0/rates/7/recordsIn /0/groups/named/0/lag /0/disks/0/0/usable /0/rolls/0/isOver /0/now \
        /2/partitions/lacking /2/partitions/named/0/isr /2/partitions/named/0/leader \
        /2/partitions/named/0/replicas";
    for field in released.split(' ') {
        assert!(all.pointer(field).is_some(), "{field}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cluster_has_its_active_controller_offline_partitions_and_single_replica_topics() {
    let sources = samples();
    assert_eq!(fetch_json(&sources, "/clusters/shop/orders", LOCAL[0]).await["activeController"], 1);
    let cluster = fetch_json(&sources, DEGRADED, LOCAL[0]).await;
    assert_eq!(cluster["singleReplicaTopics"], json!({"count": 2, "named": ["audit", "scratch"]}));
    let partitions = &cluster["partitions"];
    assert_eq!([&partitions["count"], &partitions["lacking"], &partitions["offline"]["count"]], [62, 60, 1]);
    assert_eq!(partitions["named"].as_array().unwrap().len(), 50);
    assert_eq!(partitions["offline"]["named"][0]["name"], "scratch-0");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_was_not_observed_has_the_roles_of_its_pool() {
    let sources = samples();
    for cluster in sources.context.cluster_cache.all() {
        sources.context.clusters.clear_stats(&crate::triggers::ClusterKey::of(&*cluster));
    }

    let cluster = fetch_json(&sources, DEGRADED, LOCAL[0]).await;
    assert_eq!(cluster["nodes"]["0"], json!({"image": null, "roles": ["broker", "controller"]}));
}

#[tokio::test(start_paused = true)]
async fn a_cluster_counts_its_own_resources_with_problems() {
    let sources = samples();
    let counts = async |sources: &Sources, name: &str| {
        let all = fetch_json(sources, "/overview", LOCAL[0]).await;
        let cluster = all.as_array().unwrap().iter().find(|cluster| cluster["name"] == name).unwrap();
        json!(["topics", "users", "connects", "connectors"].map(|kind| &cluster["resourceProblems"][kind]))
    };
    assert_eq!(counts(&sources, "orders").await, json!([0, 0, 0, 0]));
    assert_eq!(counts(&sources, "payments").await, json!([1, 1, 0, 1]));

    let partly_applied = Outcome::degraded(INVALID_CONFIG, "", true);
    let mut edited = sample_clusters::member("payments", "edited", &partly_applied);
    edited["metadata"]["generation"] = json!(2);
    sample_clusters::add_topic(&sources, edited);
    sample_clusters::add_topic(&sources, sample_clusters::member("payments", "partly", &partly_applied));
    sample_clusters::add_connect(&sources, &Outcome::degraded(WORKER_UNHEALTHY, "", true));
    assert_eq!(counts(&sources, "payments").await, json!([2, 1, 1, 1]));

    assert_eq!(counts(&Sources::new(sources.context), "payments").await, json!([null, null, 1, 1]));
}

#[tokio::test(start_paused = true)]
async fn lag_that_is_not_collected_yet_differs_from_lag_that_no_broker_reports() {
    let sources = samples();
    let lag = async || {
        let cluster = fetch_json(&sources, DEGRADED, LOCAL[0]).await;
        json!([cluster["isCollectingLag"], cluster["groups"]["count"]])
    };
    assert_eq!(lag().await, json!([false, 1]));

    tokio::time::advance(Duration::from_secs(61)).await;
    assert_eq!(lag().await, json!([true, null]));

    let key = sample_clusters::key("shop", "payments");
    sources.context.clusters.update_stats(&key, |stats| stats.lags = Some((Instant::now(), None)));
    assert_eq!(lag().await, json!([false, null]));
}

#[tokio::test(start_paused = true)]
async fn only_routes_that_show_consumer_lag_start_its_collection() {
    let cases = [
        ("/overview", StatusCode::OK, false),
        ("/clusters/staging/payments", StatusCode::NOT_FOUND, false),
        (TOPICS, StatusCode::OK, false),
        (DEGRADED, StatusCode::OK, true),
        ("/clusters", StatusCode::OK, true),
    ];

    for (path, status, collects) in cases {
        let sources = samples();
        assert_eq!(fetch(&sources, path, LOCAL[0], false).await.0, status);
        assert_eq!(sources.context.lag_requested.notified().now_or_never().is_some(), collects, "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_browser_tests_have_the_current_responses() {
    let sources = samples();
    let mut requests = vec![("remote", DEGRADED.to_owned()), ("local", "/overview".to_owned())];
    for cluster in fetch_json(&sources, "/overview", LOCAL[0]).await.as_array().unwrap() {
        let [namespace, name] = ["namespace", "name"].map(|field| cluster[field].as_str().unwrap());
        requests.push(("local", format!("/clusters/{namespace}/{name}")));
    }
    requests.extend(
        [("local", TOPICS), ("local", USERS), ("remote", USERS)]
            .map(|(client, path)| (client, path.to_owned())),
    );

    let mut current = vec![json!({"contentSecurityPolicy": POLICY})];
    for (client, path) in requests {
        let body = fetch_json(&sources, &path, if client == "local" { LOCAL[0] } else { REMOTE[0] }).await;
        current.push(json!({"client": client, "path": path, "body": body}));
    }

    if std::env::var_os("OTTLA_UPDATE_FIXTURES").is_some() {
        let lines: Vec<_> = current.iter().map(Value::to_string).collect();
        fs::write(RECORDING, lines.join("\n") + "\n").unwrap();
    }

    let recorded = fs::read_to_string(RECORDING).unwrap();
    let recorded: Vec<Value> = recorded.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(recorded == current, "{RECORDING} is out of date: rerun this test with OTTLA_UPDATE_FIXTURES=1");
}
