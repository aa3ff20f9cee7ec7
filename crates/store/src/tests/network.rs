//! Self-signed certificates and proxies.

use std::sync::atomic::{AtomicUsize, Ordering};

use rcgen::{BasicConstraints, CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd};
use tempfile::NamedTempFile;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::mock::{Mock, Reply, tls_acceptor};
use super::*;
use crate::StoreErrorKind::Unavailable;

const LOGIN: &str = "storage.proxy.username=user\nstorage.proxy.password=SECRET";
const TOKEN: &str = r#"{"access_token":"t","expires_in":3599}"#;

struct SelfSignedServer {
    mock: Arc<Mock>,
    certificate: NamedTempFile,
}

impl SelfSignedServer {
    /// Its certificate has `CA:TRUE`, like one from `openssl req -x509`.
    async fn start(name: &str) -> Self {
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self::start_with(&params).await
    }

    async fn start_with(params: &CertificateParams) -> Self {
        let key = KeyPair::generate().unwrap();
        let issued = params.self_signed(&key).unwrap();
        let certificate = NamedTempFile::new().unwrap();
        std::fs::write(&certificate, issued.pem()).unwrap();

        let mock =
            Mock::listen(Some(tls_acceptor(&issued, &key)), Box::new(|_| Reply::new(200, TOKEN))).await;
        Self { mock, certificate }
    }

    fn trust(&self) -> String {
        format!("storage.ca.file={}", self.certificate.path().display())
    }
}

/// Requires [`LOGIN`], and connects only to the given mocks.
struct TestProxy {
    property: String,
    allowed: Vec<String>,
    tunnels: AtomicUsize,
}

impl TestProxy {
    async fn start(allowed: &[&Mock]) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Arc::new(Self {
            property: format!("storage.proxy.url=http://{}", listener.local_addr().unwrap()),
            allowed: allowed.iter().map(|mock| mock.url.split_once("://").unwrap().1.to_owned()).collect(),
            tunnels: AtomicUsize::new(0),
        });

        let server = Arc::clone(&proxy);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&server).serve(BufReader::new(stream)));
            }
        });
        proxy
    }

    async fn serve(self: Arc<Self>, mut client: BufReader<TcpStream>) -> Option<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            client.read_line(&mut head).await.ok().filter(|length| *length > 0)?;
        }
        if !head.contains("Proxy-Authorization: Basic dXNlcjpTRUNSRVQ=\r\n") {
            return client.write_all(b"HTTP/1.1 407 Login\r\n\r\n").await.ok();
        }

        let target = self.allowed.iter().find(|address| head.starts_with(&format!("CONNECT {address} ")))?;
        let mut server = TcpStream::connect(target.as_str()).await.ok()?;
        self.tunnels.fetch_add(1, Ordering::SeqCst);
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.ok()?;
        tokio::io::copy_bidirectional(&mut client, &mut server).await.ok().map(drop)
    }
}

#[tokio::test]
async fn a_self_signed_ca_certificate_needs_trust_and_the_right_name() {
    let server = SelfSignedServer::start("127.0.0.1").await;
    server.mock.store(&[S3, S3_KEYS, &server.trust()]).put("key", DATA).await.unwrap();

    let misnamed = SelfSignedServer::start("store.test").await;
    for (mock, trust, problem) in [
        (&server.mock, String::new(), "UnknownIssuer"),
        (&server.mock, misnamed.trust(), "invalid peer certificate"),
        (&misnamed.mock, misnamed.trust(), "not valid for name"),
    ] {
        assert_fails(mock.store(&[S3, S3_KEYS, &trust]).put("key", DATA).await, Unavailable, problem);
    }
}

async fn assert_rejected_although_trusted(params: &CertificateParams, problem: &str) {
    let server = SelfSignedServer::start_with(params).await;
    let store = server.mock.store(&[S3, S3_KEYS, &server.trust()]);

    assert_fails(store.put("key", DATA).await, Unavailable, problem);
    assert!(server.mock.requests().is_empty());
}

#[tokio::test]
async fn a_certificate_in_the_ca_file_expires() {
    for is_ca in [IsCa::NoCa, IsCa::Ca(BasicConstraints::Unconstrained)] {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = is_ca;
        params.not_after = date_time_ymd(2001, 1, 1);
        assert_rejected_although_trusted(&params, "certificate expired").await;
    }
}

#[tokio::test]
async fn a_client_certificate_in_the_ca_file_does_not_identify_a_server() {
    let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    assert_rejected_although_trusted(&params, "invalid peer certificate").await;
}

#[tokio::test]
async fn every_cloud_is_reached_through_the_proxy() {
    let server = SelfSignedServer::start("127.0.0.1").await;
    let proxy = TestProxy::start(&[&*server.mock]).await;

    for [cloud, credentials] in [[S3, S3_KEYS], [GCS, GCS_TOKEN], [AZURE, AZURE_SAS]] {
        let store = server.mock.store(&[cloud, credentials, &server.trust(), &proxy.property, LOGIN]);
        store.put("key", DATA).await.unwrap();
        assert!(!server.mock.last().headers.contains_key("proxy-authorization"));
    }
    assert_eq!(proxy.tunnels.load(Ordering::SeqCst), 3);
}

#[tokio::test]
async fn a_proxy_rejection_is_reported_and_the_proxy_is_not_bypassed() {
    let mock = Mock::start(|_| Reply::new(200, "")).await;
    let proxy = TestProxy::start(&[&*mock]).await;

    let outcome = mock.store(&[S3, S3_KEYS, &proxy.property]).put("key", DATA).await;

    assert_fails(outcome, Unavailable, "proxy authorization required; check the proxy");
    assert!(mock.requests().is_empty());
}

#[tokio::test]
async fn only_a_token_service_with_tls_is_reached_through_the_proxy() {
    let remote = SelfSignedServer::start("127.0.0.1").await;
    let local = Mock::start(|_| Reply::new(200, TOKEN)).await;

    for (issuer, tunnels) in [(&local, 1), (&remote.mock, 2)] {
        let proxy = TestProxy::start(&[&*remote.mock]).await;
        let issuer = format!("storage.workload.identity.endpoint.url={}", issuer.url);
        let identity = "storage.workload.identity=true";
        let store = remote.mock.store(&[GCS, identity, &issuer, &remote.trust(), &proxy.property, LOGIN]);

        store.put("key", DATA).await.unwrap();
        assert_eq!(proxy.tunnels.load(Ordering::SeqCst), tunnels);
    }
}
