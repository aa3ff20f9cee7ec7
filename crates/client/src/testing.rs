//! A mock broker whose responses are supplied by the test.
#![expect(clippy::unwrap_used, reason = "a failure of the mock should fail the test")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ottla_wire::messages::ApiVersionsResponse;
use ottla_wire::messages::api_versions_response::ApiVersion;
use ottla_wire::{ApiKey, Decoder, Message, decode_request_header, encode_response};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// Returns the response frame for an API key, version and correlation ID. It is not called for ApiVersions.
pub type MockHandler = Arc<dyn Fn(ApiKey, i16, i32) -> Option<Bytes> + Send + Sync>;

/// Like [`MockHandler`], but also receives the request body.
pub type MockBodyHandler = Arc<dyn Fn(ApiKey, i16, i32, Decoder) -> Option<Bytes> + Send + Sync>;

/// The APIs that the mock advertises.
const SUPPORTED_APIS: [ApiKey; 16] = [
    ApiKey::DescribeCluster,
    ApiKey::Metadata,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeQuorum,
    ApiKey::AddRaftVoter,
    ApiKey::RemoveRaftVoter,
    ApiKey::CreateTopics,
    ApiKey::CreatePartitions,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::DeleteTopics,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::DescribeAcls,
    ApiKey::AlterClientQuotas,
    ApiKey::AlterUserScramCredentials,
    ApiKey::DescribeUserScramCredentials,
];

/// Starts a mock broker that advertises a few APIs up to `version`, and closes the connection if `handler`
/// returns `None`. Returns its address and a count of accepted connections.
pub async fn broker(version: i16, handler: MockHandler) -> (String, Arc<AtomicUsize>) {
    broker_with_body_handler(version, Arc::new(move |key, version, id, _| handler(key, version, id))).await
}

/// Like [`broker`], with a handler that receives the request body.
pub async fn broker_with_body_handler(version: i16, handler: MockBodyHandler) -> (String, Arc<AtomicUsize>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let connections = Arc::new(AtomicUsize::new(0));

    let count = Arc::clone(&connections);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            count.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(serve(stream, version, Arc::clone(&handler)));
        }
    });

    (address, connections)
}

async fn serve(mut stream: TcpStream, version: i16, handler: MockBodyHandler) {
    while let Ok(length) = stream.read_u32().await {
        // A TLS ClientHello looks like the start of a huge frame.
        let Some(length) = usize::try_from(length).ok().filter(|length| *length < 1 << 24) else { return };
        let mut frame = vec![0; length];
        stream.read_exact(&mut frame).await.unwrap();
        let (header, body) = decode_request_header(frame.into()).unwrap();
        let key = ApiKey::try_from(header.request_api_key).unwrap();

        let response = match key {
            ApiKey::ApiVersions => Some(api_versions_response(version, header.correlation_id)),
            _ => handler(key, header.request_api_version, header.correlation_id, body),
        };
        let Some(response) = response else { return };
        stream.write_all(&response).await.unwrap();
    }
}

fn api_versions_response(version: i16, correlation_id: i32) -> Bytes {
    let api_keys = SUPPORTED_APIS.map(|key| ApiVersion {
        api_key: key.code(),
        min_version: 0,
        max_version: version,
        ..ApiVersion::default()
    });
    let response = ApiVersionsResponse { api_keys: api_keys.to_vec(), ..ApiVersionsResponse::default() };
    framed(&response, ApiKey::ApiVersions, 0, correlation_id)
}

/// Encodes a response with its length prefix.
pub fn framed<M: Message>(message: &M, key: ApiKey, version: i16, correlation_id: i32) -> Bytes {
    let body = encode_response(message, key, version, correlation_id).unwrap().into_bytes().unwrap();
    [&u32::try_from(body.len()).unwrap().to_be_bytes()[..], &body].concat().into()
}
