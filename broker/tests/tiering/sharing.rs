//! No local segment is deleted until the brokers have proven that they see the same store.

use std::path::Path;

use ottla_broker::node;
use ottla_tiering::metadata;

use super::health::until_state;
use super::replicas::{create_tiered_topic, local_log_start_offset, reassign};
use super::*;
use crate::common::pair::NodePair;

/// Starts two nodes. The internal topics are on the first, so that the second can be stopped.
pub(super) async fn start_pair(first: &DirectoryBackend, second: &DirectoryBackend) -> NodePair {
    let pair = NodePair::start_with(&first.settings(&[]), &second.settings(&[])).await;
    for topic in [metadata::TOPIC, metadata::CLAIMS_TOPIC] {
        reassign(&pair, topic, &[1]).await;
    }
    pair
}

async fn assert_keeps_uploaded_segments(node: &Node, client: &mut Client, cause: &str) {
    client.until_offset("t", 0, LATEST_TIERED, 1).await;
    let is_reported = || store_report(node).warning.is_some_and(|warning| warning.contains(cause));
    until("the report names the cause", is_reported).await;
    let_tasks_run().await;

    assert_eq!(local_log_start_offset(node), 0);
    assert_eq!(scrape_node(node).await["ottla_remote_store_proven"], 0.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_another_directory_is_stopped_until_it_mounts_the_shared_one() {
    let stores = [DirectoryBackend::new(), DirectoryBackend::new()];
    let pair = start_pair(&stores[0], &stores[1]).await;
    let nodes = [&pair.controller, &pair.broker];

    // The store of the first probe counts as the cluster's.
    let states = || nodes.map(|node| store_report(node).state);
    let has_settled = || [StoreState::Ready, StoreState::Fenced].iter().all(|state| states().contains(state));
    until("one broker is fenced", has_settled).await;
    let (right, wrong) = if states()[0] == StoreState::Ready { (0, 1) } else { (1, 0) };
    assert!(store_report(nodes[wrong]).message.contains("sees another object store"));

    let mut client = create_tiered_topic(&[nodes[right], nodes[wrong]], &TIERED).await;
    client.append("t", 0, 0..3).await;
    assert_keeps_uploaded_segments(nodes[right], &mut client, "sees another object store").await;
    assert_eq!((local_log_start_offset(nodes[wrong]), stores[wrong].objects("t").len()), (0, 0));

    stores[wrong].link_to(&stores[right]);
    until_eq("the local starts", [2, 2], async || nodes.map(local_log_start_offset)).await;
    assert_eq!(nodes.map(|node| store_report(node).warning), [None, None]);
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_store_waits_for_a_broker_that_is_down_and_then_remembers_its_proof() {
    let [store, second_store] = [DirectoryBackend::new(), DirectoryBackend::new()];
    second_store.unmount();
    let NodePair { controller, broker, configs, dir: _dir } = start_pair(&store, &second_store).await;
    broker.stop().await;

    let mut client = create_tiered_topic(&[&controller], &TIERED).await;
    client.append("t", 0, 0..3).await;
    assert_keeps_uploaded_segments(&controller, &mut client, "broker 2 has not proven").await;

    second_store.mount();
    second_store.link_to(&store);
    let broker = node::start(configs[1].clone()).await.unwrap();
    client.until_offset("t", 0, EARLIEST_LOCAL, 2).await;
    broker.stop().await;
    controller.stop().await;

    let controller = node::start(configs[0].clone()).await.unwrap();
    let mut client = connect(&controller).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 2).await;
    client.append("t", 0, 3..5).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 4).await;
    controller.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_brokers_can_move_to_another_store_while_nothing_is_uploaded() {
    let [old, new, first, second] = [(); 4].map(|()| DirectoryBackend::new());
    for store in [&first, &second].iter() {
        store.link_to(&old);
    }
    let pair = start_pair(&first, &second).await;
    until_state(&pair.controller, StoreState::Ready).await;
    until_state(&pair.broker, StoreState::Ready).await;
    let relink = |store: &DirectoryBackend| {
        store.unlink();
        store.mount();
        store.link_to(&new);
    };

    relink(&second);
    until("the moved broker is fenced", || storage(&pair.broker).is_fenced()).await;
    relink(&first);

    let nodes = [&pair.controller, &pair.broker];
    let mut client = create_tiered_topic(&nodes, &TIERED).await;
    client.append("t", 0, 0..3).await;
    until_eq("the local starts", [2, 2], async || nodes.map(local_log_start_offset)).await;
    assert_eq!((old.objects("t").len(), new.objects("t").len()), (0, 6));
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_upload_finishes_in_the_empty_directory_under_a_lost_mount() {
    let [store, mount_point] = [DirectoryBackend::new(), DirectoryBackend::new()];
    let (node, mut client) = start_filled(&store.settings(&[]), 2).await;

    // Checks of the store are a second apart, which is time for many uploads.
    store.link_to(&mount_point);
    client.append("t", 0, 2..5).await;
    until("the broker is fenced", || storage(&node.node).is_fenced()).await;
    assert_eq!((local_log_start_offset(&node.node), mount_point.objects("t").len()), (1, 0));

    store.unlink();
    store.mount();
    client.until_offset("t", 0, EARLIEST_LOCAL, 4).await;
    assert_eq!(store.objects("t").len(), 12);
    node.stop().await;
}

/// Leaves only the newest claim, under a later number, as releases before 0.3.0 did over time.
fn expire_probe(store: &DirectoryBackend) {
    let directory = Path::new(&store.root).join("ottla-claims");
    let mut claims = files_in(&directory, "");
    claims.retain(|path| path.file_name().unwrap().to_str().unwrap().parse::<u64>().is_ok());
    claims.sort();

    std::fs::rename(claims.pop().unwrap(), directory.join("00000000000000001000")).unwrap();
    for claim in claims.iter() {
        std::fs::remove_file(claim).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_claims_do_not_prove_a_store_that_lacks_the_segments_of_another_broker() {
    let store = DirectoryBackend::new();
    let NodePair { controller, broker, configs, dir: _dir } = start_pair(&store, &store).await;
    let mut client = create_tiered_topic(&[&broker], &TIERED).await;
    client.append("t", 0, 0..3).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 2).await;
    // The next check of the store adds the proof to the probe. Checks are a second apart.
    sleep(Duration::from_secs(2)).await;
    assert_eq!(scrape_node(&controller).await["ottla_remote_store_proven"], 1.0);
    broker.stop().await;
    controller.stop().await;

    expire_probe(&store);
    store.objects("t").iter().for_each(|object| std::fs::remove_file(object).unwrap());
    let controller = node::start(configs[0].clone()).await.unwrap();
    until_state(&controller, StoreState::Ready).await;

    assert_eq!(scrape_node(&controller).await["ottla_remote_store_proven"], 0.0);
    controller.stop().await;
}
