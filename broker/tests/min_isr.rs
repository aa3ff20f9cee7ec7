//! The cluster-wide `min.insync.replicas` of a cluster with eligible leader replicas.

use ottla_broker::node;
use ottla_quorum::min_isr;

use crate::common::pair::NodePair;
use crate::configs::topic::alter_broker;

#[tokio::test(flavor = "multi_thread")]
async fn a_brokers_file_raises_it_until_an_administrator_sets_it() {
    let mut pair = NodePair::start_with(&[], &[(min_isr::KEY, "2")]).await;
    let image = pair.broker.broker().image();
    assert!(image.features.is_elr_enabled());
    assert_eq!(min_isr::cluster_wide(&image), Some(2), "the controller's file lacks it");

    alter_broker(&mut pair.client().await, "", min_isr::KEY, Some("1")).await.unwrap();
    pair.broker.stop().await;
    pair.broker = node::start(pair.configs[1].clone()).await.unwrap();
    assert_eq!(min_isr::cluster_wide(&pair.broker.broker().image()), Some(1));
    pair.stop().await;
}
