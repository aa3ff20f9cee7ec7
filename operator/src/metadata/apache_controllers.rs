//! Tests that the operator can follow the metadata log of Apache Kafka's controllers. Needs
//! `OTTLA_KAFKA_LIBS`, a directory with the jars of Kafka 4.4.0.

use super::Metadata;
use crate::triggers::ClusterKey;
use ottla_client::{Connection, ConnectionOptions, ConnectionSecurity};
use ottla_quorum::MetadataImage;
use ottla_wire::messages::{CreateTopicsRequest, create_topics_request::CreatableTopic};
use std::{
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    sync::Arc,
    time::Duration,
};
use tokio::time::Instant;

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";
/// How long to wait for the expected metadata. A JVM starts slowly on a busy machine.
const METADATA_TIMEOUT: Duration = Duration::from_secs(120);

/// A process that is killed on drop.
struct Node(Child);

impl Drop for Node {
    fn drop(&mut self) {
        // It may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn java(libs: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new("java");
    command.arg("-Xmx256M").arg("-cp").arg(libs.join("*")).args(arguments);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

/// Formats and starts a combined broker and controller.
fn start(libs: &Path, home: &Path, broker: u16, controller: u16) -> Node {
    let file = home.join("server.properties");
    let listeners = format!("PLAINTEXT://127.0.0.1:{broker},CONTROLLER://127.0.0.1:{controller}");
    let properties = [
        "process.roles=broker,controller".to_owned(),
        "node.id=1".to_owned(),
        format!("log.dirs={}", home.join("data").display()),
        "controller.listener.names=CONTROLLER".to_owned(),
        format!("listeners={listeners}"),
        format!("advertised.listeners={listeners}"),
        format!("controller.quorum.bootstrap.servers=127.0.0.1:{controller}"),
    ];
    std::fs::write(&file, properties.join("\n")).unwrap();

    let file = file.to_str().unwrap();
    let format = ["kafka.tools.StorageTool", "format", "-c", file, "--standalone", "-t", CLUSTER_ID];
    assert!(java(libs, &format).status().unwrap().success());
    Node(java(libs, &["kafka.Kafka", file]).spawn().unwrap())
}

async fn wait_until(metadata: &Metadata, key: &ClusterKey, condition: impl Fn(&MetadataImage) -> bool) {
    let started = Instant::now();
    while !metadata.image(key).is_some_and(|image| condition(&image)) {
        assert!(started.elapsed() < METADATA_TIMEOUT, "{:?}", metadata.image(key));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
#[ignore = "needs Java, and Kafka's jars in OTTLA_KAFKA_LIBS"]
async fn follows_the_metadata_log_of_an_apache_kafka_controller() {
    let libs = std::env::var_os("OTTLA_KAFKA_LIBS").expect("OTTLA_KAFKA_LIBS names Kafka's jars");
    let home = tempfile::tempdir().unwrap();
    let broker = free_port();
    let controller = free_port();
    let _node = start(Path::new(&libs), home.path(), broker, controller);

    let metadata = Metadata::new(Arc::default());
    let key = ClusterKey { namespace: "shop".into(), name: "demo".into() };
    metadata.follow(&key, CLUSTER_ID, vec![format!("127.0.0.1:{controller}")], ConnectionSecurity::default());
    wait_until(&metadata, &key, |image| image.active_broker(1).is_some()).await;

    let options = ConnectionOptions {
        client_id: "test".into(),
        timeout: Duration::from_secs(30),
        max_response_bytes: 1 << 20,
        security: ConnectionSecurity::default(),
    };
    let mut client = Connection::open(&format!("127.0.0.1:{broker}"), options).await.unwrap();
    let topic = CreatableTopic {
        name: "orders".into(),
        num_partitions: 3,
        replication_factor: 1,
        ..CreatableTopic::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..CreateTopicsRequest::default() };

    let response = client.send(&request).await.unwrap();
    assert_eq!(response.topics.iter().map(|topic| topic.error_code).collect::<Vec<_>>(), [0]);
    wait_until(&metadata, &key, |image| image.partition("orders", 2).is_some_and(|p| p.isr == [1])).await;
}
