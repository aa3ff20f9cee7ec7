//! A replica that has not finished its download gets its records from the cluster's own backup, if the
//! restored backup is deleted. It returns to the restored backup if the own one is damaged.

use std::net::TcpListener;

use ottla_backup::protocol::ProblemKind;
use ottla_broker::config::Config;
use ottla_broker::node::{self, Node};

use super::cluster::format_node_of_two;
use super::*;
use crate::common::pair::NodePair;

async fn connect(node: &Node) -> Client {
    Client::connect(node.address("PLAINTEXT").unwrap()).await
}

/// Backs up `t` with two replicas, and two records in separate packs. Returns the cluster's ID.
async fn back_up_two_replicas(store: &Store) -> String {
    let pair = NodePair::start_with(&store.backup(&[]), &store.backup(&[])).await;
    let mut client = connect(&pair.controller).await;
    client.create_topic_on("t", &[1, 2]).await;
    for value in ["first", "second"] {
        append(&mut client, "t", &[value]).await;
        create_restore_point(&mut client).await;
    }

    let id = pair.controller.broker().image().cluster_id.to_string();
    pair.stop().await;
    id
}

/// A restored cluster with a complete backup of its own. Node 2 is down, and has not finished its download.
struct InterruptedRestore {
    store: Store,
    next_store: Store,
    source: String,
    dir: TempDir,
    first: Node,
    second: Config,
}

async fn interrupt_restore() -> InterruptedRestore {
    let [store, next_store] = [Store::new(), Store::new()];
    let source = back_up_two_replicas(&store).await;

    // A corrupt pack keeps both nodes from finishing their download.
    let (pack, _) = store.find_pack(&source, "second");
    let intact = std::fs::read(&pack).unwrap();
    std::fs::write(&pack, vec![0; intact.len()]).unwrap();
    let dir = tempdir().unwrap();
    let quorum = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let settings = store.restore(&next_store.backup(&[]));
    let [first, second] = ["1", "2"].map(|id| format_node_of_two(&settings, &dir, id, &quorum));
    let both = futures::future::try_join(node::start(first), node::start(second.clone()));
    let (first, stopped) = tokio::time::timeout(TEST_TIMEOUT, both).await.unwrap().unwrap();
    let mut client = connect(&stopped).await;
    poll(async || status(&mut client).await, |status| status.download_problem.is_some()).await;
    stopped.stop().await;

    std::fs::write(&pack, intact).unwrap();
    let mut client = connect(&first).await;
    append(&mut client, "t", &["new"]).await;
    create_restore_point(&mut client).await;
    let done = poll(
        async || status(&mut client).await,
        |it| it.remaining_bytes == 0 && it.download_problem.is_none(),
    )
    .await;
    assert!(done.problems[&ProblemKind::SourceInUse].contains(&source));
    InterruptedRestore { store, next_store, source, dir, first, second }
}

/// `deleted` is the directory of the old backup that is deleted while node 2 is down.
async fn assert_returning_replica_has_all_records(deleted: &str, allows_damaged: bool) {
    let mut restore = interrupt_restore().await;

    std::fs::remove_dir_all(restore.store.0.path().join(deleted.replace("ID", &restore.source))).unwrap();
    restore.second.restore.allows_damaged = allows_damaged;
    let second = node::start(restore.second.clone()).await.unwrap();

    assert_ends_without_loss(restore.first, second, &restore.dir).await;
}

async fn assert_ends_without_loss(first: Node, second: Node, dir: &TempDir) {
    let mut client = connect(&first).await;
    let restored = poll(async || status(&mut client).await, |status| status.downloading.is_empty()).await;
    assert!(restored.lost.is_empty() && restored.problems.is_empty(), "{restored:?}");

    let stored = || {
        let segments = files_in(&dir.path().join("2/t-0"), "log").into_iter();
        String::from_utf8_lossy(&segments.flat_map(|path| std::fs::read(path).unwrap()).collect::<Vec<_>>())
            .into_owned()
    };
    let has_each_record_once =
        || ["first", "second", "new"].map(|value| stored().matches(value).count()) == [1; 3];
    until("node 2 has all records", has_each_record_once).await;
    until("the plan is forgotten", || ottla_backup::state::stored_plans(&first.broker().image()).is_empty())
        .await;
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_down_needs_no_deleted_backup() {
    assert_returning_replica_has_all_records("", false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_damaged_gives_up_no_record_that_the_own_backup_has() {
    assert_returning_replica_has_all_records("backups/ID/packs", true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_damaged_gives_up_no_record_that_the_old_backup_has() {
    let mut restore = interrupt_restore().await;
    let own_id = restore.first.broker().image().cluster_id.to_string();
    let (own_pack, _) = restore.next_store.find_pack(&own_id, "second");
    std::fs::write(own_pack, "corrupt").unwrap();

    // Node 2 starts during an outage of the old backup, so it reads from the own one.
    let unmounted = restore.dir.path().join("unmounted");
    std::fs::rename(restore.store.root(), &unmounted).unwrap();
    restore.second.restore.allows_damaged = true;
    let second = node::start(restore.second.clone()).await.unwrap();
    let mut client = connect(&second).await;
    poll(
        async || status(&mut client).await.download_problem,
        |problem| problem.as_ref().is_some_and(|error| error.to_string().contains("cannot be checked")),
    )
    .await;

    std::fs::rename(&unmounted, restore.store.root()).unwrap();
    assert_ends_without_loss(restore.first, second, &restore.dir).await;
}
