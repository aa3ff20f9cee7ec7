//! Metadata responses while a replica is offline.

use ottla_wire::ErrorCode;
use ottla_wire::messages::MetadataRequest;

use crate::common::Client;
use crate::common::pair::NodePair;

#[tokio::test(flavor = "multi_thread")]
async fn version_0_omits_offline_replicas() {
    let NodePair { controller, broker, dir: _dir, .. } = NodePair::start().await;
    let mut client = Client::connect(controller.address("PLAINTEXT").unwrap()).await;
    client.create_topic_on("t", &[1, 2]).await;
    broker.stop().await;
    controller.broker().wait_for_latest_metadata().await;

    for (version, topics, error, replicas) in
        [(0, Some(Vec::new()), ErrorCode::ReplicaNotAvailable, &[1][..]), (1, None, ErrorCode::None, &[1, 2])]
    {
        let response = client.call(&MetadataRequest { topics, ..Default::default() }, version).await;
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.error_code, &partition.replica_nodes[..]), (error.code(), replicas));
    }
    controller.stop().await;
}
