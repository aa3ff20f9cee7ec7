//! Disk failures on a node with several log directories.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::common::{Client, TEST_TIMEOUT, batch, start_node_on};
use crate::configs::topic::alter_topic;
use ottla_broker::node::Node;
use ottla_log::testing::FaultyDisk;
use ottla_quorum::MetadataImage;
use ottla_wire::messages::DescribeLogDirsRequest;

const STORAGE_ERROR: i16 = 56;

/// Starts nodes with the log directories `d0`, which also has the metadata log, and `d1`.
struct Fixture {
    dir: tempfile::TempDir,
    disk: FaultyDisk,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(dir.path()).unwrap();
        Self { dir, disk }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    async fn start(&self) -> Result<(Node, Client), String> {
        let dirs = format!("{},{}", self.path("d0"), self.path("d1"));
        let node = start_node_on(Arc::new(self.disk.clone()), &[("log.dirs", &dirs)]).await?;
        let client = Client::connect(node.address("PLAINTEXT").unwrap()).await;
        Ok((node, client))
    }

    fn break_disk(&self, name: &str) {
        self.disk.set_failed_dir(Some(Path::new(&self.path(name))));
    }

    /// The two partitions of `t`: one in `d0`, one in `d1`.
    fn partitions(&self) -> (i32, i32) {
        let in_d1 = |index: &i32| self.dir.path().join(format!("d1/t-{index}")).exists();
        let second = (0..2).find(in_d1).expect("a new partition goes to the emptiest directory");
        (1 - second, second)
    }
}

/// Waits until the metadata image satisfies `condition`.
async fn until(node: &Node, description: &str, condition: impl Fn(&MetadataImage) -> bool) {
    let mut changes = node.broker().controller.image_changes();
    let seen = changes.wait_for(|image| condition(image));
    tokio::time::timeout(TEST_TIMEOUT, seen).await.expect(description).unwrap();
}

async fn produce_and_fetch_errors(client: &mut Client, partition: i32) -> (i16, i16) {
    let produced = client.produce("t", partition, batch(&["more"], None)).await.error_code;
    (produced, client.fetch("t", partition, 0).await.error_code)
}

async fn directory_errors(client: &mut Client) -> Vec<(String, i16)> {
    let response = client.call(&DescribeLogDirsRequest::default(), 4).await;
    let name = |path: &str| path.rsplit('/').next().unwrap().to_owned();
    let mut errors: Vec<_> =
        response.results.iter().map(|result| (name(&result.log_dir), result.error_code)).collect();
    errors.sort();
    errors
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_directory_goes_offline_and_the_others_keep_working() {
    let fixture = Fixture::new();
    let (node, mut client) = fixture.start().await.unwrap();
    client.create_topic("t", 2, &[]).await;
    let (good, bad) = fixture.partitions();
    for partition in [good, bad] {
        assert_eq!(client.produce("t", partition, batch(&["first"], None)).await.error_code, 0);
    }
    until(&node, "both replicas are assigned to directories", |image| {
        let dir_ids = [good, bad].map(|index| image.partition("t", index).unwrap().directory_of(1).unwrap());
        let registered = &image.broker(1).unwrap().log_dirs;
        dir_ids[0] != dir_ids[1] && dir_ids.iter().all(|id| registered.contains(id))
    })
    .await;

    fixture.break_disk("d1");
    assert_eq!(client.produce("t", bad, batch(&["lost"], None)).await.error_code, STORAGE_ERROR);
    until(&node, "the offline partition has no leader", |image| {
        let leader = |index| image.partition("t", index).unwrap().leader;
        (leader(good), leader(bad), image.broker(1).unwrap().log_dirs.len()) == (1, -1, 1)
    })
    .await;
    assert_eq!(produce_and_fetch_errors(&mut client, bad).await, (STORAGE_ERROR, STORAGE_ERROR));
    assert_eq!(produce_and_fetch_errors(&mut client, good).await, (0, 0));
    assert_eq!(directory_errors(&mut client).await, [("d0".into(), 0), ("d1".into(), STORAGE_ERROR)]);

    client.create_topic("new", 2, &[]).await;
    for partition in 0..2 {
        assert_eq!(client.produce("new", partition, batch(&["x"], None)).await.error_code, 0);
    }

    fixture.disk.set_failed_dir(None);
    assert_eq!(produce_and_fetch_errors(&mut client, bad).await.0, STORAGE_ERROR, "offline until a restart");
    node.stop().await;

    let (node, mut client) = fixture.start().await.unwrap();
    assert_eq!(client.read_all("t", bad).await, [(0, "first".to_owned())]);
    assert_eq!(client.produce("t", bad, batch(&["again"], None)).await.error_code, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_unreadable_at_startup_is_offline_and_its_partitions_are_not_recreated() {
    let fixture = Fixture::new();
    let (node, mut client) = fixture.start().await.unwrap();
    client.create_topic("t", 2, &[]).await;
    let (good, bad) = fixture.partitions();
    for partition in [good, bad] {
        assert_eq!(client.produce("t", partition, batch(&["first"], None)).await.error_code, 0);
    }
    node.stop().await;

    fixture.break_disk("d1");
    let (node, mut client) = fixture.start().await.unwrap();
    assert_eq!(produce_and_fetch_errors(&mut client, bad).await, (STORAGE_ERROR, STORAGE_ERROR));
    assert_eq!(produce_and_fetch_errors(&mut client, good).await, (0, 0));
    assert_eq!(directory_errors(&mut client).await, [("d0".into(), 0), ("d1".into(), STORAGE_ERROR)]);

    // A topic config change does not recreate the partition either.
    alter_topic(&mut client, "t", "retention.ms", Some("-1")).await.unwrap();
    client.create_topic("new", 2, &[]).await;
    assert_eq!(client.produce("new", 1, batch(&["x"], None)).await.error_code, 0);
    node.stop().await;
    assert!(!fixture.dir.path().join(format!("d0/t-{bad}")).exists());

    fixture.disk.set_failed_dir(None);
    let (node, mut client) = fixture.start().await.unwrap();
    assert_eq!(client.read_all("t", bad).await, [(0, "first".to_owned())]);
    assert_eq!(client.produce("t", bad, batch(&["again"], None)).await.error_code, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_stops_if_its_metadata_directory_fails() {
    let fixture = Fixture::new();
    let (node, mut client) = fixture.start().await.unwrap();
    client.create_topic("t", 2, &[]).await;

    fixture.break_disk("d0");
    let (first, _) = fixture.partitions();
    assert_eq!(client.produce("t", first, batch(&["x"], None)).await.error_code, STORAGE_ERROR);
    tokio::time::timeout(Duration::from_secs(10), node.failed())
        .await
        .expect("the node reports a fatal error");
    node.stop().await;

    let error = fixture.start().await.err().expect("startup fails");
    assert!(error.contains("d0"), "{error}");
}
