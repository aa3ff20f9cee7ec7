//! Delegation tokens. The black-box tests cover logging in with them.

use std::time::Duration;

use ottla_broker::config::Mechanism;
use ottla_wire::messages::{
    CreateDelegationTokenRequest, DescribeDelegationTokenRequest, ExpireDelegationTokenRequest,
};

use super::sasl::{PLAIN, connect_authenticated, node};
use crate::common::{TEST_TIMEOUT, now_ms};

const KEY: (&str, &str) = ("delegation.token.secret.key", "of all nodes");

#[tokio::test(flavor = "multi_thread")]
async fn a_token_authenticates_as_its_owner_until_it_expires() {
    let create = CreateDelegationTokenRequest::default();
    let disabled = node(&[PLAIN]).await;
    assert_eq!(connect_authenticated(&disabled, "bob", "x").await.call(&create, 3).await.error_code, 61);
    disabled.stop().await;

    let node = node(&[PLAIN, KEY]).await;
    let mut bob = connect_authenticated(&node, "bob", "x").await;
    let token = bob.call(&create, 3).await;
    let principal_at = |now| {
        let broker = node.node.broker();
        let tokens = broker.access.tokens.as_ref().unwrap();
        let (_, identity) = tokens.scram_credential(
            &broker.image().security,
            Mechanism::ScramSha256,
            &token.token_id,
            now,
        )?;
        Some(identity.principal.to_string())
    };
    assert_eq!(
        (principal_at(now_ms()).as_deref(), principal_at(token.expiry_timestamp_ms)),
        (Some("User:bob"), None)
    );

    let expire = ExpireDelegationTokenRequest {
        hmac: token.hmac.clone(),
        expiry_time_period_ms: -1,
        ..Default::default()
    };
    assert_eq!((bob.call(&expire, 2).await.error_code, principal_at(now_ms())), (0, None));

    let owner_principal_type = Some("Node".into());
    let owner_principal_name = Some("main-0".into());
    let for_node = CreateDelegationTokenRequest { owner_principal_type, owner_principal_name, ..create };
    assert_eq!(bob.call(&for_node, 3).await.error_code, 67);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_last_as_long_as_configured() {
    let node = node(&[
        PLAIN,
        KEY,
        ("delegation.token.expiry.time.ms", "300"),
        ("delegation.token.max.lifetime.ms", "5000"),
        ("delegation.token.expiry.check.interval.ms", "50"),
    ])
    .await;

    let mut bob = connect_authenticated(&node, "bob", "x").await;
    let token = bob.call(&CreateDelegationTokenRequest::default(), 3).await;
    assert_eq!(
        [token.expiry_timestamp_ms, token.max_timestamp_ms]
            .map(|timestamp| timestamp - token.issue_timestamp_ms),
        [300, 5000]
    );

    let all = DescribeDelegationTokenRequest { owners: None, ..Default::default() };
    let removed = async {
        while !bob.call(&all, 3).await.tokens.is_empty() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, removed).await.unwrap();
    assert!(now_ms() >= token.expiry_timestamp_ms);
    node.stop().await;
}
