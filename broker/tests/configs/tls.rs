//! Listeners with TLS, and clients with and without certificates.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::{
    IncrementalAlterConfigsRequest, MetadataRequest, MetadataResponse, ResponseHeader,
};
use ottla_wire::{Decoder, Message as _, Request};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::common::{TEST_TIMEOUT, TestNode, batch, fetch_request, values};

/// A CA that issues certificates as `(certificate, key)` pairs in PEM format.
pub struct TestCa(pub CertifiedIssuer<'static, KeyPair>);

impl TestCa {
    pub fn new() -> Self {
        Self::named("CA")
    }

    pub fn named(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    pub fn sign(&self, name: &str) -> (String, String) {
        self.sign_for(name, "localhost", 2100)
    }

    fn sign_for(&self, name: &str, host: &str, last_year: i32) -> (String, String) {
        let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        params.distinguished_name.push(DnType::CommonName, name);

        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        (certificate.pem(), key.serialize_pem())
    }
}

/// A node's keystore and truststore files, and their CA.
pub struct TlsStores {
    dir: tempfile::TempDir,
    pub ca: TestCa,
}

impl TlsStores {
    pub fn new() -> Self {
        let keys = Self { dir: tempfile::tempdir().unwrap(), ca: TestCa::new() };
        keys.renew("node");
        std::fs::write(keys.dir.path().join("trust.pem"), keys.ca.0.pem()).unwrap();
        keys
    }

    fn renew(&self, name: &str) {
        let (certificate, key) = self.ca.sign(name);
        std::fs::write(self.dir.path().join("node.pem"), certificate + &key).unwrap();
    }

    pub fn file(&self, name: &str) -> String {
        Path::new(self.dir.path()).join(name).to_str().unwrap().to_owned()
    }

    /// Starts a node with an additional TLS listener.
    pub async fn node(&self, settings: &[(&str, &str)]) -> TestNode {
        let node = self.file("node.pem");
        let trust = self.file("trust.pem");
        let listeners = [
            ("listeners", "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
            ("advertised.listeners", "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0"),
            ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:PLAINTEXT"),
            ("ssl.keystore.location", node.as_str()),
            ("ssl.truststore.location", trust.as_str()),
        ];
        TestNode::start_with(&[&listeners, settings].concat()).await
    }

    /// Connects to the TLS listener, and presents `client_cert` if given.
    pub async fn connect(
        &self,
        node: &TestNode,
        client_cert: Option<(String, String)>,
    ) -> io::Result<TlsStream<TcpStream>> {
        Self::connect_with(node, Arc::new(self.client(client_cert))).await
    }

    /// Connections that share a client config resume each other's TLS sessions.
    pub fn client(&self, client_cert: Option<(String, String)>) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.ca.0.der().clone()).unwrap();

        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots);

        match client_cert {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => {
                let certificate = CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap();
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
                config.with_client_auth_cert(vec![certificate], key).unwrap()
            }
        }
    }

    pub async fn connect_with(
        node: &TestNode,
        config: Arc<ClientConfig>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let socket = TcpStream::connect(node.node.address("SSL").unwrap()).await?;
        TlsConnector::from(config).connect("localhost".try_into().unwrap(), socket).await
    }
}

/// Fails if the node has closed the connection.
pub async fn request_metadata(stream: &mut TlsStream<TcpStream>) -> io::Result<MetadataResponse> {
    call(stream, &MetadataRequest { topics: None, ..Default::default() }).await
}

async fn call<R: Request>(stream: &mut TlsStream<TcpStream>, request: &R) -> io::Result<R::Response> {
    let parts = ottla_wire::encode_request(request, 9, 1, None).unwrap();
    let frame = parts.into_bytes().unwrap();

    let round_trip = async {
        stream.write_all(&[&i32::try_from(frame.len()).unwrap().to_be_bytes()[..], &frame].concat()).await?;
        let mut response = vec![0; usize::try_from(stream.read_i32().await?).unwrap()];
        stream.read_exact(&mut response).await?;
        Ok(response)
    };
    let response: io::Result<Vec<u8>> = tokio::time::timeout(TEST_TIMEOUT, round_trip).await.unwrap();

    let mut decoder = Decoder::new(response?.into());
    ResponseHeader::decode(&mut decoder, R::KEY.response_header_version(9)).unwrap();
    Ok(R::Response::decode(&mut decoder, 9).unwrap())
}

pub async fn is_served(keys: &TlsStores, node: &TestNode, client_cert: Option<(String, String)>) -> bool {
    match keys.connect(node, client_cert).await {
        Ok(mut stream) => request_metadata(&mut stream).await.is_ok(),
        Err(_) => false,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn client_certificates_are_checked_as_ssl_client_auth_specifies() {
    let keys = TlsStores::new();
    let untrusted_ca = TestCa::new();
    for (client_auth, accepts_none, accepts_untrusted) in
        [("none", true, true), ("requested", true, false), ("required", false, false)]
    {
        let node = keys.node(&[("ssl.client.auth", client_auth)]).await;
        assert!(is_served(&keys, &node, Some(keys.ca.sign("ada"))).await);
        assert_eq!(is_served(&keys, &node, None).await, accepts_none, "{client_auth}");
        assert_eq!(
            is_served(&keys, &node, Some(untrusted_ca.sign("ada"))).await,
            accepts_untrusted,
            "{client_auth}"
        );
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mapping_rules_derive_the_principal_from_the_certificate() {
    let keys = TlsStores::new();
    let access = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("super.users", "User:ANONYMOUS;User:ada"),
        ("ssl.client.auth", "required"),
    ];

    for (rules, is_ada) in [("DEFAULT", false), ("RULE:^CN=(.*?)(,.*)?$/$1/", true)] {
        let node = keys.node(&[&access[..], &[("ssl.principal.mapping.rules", rules)]].concat()).await;
        node.client().await.create_topic("orders", 1, &[]).await;
        let mut stream = keys.connect(&node, Some(keys.ca.sign("ada"))).await.unwrap();
        assert_eq!(request_metadata(&mut stream).await.unwrap().topics.len(), usize::from(is_ada), "{rules}");
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keystore_is_read_from_inline_pem_or_reloaded_from_its_file() {
    let keys = TlsStores::new();
    let (certificate, key) = keys.ca.sign("text");
    let inline_pem = [
        ("ssl.keystore.location", ""),
        ("ssl.keystore.key", key.as_str()),
        ("ssl.keystore.certificate.chain", certificate.as_str()),
    ];
    let server_cert = async |node: &TestNode| {
        let stream = keys.connect(node, None).await.unwrap();
        stream.get_ref().1.peer_certificates().unwrap()[0].to_vec()
    };

    let node = keys.node(&inline_pem).await;
    assert_eq!(
        server_cert(&node).await,
        CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap().to_vec()
    );
    node.stop().await;

    // A changed file is reloaded, an invalid one is ignored, and existing connections stay open.
    let node = keys.node(&[]).await;
    let first = server_cert(&node).await;
    let mut existing = keys.connect(&node, None).await.unwrap();

    keys.renew("again");
    let until_changed = async {
        while server_cert(&node).await == first {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, until_changed).await.unwrap();
    let second = server_cert(&node).await;

    let (expired, key) = keys.ca.sign_for("node", "localhost", 2020);
    for (invalid, reason) in
        [("nothing".to_owned(), "neither PEM"), (expired + &key, "is expired or not yet valid")]
    {
        std::fs::write(keys.dir.path().join("node.pem"), invalid).unwrap();
        node.node.broker().access.reload();
        assert!(node.node.broker().access.report().problems[0].contains(reason));
        assert_eq!(server_cert(&node).await, second);
    }

    request_metadata(&mut existing).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listener_uses_the_configured_protocols_and_cipher_suites() {
    let keys = TlsStores::new();
    for (settings, version, suite) in [
        (&[][..], "TLSv1_3", "TLS13_AES_256_GCM_SHA384"),
        (&[("ssl.enabled.protocols", "TLSv1.2")][..], "TLSv1_2", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384"),
        (&[("ssl.cipher.suites", "TLS_AES_128_GCM_SHA256")][..], "TLSv1_3", "TLS13_AES_128_GCM_SHA256"),
    ] {
        let node = keys.node(settings).await;
        let mut stream = keys.connect(&node, None).await.unwrap();
        request_metadata(&mut stream).await.unwrap();

        let session = stream.get_ref().1;
        assert_eq!(format!("{:?}", session.protocol_version().unwrap()), version);
        assert_eq!(format!("{:?}", session.negotiated_cipher_suite().unwrap().suite()), suite);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_but_unused_truststore_does_not_prevent_startup() {
    let keys = TlsStores::new();
    std::fs::write(keys.dir.path().join("trust.pem"), "no store").unwrap();
    let node = keys.node(&[]).await;
    request_metadata(&mut keys.connect(&node, None).await.unwrap()).await.unwrap();
    node.stop().await;
}

/// Changes the listener's keystore with IncrementalAlterConfigs. Returns the error message, which is empty on
/// success.
async fn replace_keystore(
    keys: &TlsStores,
    node: &TestNode,
    file: &str,
    (certificate, key): (String, String),
) -> String {
    std::fs::write(keys.file(file), certificate + &key).unwrap();

    let name = "listener.name.ssl.ssl.keystore.location".into();
    let value = Some(keys.file(file).into());
    let resource = AlterConfigsResource {
        resource_type: 4,
        resource_name: node.node.broker().node_id.to_string().into(),
        configs: vec![AlterableConfig { name, value, ..Default::default() }],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };

    node.client()
        .await
        .call(&request, 1)
        .await
        .responses
        .remove(0)
        .error_message
        .unwrap_or_default()
        .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_changes_the_keystore_of_a_running_listener() {
    let keys = TlsStores::new();
    let sign = |name, host| keys.ca.sign_for(name, host, 2100);
    let node = keys.node(&[]).await;
    let next = sign("node", "localhost");
    assert_eq!(replace_keystore(&keys, &node, "next.pem", next.clone()).await, "");

    for (invalid, reason) in [
        (sign("other", "localhost"), "ssl.allow.dn.changes"),
        (sign("node", "elsewhere"), "ssl.allow.san.changes"),
        ((next.0.clone(), sign("node", "localhost").1), "does not match"),
    ] {
        assert!(replace_keystore(&keys, &node, "wrong.pem", invalid).await.contains(reason), "{reason}");
    }

    let stream = keys.connect(&node, None).await.unwrap();
    assert_eq!(
        stream.get_ref().1.peer_certificates().unwrap()[0],
        CertificateDer::from_pem_slice(next.0.as_bytes()).unwrap()
    );
    node.stop().await;

    let node = keys.node(&[("ssl.allow.dn.changes", "true"), ("ssl.allow.san.changes", "true")]).await;
    assert_eq!(replace_keystore(&keys, &node, "next.pem", sign("other", "elsewhere")).await, "");
    node.stop().await;
}

#[tokio::test]
async fn records_of_all_sizes_arrive_intact_in_one_response() {
    let keys = TlsStores::new();
    let node = keys.node(&[]).await;
    let mut client = node.client().await;
    let mut request = fetch_request("t", 0, 0);
    let text =
        |length| (0..).flat_map(|n: u32| n.to_string().into_bytes()).take(length).map(char::from).collect();
    let sent: [String; 7] = [1, 16_400, 65_400, 65_536, 3, 900_000, 49_000].map(text);
    client.create_topic("t", 7, &[]).await;
    for (partition, value) in (0..).zip(&sent) {
        client.produce("t", partition, batch(&[value], None)).await;
        request.topics.extend(fetch_request("t", partition, 0).topics);
    }

    let response = call(&mut keys.connect(&node, None).await.unwrap(), &request).await.unwrap();
    assert!(response.responses[0].partitions.iter().flat_map(values).map(|record| record.1).eq(sent));
    node.stop().await;
}
