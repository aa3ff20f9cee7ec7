//! Ownership of a tiered storage bucket prefix. The owning cluster writes numbered marker objects, called
//! ownership claims. Any other cluster is fenced: it neither uploads nor deletes until
//! `ottla.remote.takeover` is set to the number of the latest claim.

use std::path::Path;

use super::*;

async fn until_fenced(node: &TestNode) {
    let metric = "ottla_remote_store_fenced";
    until_eq(metric, 1.0, async || scrape_node(&node.node).await[metric]).await;
}

async fn start_second(store: &DirectoryBackend) -> (TestNode, Client) {
    let (node, mut client) = start(&store.settings(&[])).await;
    client.create_topic("second", 1, &TIERED).await;
    client.append("second", 0, 0..2).await;
    until_fenced(&node).await;
    (node, client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_cluster_on_the_prefix_uploads_and_deletes_nothing() {
    let store = DirectoryBackend::new();
    let (first, mut owner) = start_filled(&store.settings(&[]), 2).await;
    let (second, mut client) = start_second(&store).await;

    owner.append("t", 0, 2..4).await;
    owner.until_offset("t", 0, EARLIEST_LOCAL, 3).await;
    let_tasks_run().await;

    owner.assert_reads(0..4).await;
    assert_eq!(store.objects("second").len(), 0);
    assert_eq!(client.offset("second", 0, EARLIEST_LOCAL).await, Ok(0));
    tokio::join!(first.stop(), second.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_takeover_requires_the_number_of_the_latest_ownership_claim() {
    let store = DirectoryBackend::new();
    let dir = start_filled(&store.settings(&[]), 2).await.0.stop().await;
    let claims = files_in(&Path::new(&store.root).join("ottla-claims"), "");
    let latest_claim_number: u64 =
        claims.iter().filter_map(|claim| claim.file_name()?.to_str()?.parse().ok()).max().unwrap();
    let latest_claim_number = latest_claim_number.to_string();
    let takeover = [("ottla.remote.takeover", &*latest_claim_number)];
    let (second, mut client) = start_second(&store).await;
    let report = store_report(&second.node);
    assert_eq!((report.state, report.takeover), (StoreState::Fenced, latest_claim_number.parse().ok()));
    set_configs(&mut client, BROKER, "", &takeover).await;
    client.until_offset("second", 0, EARLIEST_LOCAL, 1).await;
    assert_eq!(store_report(&second.node).state, StoreState::Ready);

    // The old claim's number cannot take the prefix back. A fenced cluster still serves its records.
    let first = TestNode::start_in(dir, &store.settings(&takeover)).await;
    until_fenced(&first).await;
    let mut client = first.client().await;
    client.until_offset("t", 0, LATEST_TIERED, 0).await;
    client.assert_reads(0..2).await;
    client.delete_topic("t").await;
    let_tasks_run().await;
    assert_eq!(store.objects("t").len(), 3);
    assert_eq!(store_report(&first.node).remote_bytes.to_string(), BATCH_BYTES.to_string());
    tokio::join!(first.stop(), second.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_store_location_stops_uploads_until_takeover_is_set() {
    let store = DirectoryBackend::new();
    let other = DirectoryBackend::new();
    let dir = start_filled(&store.settings(&[]), 2).await.0.stop().await;

    let node = TestNode::start_in(dir, &other.settings(&[])).await;
    let mut client = node.client().await;
    client.append("t", 0, 2..4).await;
    until_fenced(&node).await;
    assert_eq!(other.objects("t").len(), 0);

    set_configs(&mut client, BROKER, "", &[("ottla.remote.takeover", "0")]).await;
    client.until_offset("t", 0, EARLIEST_LOCAL, 3).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_without_the_latest_segment_stops_uploads_until_it_is_restored() {
    let store = DirectoryBackend::new();
    let dir = start_filled(&store.settings(&[]), 3).await.0.stop().await;
    let remove_object = |path| {
        let content = std::fs::read(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        (path, content)
    };
    let removed_objects: Vec<_> = store.objects("t").into_iter().skip(3).map(remove_object).collect();

    let node = TestNode::start_in(dir, &store.settings(&[])).await;
    let mut client = node.client().await;
    client.append("t", 0, 3..5).await;
    until_fenced(&node).await;
    assert_eq!(store.objects("t").len(), 3);

    for (path, content) in removed_objects {
        std::fs::write(path, content).unwrap();
    }
    client.until_offset("t", 0, EARLIEST_LOCAL, 4).await;
    client.assert_reads(0..5).await;
    node.stop().await;
}
