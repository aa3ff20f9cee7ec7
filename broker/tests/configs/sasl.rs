//! SASL authentication.

use std::time::{Duration, Instant};

use ottla_client::ScramHash;
use ottla_wire::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use ottla_wire::messages::{
    AlterUserScramCredentialsRequest, ApiVersionsRequest, MetadataRequest, SaslAuthenticateRequest,
    SaslAuthenticateResponse, SaslHandshakeRequest,
};
use tokio::io::AsyncWriteExt as _;

use super::network::SHORT_TIMEOUT;
use crate::common::{Client, TestNode};

pub const LISTENERS: [(&str, &str); 4] = [
    ("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
    ("advertised.listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0"),
    (
        "listener.security.protocol.map",
        "PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
    ),
    (
        "listener.name.sasl_plaintext.plain.sasl.jaas.config",
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_ada=\"lovelace\" user_bob=\"x\";",
    ),
];
pub const PLAIN: (&str, &str) = ("sasl.enabled.mechanisms", "PLAIN");

pub async fn node(settings: &[(&str, &str)]) -> TestNode {
    TestNode::start_with(&[&LISTENERS, settings].concat()).await
}

pub async fn connect(node: &TestNode) -> Client {
    Client::connect(node.node.address("SASL_PLAINTEXT").unwrap()).await
}

pub async fn handshake(client: &mut Client, mechanism: &str) -> i16 {
    let request = SaslHandshakeRequest { mechanism: mechanism.into() };
    client.call(&request, 1).await.error_code
}

async fn authenticate_plain(client: &mut Client, user: &str, password: &str) -> SaslAuthenticateResponse {
    let auth_bytes = format!("\0{user}\0{password}").into();
    client.call(&SaslAuthenticateRequest { auth_bytes, ..Default::default() }, 2).await
}

/// Opens a connection and authenticates with PLAIN.
pub async fn connect_authenticated(node: &TestNode, user: &str, password: &str) -> Client {
    let mut client = connect(node).await;
    client.call(&ApiVersionsRequest::default(), 0).await;
    assert_eq!(handshake(&mut client, "PLAIN").await, 0);
    assert_eq!(authenticate_plain(&mut client, user, password).await.error_code, 0);
    client
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_choose_among_the_configured_mechanisms() {
    let node = node(&[PLAIN]).await;
    let mut client = connect_authenticated(&node, "ada", "lovelace").await;
    assert_eq!(client.call(&MetadataRequest::default(), 9).await.brokers.len(), 1);
    assert_eq!(handshake(&mut client, "PLAIN").await, 34, "already authenticated");
    client.call(&MetadataRequest::default(), 9).await;

    let mut client = connect(&node).await;
    assert_eq!(handshake(&mut client, "SCRAM-SHA-256").await, 33);
    assert!(client.is_closed().await);

    let mut client = connect(&node).await;
    client.send(&MetadataRequest::default(), 9).await;
    assert!(client.is_closed().await, "authentication must come first");

    let mut plaintext = node.client().await;
    assert_eq!(handshake(&mut plaintext, "PLAIN").await, 34, "this listener has no SASL");
    plaintext.call(&MetadataRequest::default(), 9).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn plain_checks_scram_credentials_if_configured() {
    let user = |name: &str, mechanism, hash: ScramHash| ScramCredentialUpsertion {
        name: name.into(),
        mechanism,
        iterations: 4096,
        salt: vec![1; 16].into(),
        salted_password: hash.salted_password("stored", &[1; 16], 4096.try_into().unwrap()).into(),
        ..Default::default()
    };

    for has_jaas in [false, true] {
        let settings = [PLAIN, ("ottla.sasl.plain.scram.credentials", "true")];
        let node = TestNode::start_with(&[&LISTENERS[..3 + usize::from(has_jaas)], &settings].concat()).await;
        let upsertions = vec![user("ada", 1, ScramHash::Sha256), user("eve", 2, ScramHash::Sha512)];
        let mut admin = node.client().await;
        admin.call(&AlterUserScramCredentialsRequest { upsertions, ..Default::default() }, 0).await;
        // The broker has applied the credentials once it has a later record.
        admin.create_topic("later", 1, &[]).await;

        for (name, password, is_accepted) in [
            ("ada", "stored", !has_jaas),
            ("eve", "stored", !has_jaas),
            ("ada", "lovelace", has_jaas),
            ("eve", "store", false),
            ("nobody", "stored", false),
        ] {
            let mut client = connect(&node).await;
            handshake(&mut client, "PLAIN").await;
            let code = authenticate_plain(&mut client, name, password).await.error_code;
            assert_eq!(code, if is_accepted { 0 } else { 58 }, "{name}, {password}");
        }
        node.stop().await;
    }
}

/// After SaslHandshake v0, SASL messages are sent without Kafka request headers.
#[tokio::test(flavor = "multi_thread")]
async fn old_clients_send_their_password_without_a_header() {
    let node = node(&[PLAIN]).await;
    let mut client = connect(&node).await;
    let request = SaslHandshakeRequest { mechanism: "PLAIN".into() };
    assert_eq!(client.call(&request, 0).await.error_code, 0);

    client.send_frame(b"\0ada\0lovelace").await;
    assert!(client.receive_frame().await.is_empty());
    assert_eq!(client.call(&MetadataRequest::default(), 9).await.brokers.len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_authentication_is_reported_after_the_configured_delay() {
    let delay = Duration::from_millis(400);
    for (settings, is_late) in
        [(&[PLAIN][..], false), (&[PLAIN, ("connection.failed.authentication.delay.ms", "400")], true)]
    {
        let node = node(settings).await;
        let mut client = connect(&node).await;
        handshake(&mut client, "PLAIN").await;

        let began = Instant::now();
        let response = authenticate_plain(&mut client, "ada", "byron").await;
        let message = response.error_message.unwrap();
        assert_eq!(
            (response.error_code, &*message),
            (58, "Authentication failed: Invalid username or password")
        );
        assert!(client.is_closed().await);
        assert_eq!(began.elapsed() >= delay, is_late);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_must_reauthenticate_after_the_session_lifetime() {
    for (settings, lifetime) in [(&[PLAIN][..], 0), (&[PLAIN, ("connections.max.reauth.ms", "1100")], 1100)] {
        let node = node(settings).await;
        let mut client = connect(&node).await;
        handshake(&mut client, "PLAIN").await;
        assert_eq!(authenticate_plain(&mut client, "ada", "lovelace").await.session_lifetime_ms, lifetime);

        tokio::time::sleep(Duration::from_millis(1200)).await;
        if lifetime > 0 {
            assert_eq!(handshake(&mut client, "PLAIN").await, 0);
            assert_eq!(authenticate_plain(&mut client, "ada", "lovelace").await.error_code, 0);
            client.call(&MetadataRequest::default(), 9).await;

            tokio::time::sleep(Duration::from_millis(1200)).await;
            client.send(&MetadataRequest::default(), 9).await;
            assert!(client.is_closed().await);
        } else {
            client.call(&MetadataRequest::default(), 9).await;
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_message_size_before_authentication_is_limited() {
    for (settings, closed) in
        [(&[PLAIN][..], false), (&[PLAIN, ("sasl.server.max.receive.size", "1000")], true)]
    {
        let node = node(settings).await;
        let mut client = connect(&node).await;

        client.socket.write_all(&2000_i32.to_be_bytes()).await.unwrap();
        let ended = tokio::time::timeout(SHORT_TIMEOUT, client.is_closed()).await;
        assert_eq!(ended.is_ok_and(|closed| closed), closed);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_newer_client_can_retry_api_versions_before_authenticating() {
    let node = node(&[PLAIN]).await;
    let mut client = connect(&node).await;
    client.send_frame(b"\0\x12\0\x63\0\0\0\x01\xff\xff\0").await;
    assert_eq!(client.receive_frame().await[4..6], [0, 35]);
    assert_eq!(client.call(&ApiVersionsRequest::default(), 0).await.error_code, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn api_versions_after_the_handshake_gets_an_error_before_the_connection_ends() {
    let node = node(&[PLAIN]).await;
    let mut client = connect(&node).await;
    assert_eq!(handshake(&mut client, "PLAIN").await, 0);
    assert_eq!(client.call(&ApiVersionsRequest::default(), 0).await.error_code, 34);
    assert!(client.is_closed().await);
    node.stop().await;
}
