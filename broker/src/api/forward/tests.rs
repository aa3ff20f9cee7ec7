//! Requests that are forwarded to a controller on another node.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_common::peer::PeerError;
use ottla_wire::messages::create_topics_request::CreatableTopic;
use ottla_wire::messages::create_topics_response::CreatableTopicResult;
use ottla_wire::messages::{
    CreateTopicsRequest, CreateTopicsResponse, DescribeQuorumRequest, EnvelopeRequest, EnvelopeResponse,
    UnregisterBrokerRequest,
};
use ottla_wire::{ApiKey, decode_request_header, encode_response};
use parking_lot::Mutex;

use super::*;

/// A controller that returns the given responses in order, and then repeats the last. It records the
/// requests.
#[derive(Debug)]
struct ScriptedController {
    responses: Vec<Result<EnvelopeResponse, PeerError>>,
    sent: Mutex<Vec<EnvelopeRequest>>,
}

impl ScriptedController {
    fn new(responses: Vec<Result<EnvelopeResponse, PeerError>>) -> Self {
        Self { responses, sent: Mutex::default() }
    }
}

impl RemoteController for ScriptedController {
    fn send(&self, request: EnvelopeRequest) -> BoxFuture<'static, Result<EnvelopeResponse, PeerError>> {
        let mut sent = self.sent.lock();
        let response = self.responses[sent.len().min(self.responses.len() - 1)].clone();
        sent.push(request);
        Box::pin(std::future::ready(response))
    }
}

fn create(name: &str, timeout_ms: i32) -> CreateTopicsRequest {
    let topic = CreatableTopic { name: name.into(), ..Default::default() };
    CreateTopicsRequest { topics: vec![topic], timeout_ms, ..Default::default() }
}

fn created(name: &str, code: ErrorCode, correlation_id: i32) -> Result<EnvelopeResponse, PeerError> {
    let topic = CreatableTopicResult { name: name.into(), error_code: code.code(), ..Default::default() };
    let response = CreateTopicsResponse { throttle_time_ms: 40, topics: vec![topic], ..Default::default() };
    let parts = encode_response(&response, ApiKey::CreateTopics, 7, correlation_id).expect("encoded");
    Ok(EnvelopeResponse { response_data: parts.into_bytes(), ..Default::default() })
}

fn envelope_error(code: ErrorCode) -> Result<EnvelopeResponse, PeerError> {
    Ok(EnvelopeResponse { error_code: code.code(), ..Default::default() })
}

/// Forwards the request with retries. Also returns the number of attempts.
async fn forward<R: ControllerApi>(
    controller: &ScriptedController,
    version: i16,
    request: R,
) -> (R::Response, usize) {
    let context = RequestContext::example(version);
    let until = deadline(&request, Instant::now());
    let attempt = || send(controller, &context, &request, until.max(Instant::now() + MIN_ATTEMPT_TIMEOUT));
    let response = retry_until_handled(&request, until, &CancellationToken::new(), attempt).await;
    (response, controller.sent.lock().len())
}

fn codes(response: &CreateTopicsResponse) -> Vec<i16> {
    response.topics.iter().map(|topic| topic.error_code).collect()
}

#[tokio::test]
async fn the_controller_gets_the_request_as_the_client_sent_it() {
    let controller = ScriptedController::new(vec![created("t", ErrorCode::None, 77)]);
    let (response, sent) = forward(&controller, 7, create("t", 5000)).await;
    assert_eq!((codes(&response), response.throttle_time_ms, sent), (vec![0], 40, 1));

    let envelope = controller.sent.lock().remove(0);
    assert_eq!(&*envelope.client_host_address, [10, 1, 2, 3]);
    let principal = envelope::read_principal(envelope.request_principal.expect("a principal"));
    assert_eq!(principal.expect("readable").0.to_string(), "User:ada");

    let (header, mut body) = decode_request_header(envelope.request_data).expect("a header");
    assert_eq!((header.request_api_key, header.request_api_version, header.correlation_id), (19, 7, 77));
    assert_eq!(header.client_id.as_deref(), Some("their client"));
    let inner = <CreateTopicsRequest as ottla_wire::Message>::decode(&mut body, 7).expect("a body");
    assert_eq!(inner, create("t", 5000));
}

#[tokio::test]
async fn retries_until_it_reaches_the_active_controller() {
    let controller = ScriptedController::new(vec![
        Err(PeerError("refused".to_owned())),
        envelope_error(ErrorCode::NotController),
        created("t", ErrorCode::NotController, 77),
        created("t", ErrorCode::TopicAlreadyExists, 77),
    ]);

    let (response, sent) = forward(&controller, 7, create("t", 5000)).await;
    assert_eq!((codes(&response), sent), (vec![ErrorCode::TopicAlreadyExists.code()], 4));
}

#[tokio::test]
async fn returns_request_timed_out_at_the_deadline() {
    let began = Instant::now();
    let controller = ScriptedController::new(vec![Err(PeerError("no controller is reachable".to_owned()))]);
    let (response, sent) = forward(&controller, 7, create("t", 500)).await;
    assert_eq!(codes(&response), [ErrorCode::RequestTimedOut.code()]);
    assert!(began.elapsed() >= Duration::from_millis(500) && sent > 1, "{sent} in {:?}", began.elapsed());

    // A request without a timeout gets Kafka's default.
    assert_eq!(deadline(&UnregisterBrokerRequest::default(), began), began + FORWARD_TIMEOUT);
    assert_eq!(deadline(&create("t", i32::MAX), began), began + FORWARD_TIMEOUT);

    // A request with a timeout of 0 still gets one attempt.
    let controller = ScriptedController::new(vec![created("t", ErrorCode::None, 77)]);
    assert_eq!(codes(&forward(&controller, 7, create("t", 0)).await.0), [0]);
}

#[tokio::test]
async fn an_attempt_times_out_if_the_controller_does_not_respond() {
    #[derive(Debug)]
    struct Silent(AtomicUsize);
    impl RemoteController for Silent {
        fn send(&self, _: EnvelopeRequest) -> BoxFuture<'static, Result<EnvelopeResponse, PeerError>> {
            self.0.fetch_add(1, Ordering::SeqCst);
            Box::pin(std::future::pending())
        }
    }

    let controller = Silent(AtomicUsize::new(0));
    let request = create("t", 200);
    let began = Instant::now();

    let failure = send(&controller, &RequestContext::example(7), &request, deadline(&request, began)).await;
    assert!(matches!(failure, Err(ForwardError::Retriable(_))));
    assert!(began.elapsed() >= Duration::from_millis(200));
    assert_eq!(controller.0.into_inner(), 1);
}

#[tokio::test]
async fn does_not_retry_fatal_envelope_errors() {
    let garbage = EnvelopeResponse { response_data: Some(Bytes::from_static(b"x")), ..Default::default() };
    for (reply, code) in [
        (envelope_error(ErrorCode::ClusterAuthorizationFailed), ErrorCode::UnknownServerError),
        (envelope_error(ErrorCode::PrincipalDeserializationFailure), ErrorCode::UnknownServerError),
        (envelope_error(ErrorCode::UnsupportedVersion), ErrorCode::UnsupportedVersion),
        (created("t", ErrorCode::None, 78), ErrorCode::UnknownServerError),
        (Ok(garbage), ErrorCode::UnknownServerError),
    ] {
        let (response, sent) = forward(&ScriptedController::new(vec![reply]), 7, create("t", 5000)).await;
        assert_eq!((codes(&response), sent), (vec![code.code()], 1));
    }
}

#[tokio::test]
async fn stops_retrying_at_shutdown() {
    let request = DescribeQuorumRequest::default();
    let stopping = CancellationToken::new();
    stopping.cancel();
    let began = Instant::now();

    let attempt = || async { Err(ForwardError::Retriable("no controller is reachable".to_owned())) };
    let response = retry_until_handled(&request, began + FORWARD_TIMEOUT, &stopping, attempt).await;
    assert_eq!(response.error_code, ErrorCode::RequestTimedOut.code());
    assert!(began.elapsed() < FORWARD_TIMEOUT);
}
