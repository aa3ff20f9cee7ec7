//! `controller.quorum.auto.join.enable`.

use std::time::Duration;

use crate::common::TEST_TIMEOUT;
use crate::common::pair::NodePair;

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_joins_the_quorum_by_itself() {
    let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
    let listeners = format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:{port}");
    let second = [
        ("process.roles", "broker,controller"),
        ("listeners", &listeners),
        ("controller.quorum.auto.join.enable", "true"),
    ];
    let pair = NodePair::start_with(&[], &second).await;

    let joined = async {
        while pair.controller.broker().controller.quorum_status().await.unwrap().voters.len() < 2 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, joined).await.unwrap();
    tokio::join!(pair.controller.stop(), pair.broker.stop());
}
