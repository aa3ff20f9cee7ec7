//! Idempotent producers: duplicate batches and sequence gaps.

use crate::common::{TestNode, batch};
use ottla_wire::ErrorCode;
use ottla_wire::messages::InitProducerIdRequest;

#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_batch_is_acknowledged_but_not_appended() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;
    let producer = client.call(&InitProducerIdRequest::default_idempotent(), 4).await;
    let id = producer.producer_id;
    assert_eq!((producer.error_code, producer.producer_epoch), (0, 0));
    for sequence in 0..3 {
        client.produce("t", 0, batch(&["x"], Some((id, 0, sequence)))).await;
    }

    let again = client.produce("t", 0, batch(&["x"], Some((id, 0, 1)))).await;
    assert_eq!((again.error_code, again.base_offset), (0, 1), "the original offset");

    let gap = client.produce("t", 0, batch(&["x"], Some((id, 0, 9)))).await;
    assert_eq!(gap.error_code, ErrorCode::OutOfOrderSequenceNumber.code());
    assert_eq!(client.list_offset("t", 0, -1).await, 3);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_producer_has_its_own_id() {
    let node = TestNode::start().await;
    let mut client = node.client().await;

    let mut ids = std::collections::BTreeSet::new();
    for _ in 0..1500 {
        ids.insert(client.call(&InitProducerIdRequest::default_idempotent(), 4).await.producer_id);
    }
    assert_eq!(ids.len(), 1500, "unique across blocks of 1,000 IDs");
    node.stop().await;
}

trait Idempotent {
    fn default_idempotent() -> Self;
}

impl Idempotent for InitProducerIdRequest {
    fn default_idempotent() -> Self {
        Self { transactional_id: None, transaction_timeout_ms: 60_000, ..Default::default() }
    }
}
