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
    handler: impl Fn(&str, &str) -> (u16, Value) + Send + 'static,
) -> (Writer, Requests) {
    let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let requests = Requests::default();
    let log = Arc::clone(&requests);
    tokio::spawn(async move {
        while let Some((request, respond)) = handle.next_request().await {
            let (parts, body) = request.into_parts();
            let body = body.collect_bytes().await.unwrap();
            let method = parts.method.to_string();
            let path = parts.uri.to_string();
            let (code, value) = handler(&method, &path);
            log.lock().unwrap().push((method, path, serde_json::from_slice(&body).unwrap_or_default()));
            let body = Body::from(serde_json::to_vec(&value).unwrap());
            respond.send_response(Response::builder().status(code).body(body).unwrap());
        }
    });

    (Writer::new(Client::new(service, "shop"), leadership, Arc::default()), requests)
}

fn config_map(labels: &[(&str, &str)]) -> ConfigMap {
    serde_json::from_value(json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "demo-main-0", "namespace": "shop", "uid": "u1",
            "labels": labels.iter().copied().collect::<std::collections::BTreeMap<_, _>>()}
    }))
    .unwrap()
}

fn managed_config_map() -> ConfigMap {
    config_map(&[(names::CLUSTER, "demo"), ("app.kubernetes.io/managed-by", FIELD_MANAGER)])
}

fn status(code: u16) -> (u16, Value) {
    let reason = if code == 404 { "NotFound" } else { "Other" };
    let body = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "no", "reason": reason, "code": code});
    (code, body)
}

/// The method and path of each request.
pub fn steps(requests: &Requests) -> Vec<String> {
    requests.lock().unwrap().iter().map(|(method, path, _)| format!("{method} {path}")).collect()
}

const PATH: &str = "/api/v1/namespaces/shop/configmaps/demo-main-0";

#[tokio::test]
async fn checks_for_an_existing_object_before_applying_a_new_one() {
    let (writer, requests) = writer(Leadership::always(), |method, _| match method {
        "GET" => status(404),
        _ => (200, serde_json::to_value(managed_config_map()).unwrap()),
    });

    writer.apply("shop", &[managed_config_map()], &[]).await.unwrap();
    let apply = format!("PATCH {PATH}?&force=true&fieldManager={FIELD_MANAGER}");
    assert_eq!(steps(&requests), [format!("GET {PATH}"), apply]);
}

#[tokio::test]
async fn applies_a_known_object_without_reading_it() {
    let (writer, requests) =
        writer(Leadership::always(), |_, _| (200, serde_json::to_value(managed_config_map()).unwrap()));
    writer.apply("shop", &[managed_config_map()], &[managed_config_map()]).await.unwrap();
    assert_eq!(steps(&requests).len(), 1);
}

#[tokio::test]
async fn skips_an_object_that_is_unchanged_since_the_last_apply() {
    let (writer, requests) =
        writer(Leadership::always(), |_, _| (200, serde_json::to_value(managed_config_map()).unwrap()));
    for existing in [managed_config_map(), managed_config_map()] {
        assert_eq!(
            writer.apply("shop", &[managed_config_map()], &[existing]).await.unwrap(),
            [managed_config_map()]
        );
    }
    assert_eq!(steps(&requests).len(), 1);

    let edited =
        ConfigMap { data: Some([("key".to_owned(), "other".to_owned())].into()), ..managed_config_map() };
    writer.apply("shop", &[managed_config_map()], &[edited]).await.unwrap();
    assert_eq!(steps(&requests).len(), 2);
}

#[tokio::test]
async fn does_not_take_over_a_foreign_object() {
    for labels in [&[][..], &[(names::CLUSTER, "other"), ("app.kubernetes.io/managed-by", FIELD_MANAGER)][..]]
    {
        let foreign = serde_json::to_value(config_map(labels)).unwrap();
        let (writer, requests) = writer(Leadership::always(), move |_, _| (200, foreign.clone()));
        let error = writer.apply("shop", &[managed_config_map()], &[]).await.unwrap_err();
        assert!(matches!(&error, WriteError::NameTaken { kind, .. } if kind == "ConfigMap"), "{error}");
        assert!(error.rejection_message().is_some());
        assert_eq!(steps(&requests), [format!("GET {PATH}")]);
    }
}

#[tokio::test]
async fn sends_no_request_without_the_lease() {
    let lapsed = Leadership::lapsed();
    let (writer, requests) = writer(lapsed, |_, _| status(500));

    let results = [
        writer.apply("shop", &[managed_config_map()], &[managed_config_map()]).await.map(drop),
        writer.delete::<Pod>("shop", "p", "u".into()).await,
        writer.status::<Pod>("shop", "p", &json!({})).await,
        writer.prune("shop", "owner", &[owned_config_map()], &[]).await,
    ];

    for result in results {
        assert!(matches!(result, Err(WriteError::NotLeader)), "{result:?}");
    }
    assert!(steps(&requests).is_empty());
}

fn owned_config_map() -> ConfigMap {
    let mut map = managed_config_map();
    map.metadata.owner_references = Some(vec![
        serde_json::from_value(json!({
            "apiVersion": "ottla.dev/v1alpha1", "kind": "KafkaCluster", "name": "demo", "uid": "owner"
        }))
        .unwrap(),
    ]);
    map
}

#[tokio::test]
async fn prunes_only_owned_unwanted_objects_by_uid() {
    let (writer, requests) =
        writer(Leadership::always(), |_, _| (200, json!({"kind": "Status", "status": "Success"})));
    writer.prune("shop", "owner", &[managed_config_map()], &[]).await.unwrap();
    writer.prune("shop", "owner", &[owned_config_map()], &["demo-main-0".to_owned()]).await.unwrap();
    assert!(steps(&requests).is_empty());

    writer.prune("shop", "owner", &[owned_config_map()], &[]).await.unwrap();
    let requests = requests.lock().unwrap();
    assert_eq!(requests.len(), 1);
    assert_eq!((requests[0].0.as_str(), &requests[0].2["preconditions"]["uid"]), ("DELETE", &json!("u1")));
}

#[tokio::test]
async fn delete_and_status_succeed_for_a_missing_object() {
    let (writer, _) = writer(Leadership::always(), |_, _| status(404));
    writer.delete::<Pod>("shop", "p", "u".into()).await.unwrap();
    writer.status::<Pod>("shop", "p", &json!({})).await.unwrap();
}

#[tokio::test]
async fn patch_ignores_every_error_that_means_the_object_was_recreated() {
    let invalid_field = |field: &str| {
        let (code, mut body) = status(422);
        body["details"] = json!({"causes": [{"reason": "FieldValueInvalid", "field": field, "message": "field is immutable"}]});
        (code, body)
    };

    for (response, is_harmless) in [
        (status(404), true),
        (status(409), true),
        (invalid_field("metadata.uid"), true),
        (invalid_field("metadata.labels"), false),
        (status(403), false),
    ] {
        let case = format!("{response:?}");
        let (writer, _) = writer(Leadership::always(), move |_, _| response.clone());
        let result = writer.label::<Pod>("shop", "p", "u", names::IN_SERVICE, None).await;
        assert_eq!(result.is_ok(), is_harmless, "{case}");
        assert_eq!(writer.scale("shop", "s", "u", 0).await.is_ok(), is_harmless, "{case}");
    }
}

#[tokio::test]
async fn distinguishes_rejections_from_transient_errors() {
    for (code, is_rejection) in [(422, true), (403, true), (500, false), (409, false), (429, false)] {
        let (writer, _) = writer(Leadership::always(), move |_, _| status(code));
        let error = writer.apply("shop", &[managed_config_map()], &[managed_config_map()]).await.unwrap_err();
        assert_eq!(error.rejection_message().is_some(), is_rejection, "{code}");
    }
}

#[tokio::test(start_paused = true)]
async fn times_out_if_the_api_server_does_not_respond() {
    let (service, _handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    let writer = Writer::new(Client::new(service, "shop"), Leadership::always(), Arc::default());
    let objects = [managed_config_map()];

    let start = tokio::time::Instant::now();
    let result = writer.apply("shop", &objects, &objects).await;
    assert!(matches!(result, Err(WriteError::Deadline { .. })));
    assert_eq!(start.elapsed(), KUBE_REQUEST_TIMEOUT);
}

/// A writer to an API server whose admission webhooks delay each response by `webhooks`.
fn slow_writer(leadership: Leadership, webhooks: Duration) -> Writer {
    let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
    tokio::spawn(async move {
        while let Some((_, respond)) = handle.next_request().await {
            tokio::time::sleep(webhooks).await;
            respond
                .send_response(Response::new(Body::from(serde_json::to_vec(&managed_config_map()).unwrap())));
        }
    });
    Writer::new(Client::new(service, "shop"), leadership, Arc::default())
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_admission_webhooks_while_the_lease_is_held_and_no_longer() {
    let webhooks = Duration::from_secs(30);
    let objects = [managed_config_map()];
    let writer = slow_writer(Leadership::always(), webhooks);
    writer.apply("shop", &objects, &objects).await.unwrap();

    let lease_time = Duration::from_secs(7);
    let writer = slow_writer(Leadership::lasting(lease_time), webhooks);
    let start = tokio::time::Instant::now();
    let result = writer.apply("shop", &objects, &objects).await;
    assert!(matches!(result, Err(WriteError::NotLeader)), "{result:?}");
    assert_eq!(start.elapsed(), lease_time);
}
