//! Enabling and disabling TLS, authentication and ACLs at runtime through the security config file.

use ottla_client::admin::{AccessReport, MissingSecurity, fingerprint};
use ottla_wire::messages::{ApiVersionsRequest, CreateAclsRequest, MetadataRequest};
use tempfile::NamedTempFile;

use super::access::allow_acl;
use super::sasl::{self, PLAIN, connect_authenticated};
use super::tls::{TlsStores, is_served};
use crate::common::{Client, TestNode, batch};

const PATH: &str = "ottla.security.config.path";

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    file
}

/// Rewrites the file and makes the node reload it immediately.
fn reload_with(node: &TestNode, file: &NamedTempFile, text: &str) -> AccessReport {
    std::fs::write(file, text).unwrap();
    node.node.broker().access.reload();
    node.node.broker().access.report()
}

async fn gets_response(client: &mut Client) -> bool {
    client.try_send(&MetadataRequest::default(), 9).await.is_some()
        && client.try_receive::<MetadataRequest>(9).await.is_some()
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_is_enabled_and_disabled_without_a_restart() {
    let unsecured = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SSL:PLAINTEXT";
    let secured = "ssl.client.auth=required\nlistener.name.ssl.ottla.plaintext.enable=true";
    let keys = TlsStores::new();
    let file = file(unsecured);
    let node = keys.node(&[(PATH, file.path().to_str().unwrap())]).await;
    let plain = async || Client::connect(node.node.address("SSL").unwrap()).await;
    let accepted = async || {
        let ada = Some(keys.ca.sign("ada"));
        [
            gets_response(&mut plain().await).await,
            is_served(&keys, &node, None).await,
            is_served(&keys, &node, ada).await,
        ]
    };

    let mut existing_client = plain().await;
    assert_eq!(accepted().await, [true, false, false]);

    reload_with(&node, &file, &format!("{secured}\nlistener.name.ssl.ottla.anonymous.enable=true"));
    assert!(gets_response(&mut existing_client).await);
    // `insecure_clients` lists the clients that connected without TLS or authentication.
    let insecure_clients = node.node.broker().access.report().insecure_clients;
    assert_eq!(
        insecure_clients.iter().map(|client| client.violation.lacks).collect::<Vec<_>>(),
        [MissingSecurity::Tls, MissingSecurity::Authentication]
    );
    assert_eq!(accepted().await, [true; 3]);

    for (text, problems) in
        [(secured, 0), ("", 1), ("ssl.client.auth=maybe", 1), ("ssl.keystore.location=/nowhere", 1)]
    {
        let report = reload_with(&node, &file, text);
        // `applied_config_hash` is the fingerprint of the config file that is in effect.
        assert_eq!(
            (report.applied_config_hash, report.problems.len()),
            (Some(fingerprint(secured.as_bytes())), problems)
        );
        assert_eq!(accepted().await, [false, false, true], "{text}");
    }
    assert!(!gets_response(&mut existing_client).await, "existing connections are rejected too");

    reload_with(&node, &file, unsecured);
    assert_eq!(accepted().await, [true, false, false]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sasl_is_optional_while_anonymous_clients_are_enabled() {
    let file = file("listener.name.sasl_plaintext.ottla.anonymous.enable=true");
    let node = sasl::node(&[PLAIN, (PATH, file.path().to_str().unwrap())]).await;
    let mut ada = connect_authenticated(&node, "ada", "lovelace").await;
    ada.create_topic("orders", 1, &[]).await;
    assert_eq!(node.node.broker().access.report().insecure_clients, []);

    let mut anonymous = sasl::connect(&node).await;
    let mut before_handshake = sasl::connect(&node).await;
    let mut authenticating = sasl::connect(&node).await;
    before_handshake.call(&ApiVersionsRequest::default(), 0).await;
    let above_sasl_size_limit = batch(&[&"x".repeat(600_000)], None);
    assert_eq!(anonymous.produce("orders", 0, above_sasl_size_limit).await.error_code, 0);
    assert_eq!(node.node.broker().access.report().insecure_clients.len(), 1);

    sasl::handshake(&mut authenticating, "PLAIN").await;
    assert!(!gets_response(&mut authenticating).await, "a client that starts SASL must complete it");

    reload_with(&node, &file, "# closed");
    assert!(
        gets_response(&mut ada).await
            && !gets_response(&mut anonymous).await
            && !gets_response(&mut before_handshake).await
    );
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn permissive_mode_allows_and_records_denied_operations() {
    let enforced = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS";
    let file = file(&format!("{enforced}\nottla.authorizer.trial.enable=true"));
    let node = sasl::node(&[PLAIN, (PATH, file.path().to_str().unwrap())]).await;
    let creations = vec![allow_acl("User:ada", 5, "orders")];
    node.client().await.call(&CreateAclsRequest { creations, ..Default::default() }, 3).await;

    let mut ada = connect_authenticated(&node, "ada", "lovelace").await;
    ada.create_topic("orders", 1, &[]).await;
    let mut produce = async || ada.produce("orders", 0, batch(&["a"], None)).await.error_code;
    assert_eq!(produce().await, 0);

    let denials = reload_with(&node, &file, enforced).denials;
    let denials: Vec<_> = denials
        .iter()
        .map(|denial| [&denial.violation.principal, &denial.violation.operation, &denial.violation.resource])
        .collect();
    assert_eq!(denials, [["User:ada", "Write", "orders"]], "no cluster-level denial is recorded");
    assert_eq!(produce().await, 29);

    reload_with(&node, &file, &format!("{enforced};User:ada"));
    assert_eq!(produce().await, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn denied_users_lose_their_acls_until_they_are_removed() {
    let enforced = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\nsuper.users=User:ANONYMOUS";
    let file = file(&format!("{enforced}\nottla.authorizer.denied.users=User:eve;User:ada"));
    let node = sasl::node(&[PLAIN, (PATH, file.path().to_str().unwrap())]).await;
    let mut admin = node.client().await;
    admin.create_topic("orders", 1, &[]).await;
    let creations = vec![allow_acl("User:ada", 4, "orders")];
    admin.call(&CreateAclsRequest { creations, ..Default::default() }, 3).await;

    let mut ada = connect_authenticated(&node, "ada", "lovelace").await;
    let mut produce = async || ada.produce("orders", 0, batch(&["a"], None)).await.error_code;
    assert_eq!(produce().await, ottla_wire::ErrorCode::TopicAuthorizationFailed.code());
    reload_with(&node, &file, enforced);
    assert_eq!(produce().await, 0);
    node.stop().await;
}
