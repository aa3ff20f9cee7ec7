use super::*;
use http::{Request, Response};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use kube::client::Body;
use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

/// The requests that the API server received: method, path with query, body.
pub type Requests = Arc<Mutex<Vec<(String, String, Value)>>>;

/// A writer to a mock API server whose responses come from `handler`.
pub fn writer(
    leadership: Leadership,
    answer: impl Fn(&str, &str) -> (u16, Value) + Send + 'static,
) -> (Writer, Requests) {
    let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let asked = Requests::default();
    let log = Arc::clone(&asked);
    tokio::spawn(async move {
        while let Some((request, respond)) = handle.next_request().await {
            let (parts, body) = request.into_parts();
            let body = body.collect_bytes().await.unwrap();
            let method = parts.method.to_string();
            let path = parts.uri.to_string();
            let (code, value) = answer(&method, &path);
            log.lock().unwrap().push((method, path, serde_json::from_slice(&body).unwrap_or_default()));
            let body = Body::from(serde_json::to_vec(&value).unwrap());
            respond.send_response(Response::builder().status(code).body(body).unwrap());
        }
    });

    (Writer::new(Client::new(service, "shop"), leadership, Arc::default()), asked)
}

fn config_map(labels: &[(&str, &str)]) -> ConfigMap {
    serde_json::from_value(json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "demo-main-0", "namespace": "shop", "uid": "u1",
            "labels": labels.iter().copied().collect::<std::collections::BTreeMap<_, _>>()}
    }))
    .unwrap()
}

fn ours() -> ConfigMap {
    config_map(&[(names::CLUSTER, "demo"), ("app.kubernetes.io/managed-by", FIELD_MANAGER)])
}

fn status(code: u16) -> (u16, Value) {
    let reason = if code == 404 { "NotFound" } else { "Other" };
    let body = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "no", "reason": reason, "code": code});
    (code, body)
}

/// The method and path of each request.
pub fn steps(asked: &Requests) -> Vec<String> {
    asked.lock().unwrap().iter().map(|(method, path, _)| format!("{method} {path}")).collect()
}

const PATH: &str = "/api/v1/namespaces/shop/configmaps/demo-main-0";

#[tokio::test]
async fn a_new_object_is_looked_for_and_then_applied() {
    let (writer, asked) = writer(Leadership::always(), |method, _| match method {
        "GET" => status(404),
        _ => (200, serde_json::to_value(ours()).unwrap()),
    });

    writer.apply("shop", &[ours()], &[]).await.unwrap();
    let apply = format!("PATCH {PATH}?&force=true&fieldManager={FIELD_MANAGER}");
    assert_eq!(steps(&asked), [format!("GET {PATH}"), apply]);
}

#[tokio::test]
async fn an_object_that_is_known_is_applied_at_once() {
    let (writer, asked) = writer(Leadership::always(), |_, _| (200, serde_json::to_value(ours()).unwrap()));
    writer.apply("shop", &[ours()], &[ours()]).await.unwrap();
    assert_eq!(steps(&asked).len(), 1);
}

#[tokio::test]
async fn an_object_that_is_as_it_was_left_is_not_written_again() {
    let (writer, asked) = writer(Leadership::always(), |_, _| (200, serde_json::to_value(ours()).unwrap()));
    for present in [ours(), ours()] {
        assert_eq!(writer.apply("shop", &[ours()], &[present]).await.unwrap(), [ours()]);
    }
    assert_eq!(steps(&asked).len(), 1);

    let by_hand = ConfigMap { data: Some([("key".to_owned(), "other".to_owned())].into()), ..ours() };
    writer.apply("shop", &[ours()], &[by_hand]).await.unwrap();
    assert_eq!(steps(&asked).len(), 2);
}

#[tokio::test]
async fn somebody_elses_object_is_not_taken_over() {
    for labels in [&[][..], &[(names::CLUSTER, "other"), ("app.kubernetes.io/managed-by", FIELD_MANAGER)][..]]
    {
        let foreign = serde_json::to_value(config_map(labels)).unwrap();
        let (writer, asked) = writer(Leadership::always(), move |_, _| (200, foreign.clone()));
        let error = writer.apply("shop", &[ours()], &[]).await.unwrap_err();
        assert!(matches!(&error, WriteError::NameTaken { kind, .. } if kind == "ConfigMap"), "{error}");
        assert!(error.refusal().is_some());
        assert_eq!(steps(&asked), [format!("GET {PATH}")]);
    }
}

#[tokio::test]
async fn without_the_lease_nothing_is_asked() {
    let lapsed = Leadership::lapsed();
    let (writer, asked) = writer(lapsed, |_, _| status(500));

    let results = [
        writer.apply("shop", &[ours()], &[ours()]).await.map(drop),
        writer.delete::<Pod>("shop", "p", "u".into()).await,
        writer.status::<Pod>("shop", "p", &json!({})).await,
        writer.prune("shop", "owner", &[owned()], &[]).await,
    ];

    for result in results {
        assert!(matches!(result, Err(WriteError::NotLeader)), "{result:?}");
    }
    assert!(steps(&asked).is_empty());
}

fn owned() -> ConfigMap {
    let mut map = ours();
    map.metadata.owner_references = Some(vec![
        serde_json::from_value(json!({
            "apiVersion": "ottla.dev/v1alpha1", "kind": "KafkaCluster", "name": "demo", "uid": "owner"
        }))
        .unwrap(),
    ]);
    map
}

#[tokio::test]
async fn only_what_is_owned_and_unwanted_is_pruned_and_only_that_very_object() {
    let (writer, asked) =
        writer(Leadership::always(), |_, _| (200, json!({"kind": "Status", "status": "Success"})));
    writer.prune("shop", "owner", &[ours()], &[]).await.unwrap();
    writer.prune("shop", "owner", &[owned()], &["demo-main-0".to_owned()]).await.unwrap();
    assert!(steps(&asked).is_empty());

    writer.prune("shop", "owner", &[owned()], &[]).await.unwrap();
    let asked = asked.lock().unwrap();
    assert_eq!(asked.len(), 1);
    assert_eq!((asked[0].0.as_str(), &asked[0].2["preconditions"]["uid"]), ("DELETE", &json!("u1")));
}

#[tokio::test]
async fn what_is_gone_needs_neither_deleting_nor_a_status() {
    let (writer, _) = writer(Leadership::always(), |_, _| status(404));
    writer.delete::<Pod>("shop", "p", "u".into()).await.unwrap();
    writer.status::<Pod>("shop", "p", &json!({})).await.unwrap();
}

#[tokio::test]
async fn the_successor_of_what_was_meant_is_left_alone_however_the_api_server_puts_it() {
    let refused_for = |field: &str| {
        let (code, mut body) = status(422);
        body["details"] = json!({"causes": [{"reason": "FieldValueInvalid", "field": field, "message": "field is immutable"}]});
        (code, body)
    };

    for (answer, is_harmless) in [
        (status(404), true),
        (status(409), true),
        (refused_for("metadata.uid"), true),
        (refused_for("metadata.labels"), false),
        (status(403), false),
    ] {
        let told = format!("{answer:?}");
        let (writer, _) = writer(Leadership::always(), move |_, _| answer.clone());
        let labelled = writer.label::<Pod>("shop", "p", "u", names::REACHED, None).await;
        assert_eq!(labelled.is_ok(), is_harmless, "{told}");
        assert_eq!(writer.scale("shop", "s", "u", 0).await.is_ok(), is_harmless, "{told}");
    }
}

#[tokio::test]
async fn a_judgement_is_a_refusal_and_a_fault_is_not() {
    for (code, refusal) in [(422, true), (403, true), (500, false), (409, false), (429, false)] {
        let (writer, _) = writer(Leadership::always(), move |_, _| status(code));
        let error = writer.apply("shop", &[ours()], &[ours()]).await.unwrap_err();
        assert_eq!(error.refusal().is_some(), refusal, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_api_server_that_does_not_answer_is_given_up() {
    let (service, _handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let writer = Writer::new(Client::new(service, "shop"), Leadership::always(), Arc::default());
    let objects = [ours()];

    let start = tokio::time::Instant::now();
    let result = writer.apply("shop", &objects, &objects).await;
    assert!(matches!(result, Err(WriteError::Deadline { .. })));
    assert_eq!(start.elapsed(), REQUEST);
}

/// A writer to an API server whose admission webhooks delay each response by `webhooks`.
fn slow_writer(leadership: Leadership, webhooks: Duration) -> Writer {
    let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    tokio::spawn(async move {
        while let Some((_, respond)) = handle.next_request().await {
            tokio::time::sleep(webhooks).await;
            respond.send_response(Response::new(Body::from(serde_json::to_vec(&ours()).unwrap())));
        }
    });
    Writer::new(Client::new(service, "shop"), leadership, Arc::default())
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_admission_webhooks_while_the_lease_is_held_and_no_longer() {
    let webhooks = Duration::from_secs(30);
    let objects = [ours()];
    let writer = slow_writer(Leadership::always(), webhooks);
    writer.apply("shop", &objects, &objects).await.unwrap();

    let hold = Duration::from_secs(7);
    let writer = slow_writer(Leadership::lasting(hold), webhooks);
    let start = tokio::time::Instant::now();
    let result = writer.apply("shop", &objects, &objects).await;
    assert!(matches!(result, Err(WriteError::NotLeader)), "{result:?}");
    assert_eq!(start.elapsed(), hold);
}
