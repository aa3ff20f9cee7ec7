//! OAUTHBEARER authentication against a local mock identity provider.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use futures::future::join_all;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use ottla_wire::messages::SaslAuthenticateRequest;
use parking_lot::Mutex;
use rcgen::KeyPair;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::sasl::{connect, handshake, node};
use super::tls::TestCa;
use crate::common::{TestNode, now_ms};

const JWKS: &str = "listener.name.sasl_plaintext.oauthbearer.sasl.oauthbearer.jwks.endpoint.url";
const TRUST: &str = "ottla.oauthbearer.truststore.certificates";

/// An HTTPS server that records all requests and returns `response` for each, or status 503 if that is
/// `null`.
struct MockProvider {
    url: String,
    ca_pem: String,
    response: Mutex<Value>,
    requests: Mutex<Vec<String>>,
}

impl MockProvider {
    async fn start(initial_response: Value) -> Arc<Self> {
        let ca = TestCa::new();
        let (certificate, key) = ca.sign("provider");
        let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config =
            rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let config = config.unwrap().with_no_client_auth();
        let config = config.with_single_cert(chain, PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap());
        let tls = tokio_rustls::TlsAcceptor::from(Arc::new(config.unwrap()));

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("https://localhost:{}/realm", listener.local_addr().unwrap().port());
        let provider = Arc::new(Self {
            url,
            ca_pem: ca.0.pem(),
            response: initial_response.into(),
            requests: Mutex::default(),
        });

        let server_state = Arc::clone(&provider);
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let Ok(mut stream) = tls.accept(socket).await else { continue };
                let mut request = Vec::with_capacity(4096);
                stream.read_buf(&mut request).await.unwrap();
                server_state.requests.lock().push(String::from_utf8(request).unwrap());

                let body = server_state.response.lock().to_string();
                let status = if body == "null" { 503 } else { 200 };
                let response = format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                stream.write_all(response.as_bytes()).await.unwrap();
            }
        });

        provider
    }

    async fn node(&self, key: &str, more: &[(&str, &str)]) -> TestNode {
        let settings = [
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("sasl.oauthbearer.expected.issuer", "us"),
            ("sasl.oauthbearer.expected.audience", "kafka,queues"),
            (TRUST, &self.ca_pem),
            (key, &self.url),
        ];
        node(&[&settings, more].concat()).await
    }
}

/// A key ID and its key pair.
struct SigningKey(&'static str, KeyPair);

impl SigningKey {
    fn new(id: &'static str) -> Self {
        Self(id, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
    }

    fn jwks(&self) -> Value {
        let (x, y) = self.1.public_key_raw()[1..].split_at(32);
        let jwk =
            json!({"kty": "EC", "crv": "P-256", "kid": self.0, "x": BASE64.encode(x), "y": BASE64.encode(y)});
        json!({"keys": [{"kty": "of the future"}, {"kty": "oct", "k": BASE64.encode([7; 32])}, jwk]})
    }

    fn sign(&self, changes: Value) -> String {
        let header = Header { kid: Some(self.0.to_owned()), ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&header, &claims(changes), &EncodingKey::from_ec_der(&self.1.serialize_der()))
            .unwrap()
    }
}

fn claims(mut changes: Value) -> Value {
    let mut claims =
        json!({"iss": "us", "aud": ["mail", "kafka"], "sub": "ada", "exp": seconds_from_now(600)});
    claims.as_object_mut().unwrap().append(changes.as_object_mut().unwrap());
    claims
}

fn seconds_from_now(seconds: i64) -> i64 {
    now_ms() / 1000 + seconds
}

/// Returns the session lifetime in minutes, or whether the login was denied or the connection closed.
async fn login(node: &TestNode, token: &str) -> Result<i64, &'static str> {
    let message = |text: String| SaslAuthenticateRequest { auth_bytes: text.into(), ..Default::default() };
    let mut client = connect(node).await;
    handshake(&mut client, "OAUTHBEARER").await;
    client.send(&message(format!("n,a=ada,\x01auth=Bearer {token}\x01\x01")), 2).await;

    let (_, response) = client.try_receive::<SaslAuthenticateRequest>(2).await.ok_or("closed")?;
    assert_eq!(response.error_code, 0);
    if response.auth_bytes.is_empty() {
        return Ok((response.session_lifetime_ms + 30_000) / 60_000);
    }

    assert_eq!(client.call(&message("\x01".to_owned()), 2).await.error_code, 58);
    assert!(client.is_closed().await);
    Err("denied")
}

#[tokio::test(flavor = "multi_thread")]
async fn only_tokens_with_a_valid_signature_and_claims_are_accepted() {
    let key = SigningKey::new("one");
    let provider = MockProvider::start(key.jwks()).await;
    let node = provider.node(JWKS, &[]).await;
    assert_eq!(login(&node, &key.sign(json!({}))).await, Ok(10));
    assert_eq!(login(&node, &key.sign(json!({"aud": "queues"}))).await, Ok(10));

    let invalid = json!([
        {"iss": "them"}, {"iss": null}, {"aud": "mail"}, {"aud": null}, {"sub": ""}, {"sub": "bob"},
        {"exp": seconds_from_now(-60)}, {"exp": null}, {"nbf": seconds_from_now(300)}, {"padding": "x".repeat(370_000)},
    ]);
    let valid = claims(json!({}));
    let forged = [
        SigningKey::new("one").sign(json!({})),
        format!("{}.{}.", BASE64.encode(r#"{"alg":"none"}"#), BASE64.encode(valid.to_string())),
        jsonwebtoken::encode(&Header::default(), &valid, &EncodingKey::from_secret(&[7; 32]).unwrap())
            .unwrap(),
    ];

    for (index, token) in
        invalid.as_array().unwrap().iter().map(|changes| key.sign(changes.clone())).chain(forged).enumerate()
    {
        assert_eq!(login(&node, &token).await, Err("denied"), "{index}");
    }
    assert_eq!(provider.requests.lock().len(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn signing_keys_are_refreshed_from_the_provider() {
    let old = SigningKey::new("old");
    let new = SigningKey::new("new");
    let old_token = old.sign(json!({}));
    let new_token = new.sign(json!({}));
    let provider = MockProvider::start(old.jwks()).await;
    let node = provider.node(JWKS, &[]).await;

    assert_eq!(join_all((0..40).map(|_| login(&node, &new_token))).await, [Err("denied"); 40]);
    assert!(provider.requests.lock().len() <= 4, "unknown keys do not flood the provider");

    *provider.response.lock() = new.jwks();
    assert_eq!(login(&node, &new_token).await, Ok(10), "the first token with a new key is accepted");
    node.stop().await;

    let node = provider.node(JWKS, &[("sasl.oauthbearer.jwks.endpoint.refresh.ms", "0")]).await;
    assert_eq!(login(&node, &new_token).await, Ok(10));

    *provider.response.lock() = Value::Null;
    assert_eq!(tokio::join!(login(&node, &new_token), login(&node, &old_token)), (Ok(10), Err("closed")));

    let request_count = provider.requests.lock().len();
    for _ in 0..10 {
        assert_eq!(login(&node, &new_token).await, Ok(10));
    }
    assert!(
        provider.requests.lock().len() < request_count + 10,
        "logins with a known key wait for the provider"
    );

    *provider.response.lock() = old.jwks();
    // The keys are refreshed without any login. A refresh starts only after the previous one has been
    // applied.
    let request_count = provider.requests.lock().len();
    let refreshed = async {
        while provider.requests.lock().len() < request_count + 2 {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(crate::common::TEST_TIMEOUT, refreshed).await.unwrap();
    assert_eq!(login(&node, &new_token).await, Err("denied"), "its key was withdrawn");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_are_as_lenient_as_configured() {
    let key = SigningKey::new("one");
    let lenient = [
        ("sasl.oauthbearer.expected.issuer", ""),
        ("sasl.oauthbearer.allow.unverified.issuer", "true"),
        ("sasl.oauthbearer.expected.audience", ""),
        ("sasl.oauthbearer.allow.unverified.audience", "true"),
        ("sasl.oauthbearer.clock.skew.seconds", "600"),
        ("sasl.oauthbearer.sub.claim.name", "name"),
    ];
    let node = MockProvider::start(key.jwks()).await.node(JWKS, &lenient).await;

    let token = key
        .sign(json!({"iss": "them", "aud": "mail", "nbf": seconds_from_now(300), "sub": "7", "name": "ada"}));
    assert_eq!(login(&node, &token).await, Ok(10));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn opaque_tokens_are_introspected() {
    let url = "ottla.oauthbearer.introspection.endpoint.url";
    let client = [
        ("ottla.oauthbearer.introspection.client.id", "a"),
        ("ottla.oauthbearer.introspection.client.secret", "b"),
    ];
    let provider = MockProvider::start(Value::Null).await;
    let node = provider.node(url, &client).await;
    assert_eq!(login(&node, "x&y=z").await, Err("closed"));

    *provider.response.lock() = claims(json!({"active": true}));
    assert_eq!(join_all((0..5).map(|_| login(&node, "x&y=z"))).await, [Ok(10); 5]);
    let [_, request] = provider.requests.lock().clone().try_into().unwrap();
    assert!(request.contains("Basic YTpi") && request.contains("token=x%26y%3Dz&"), "{request}");

    for (token, response) in [("a", json!({"active": false})), ("b", json!({"active": true, "aud": "mail"}))]
    {
        *provider.response.lock() = claims(response);
        assert_eq!(login(&node, token).await, Err("denied"));
    }
    node.stop().await;

    let node = provider.node(url, &[(TRUST, "")]).await;
    assert_eq!(login(&node, "c").await, Err("closed"), "the provider's CA is not trusted");
    node.stop().await;
}
