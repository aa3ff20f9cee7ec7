//! ACL authorization.

use ottla_wire::messages::create_acls_request::AclCreation;
use ottla_wire::messages::delete_acls_request::DeleteAclsFilter;
use ottla_wire::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest, MetadataRequest};

use super::sasl::{LISTENERS, connect_authenticated};
use crate::common::{TestNode, batch};

const SETTINGS: [(&str, &str); 3] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("super.users", "User:ANONYMOUS"),
    ("sasl.enabled.mechanisms", "PLAIN"),
];

pub fn allow_acl(principal: &str, operation: i8, topic: &str) -> AclCreation {
    AclCreation {
        resource_type: 2,
        resource_name: topic.into(),
        resource_pattern_type: 3,
        principal: principal.into(),
        host: "*".into(),
        operation,
        permission_type: 3,
        ..Default::default()
    }
}

const MATCH_ALL: DeleteAclsFilter = DeleteAclsFilter {
    resource_type_filter: 1,
    resource_name_filter: None,
    pattern_type_filter: 1,
    principal_filter: None,
    host_filter: None,
    operation: 1,
    permission_type: 1,
    unknown_tagged_fields: Vec::new(),
};

#[tokio::test(flavor = "multi_thread")]
async fn acls_are_enforced() {
    let node = TestNode::start_with(&[&LISTENERS[..], &SETTINGS].concat()).await;
    let mut admin = node.client().await;
    admin.create_topic("orders", 1, &[]).await;
    let mut ada = connect_authenticated(&node, "ada", "lovelace").await;
    assert_eq!(ada.produce("orders", 0, batch(&["a"], None)).await.error_code, 29);
    assert!(ada.call(&MetadataRequest { topics: None, ..Default::default() }, 9).await.topics.is_empty());

    let creations = vec![
        allow_acl("User:ada", 4, "orders"),
        allow_acl("User:ada", 4, "orders"),
        allow_acl("ada", 4, "orders"),
    ];
    let response = admin.call(&CreateAclsRequest { creations, ..Default::default() }, 3).await;
    let codes: Vec<_> = response.results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [0, 0, 42]);
    assert_eq!(ada.produce("orders", 0, batch(&["a"], None)).await.error_code, 0);
    assert_eq!(ada.fetch("orders", 0, 0).await.error_code, 29, "Write does not imply Read");
    let mut bob = connect_authenticated(&node, "bob", "x").await;
    assert_eq!(bob.produce("orders", 0, batch(&["b"], None)).await.error_code, 29);

    let any = DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        principal_filter: None,
        host_filter: None,
        pattern_type_filter: 1,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    let described = admin.call(&any, 3).await.resources;
    assert_eq!((described.len(), described[0].acls.len()), (1, 1));
    assert_eq!(ada.call(&any, 3).await.error_code, 31);

    let node = node.restart(&[&LISTENERS[..], &SETTINGS].concat()).await;
    let mut admin = node.client().await;
    let mut ada = connect_authenticated(&node, "ada", "lovelace").await;
    assert_eq!(ada.produce("orders", 0, batch(&["c"], None)).await.error_code, 0, "ACLs survive a restart");

    let removed = admin.call(&DeleteAclsRequest { filters: vec![MATCH_ALL], ..Default::default() }, 3).await;
    assert_eq!(removed.filter_results[0].matching_acls.len(), 1);
    assert_eq!(ada.produce("orders", 0, batch(&["d"], None)).await.error_code, 29);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denial_applies_to_every_spelling_of_its_host() {
    let node = TestNode::start_with(&[&LISTENERS[..], &SETTINGS].concat()).await;
    let mut admin = node.client().await;
    let mut ada = connect_authenticated(&node, "ada", "lovelace").await;

    let hosts = [("::ffff:127.0.0.1", 29), ("127.000.000.001", 29), ("::ffff:127.0.0.0/104", 29), ("::1", 0)];
    for (index, (host, error_code)) in hosts.into_iter().enumerate() {
        let topic = format!("t{index}");
        admin.create_topic(&topic, 1, &[]).await;
        let allow = allow_acl("User:ada", 4, &topic);
        let creations = vec![AclCreation { host: host.into(), permission_type: 2, ..allow.clone() }, allow];
        let response = admin.call(&CreateAclsRequest { creations, ..Default::default() }, 3).await;
        assert!(response.results.iter().all(|result| result.error_code == 0), "{host}");

        assert_eq!(ada.produce(&topic, 0, batch(&["a"], None)).await.error_code, error_code, "{host}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn acls_cannot_be_created_without_an_authorizer() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    let creations = vec![allow_acl("User:ada", 4, "orders")];
    let response = client.call(&CreateAclsRequest { creations, ..Default::default() }, 3).await;
    assert_eq!(response.results[0].error_code, 54);
    node.stop().await;
}
