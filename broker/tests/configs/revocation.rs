//! Client certificates that are revoked while the node runs.

use std::sync::Arc;

use ottla_client::admin::{REVOCATION_FILE, fingerprint};
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair, date_time_ymd};
use rustls::HandshakeKind;
use tokio::io::AsyncReadExt as _;

use super::tls::{TestCa, TlsStores, is_served, request_metadata};
use crate::common::{TEST_TIMEOUT, TestNode};

/// A certificate of `CN=<name>` that is valid from the start of `year`.
fn issue(ca: &TestCa, name: &str, year: i32) -> Option<(String, String)> {
    let mut params = CertificateParams::default();
    let key = KeyPair::generate().unwrap();
    params.not_before = date_time_ymd(year, 1, 1);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    Some((params.signed_by(&key, &ca.0).unwrap().pem(), key.serialize_pem()))
}

/// Writes a list that revokes the certificates of `CN=ada` from before 2022.
fn revoke(keys: &TlsStores) -> String {
    let (_, ca) = x509_parser::parse_x509_certificate(keys.ca.0.der()).unwrap();
    let issuer = fingerprint(ca.subject().as_raw());
    let before = date_time_ymd(2022, 1, 1).unix_timestamp();
    let text = format!("issuer {issuer}\nsubject {before} {} CN=ada\n", i64::MAX);
    std::fs::write(keys.file(REVOCATION_FILE), &text).unwrap();
    text
}

async fn start(keys: &TlsStores, version: &str) -> TestNode {
    let path = keys.file("security.properties");
    std::fs::write(&path, format!("ssl.client.auth=required\nssl.enabled.protocols={version}")).unwrap();
    keys.node(&[("ottla.security.config.path", &path)]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_certificates_are_rejected_and_their_connections_closed() {
    let keys = TlsStores::new();
    let other = TestCa::named("other");
    std::fs::write(keys.file("trust.pem"), keys.ca.0.pem() + &other.0.pem()).unwrap();
    let node = start(&keys, "TLSv1.3").await;
    let [first, renewed, recreated] = [2020, 2021, 2022].map(|year| issue(&keys.ca, "ada", year));
    let mut ada = keys.connect(&node, first.clone()).await.unwrap();
    let mut bob = keys.connect(&node, issue(&keys.ca, "bob", 2020)).await.unwrap();
    request_metadata(&mut ada).await.unwrap();

    // The node finds the file by itself, and closes the connection although it is idle.
    let text = revoke(&keys);
    assert!(tokio::time::timeout(TEST_TIMEOUT, ada.read_u8()).await.unwrap().is_err());
    request_metadata(&mut bob).await.unwrap();
    node.node.broker().access.reload();
    assert_eq!(node.node.broker().access.report().revocations, Some(fingerprint(text.as_bytes())));
    for revoked in [first.clone(), renewed] {
        let error = keys.connect(&node, revoked).await.unwrap().read_u8().await.unwrap_err();
        assert!(error.to_string().contains("CertificateRevoked"), "{error}");
    }
    assert!(is_served(&keys, &node, recreated).await);
    assert!(is_served(&keys, &node, issue(&other, "ada", 2020)).await, "another CA has issued it");
    node.stop().await;

    let node = start(&keys, "TLSv1.3").await;
    assert!(!is_served(&keys, &node, first).await, "still revoked after a restart");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_resumed_session_does_not_bypass_the_revocation() {
    for version in ["TLSv1.2", "TLSv1.3"] {
        let keys = TlsStores::new();
        let node = start(&keys, version).await;
        let client = Arc::new(keys.client(issue(&keys.ca, "ada", 2020)));
        let connect = async || {
            let mut stream = TlsStores::connect_with(&node, Arc::clone(&client)).await.unwrap();
            (stream.get_ref().1.handshake_kind().unwrap(), request_metadata(&mut stream).await.is_ok())
        };

        assert!(connect().await.1);
        assert_eq!(connect().await, (HandshakeKind::Resumed, true), "{version}");

        // With a damaged keystore the listener keeps its previous settings, and so its sessions.
        std::fs::write(keys.file("node.pem"), "damaged").unwrap();
        revoke(&keys);
        node.node.broker().access.reload();
        assert_eq!(connect().await, (HandshakeKind::Resumed, false), "{version}");
        node.stop().await;
    }
}
