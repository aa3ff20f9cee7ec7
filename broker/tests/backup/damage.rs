//! Backups with missing or corrupt packs (the objects that contain record batches). A restore loses only the
//! affected records, and the backup status reports the loss.

use ottla_backup::protocol::{BackupStatus, ProblemKind, TopicRestore};
use ottla_backup::state;

use super::*;

const ALLOW_DAMAGED: (&str, &str) = ("ottla.restore.allow.damaged", "true");

fn cluster_id(node: &TestNode) -> String {
    node.node.broker().image().cluster_id.to_string()
}

/// Starts a cluster and backs up three records in separate packs. Also returns the path of the second pack.
async fn source_with_three_packs(store: &Store) -> (TestNode, Client, PathBuf) {
    let (node, mut client) = store.start_source(&[HOURLY_BACKUPS], &[]).await;
    for value in ["first", "second", "third"] {
        append(&mut client, "t", &[value]).await;
        create_restore_point(&mut client).await;
    }
    let (pack, _) = store.find_pack(&cluster_id(&node), "second");
    (node, client, pack)
}

async fn assert_only_second_record_lost(client: &mut Client, topic: &str) {
    wait_until_restored(client).await;
    assert_eq!(client.read_all(topic, 0).await, [(0, "first".to_owned()), (2, "third".to_owned())]);
}

async fn lost_ranges(client: &mut Client) -> Vec<String> {
    status(client).await.lost.iter().map(ToString::to_string).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_damaged_restores_a_cluster_despite_a_missing_pack() {
    let store = Store::new();
    let (node, _, pack) = source_with_three_packs(&store).await;
    node.stop().await;
    std::fs::remove_file(pack).unwrap();

    let next_store = Store::new();
    let settings = next_store.backup(&store.restore(&[("ottla.restore.allow.damaged", "true")]));
    let (node, mut client) = start(&settings).await;
    assert_only_second_record_lost(&mut client, "t").await;
    assert_eq!(lost_ranges(&mut client).await, ["t-0 (offsets 1 to 1)"]);
    destroy(node).await;

    // The new cluster's own backup is not damaged.
    let (node, mut client) = start(&next_store.restore(&[])).await;
    assert_only_second_record_lost(&mut client, "t").await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_damaged_can_be_set_after_the_download_finds_corruption() {
    let store = Store::new();
    let (node, _, pack) = source_with_three_packs(&store).await;
    node.stop().await;
    std::fs::write(pack, "truncated").unwrap();

    let (node, mut client) = start(&store.restore(&[])).await;
    let failed_status =
        poll(async || status(&mut client).await, |status| status.download_problem.is_some()).await;
    assert_fails(failed_status.download_problem.map_or(Ok(()), Err), ALLOW_DAMAGED.0);
    assert!(failed_status.lost.is_empty());

    let (node, mut client) = start_in(node.stop().await, &store.restore(&[ALLOW_DAMAGED])).await;
    assert_only_second_record_lost(&mut client, "t").await;
    assert_eq!(lost_ranges(&mut client).await, ["t-0 (offsets 1 to 1)"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn allow_damaged_restores_a_topic_despite_a_missing_pack() {
    let store = Store::new();
    let (node, mut client, pack) = source_with_three_packs(&store).await;
    delete_topic(&mut client, "t").await;
    std::fs::remove_file(pack).unwrap();
    let (node, mut client) = start_in(node.stop().await, &store.backup(&[])).await;

    let request = TopicRestore { allows_damaged: true, ..topic_restore_request("copy", None) };
    let copy = restore_topic(&mut client, request).await.unwrap();
    assert_eq!(copy.lost[0].to_string(), "copy-0 (offsets 1 to 1)");
    assert_only_second_record_lost(&mut client, "copy").await;
    assert_eq!(lost_ranges(&mut client).await, ["copy-0 (offsets 1 to 1)"]);

    // After a downgrade, any other internal config key would permanently disable the topic's retention.
    let image = node.node.broker().image();
    let keys: Vec<_> = state::values(&image, "copy").unwrap().keys().map(ToString::to_string).collect();
    assert_eq!(keys, [state::HOLD_UNTIL]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backed_up_cluster_uploads_a_missing_pack_again() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["missing"]).await;
    next_restore_point(&mut client).await;
    let (pack, _) = store.find_pack(&cluster_id(&node), "missing");
    std::fs::remove_file(pack).unwrap();

    poll(async || restore_topic(&mut client, topic_restore_request("copy", None)).await, Result::is_ok)
        .await
        .unwrap();
    assert_eq!(consume(&mut client, "copy", 0).await, "0:missing");

    // Neither the repair nor a restart hides that earlier points are damaged.
    let (node, mut client) = start_in(node.stop().await, &store.backup(&[])).await;
    next_restore_point(&mut client).await;
    assert!(status(&mut client).await.problems[&ProblemKind::PointsDamaged].contains("/packs/"));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_reports_failing_garbage_collection_until_it_recovers() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[("ottla.backup.retention.ms", "1000")], &["a"]).await;
    let restore_plan_path =
        store.0.path().join(format!("backups/{}/restores/0000000000000007", cluster_id(&node)));
    std::fs::create_dir_all(restore_plan_path.parent().unwrap()).unwrap();
    std::fs::write(&restore_plan_path, "corrupt").unwrap();

    let problem = |status: BackupStatus| status.problems.get(&ProblemKind::CollectionFailing).cloned();
    let message = poll(async || problem(status(&mut client).await), Option::is_some).await.unwrap();
    assert!(message.contains(file_name(&restore_plan_path)), "{message}");

    std::fs::remove_file(&restore_plan_path).unwrap();
    poll(async || problem(status(&mut client).await), Option::is_none).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_lists_the_records_of_missing_and_of_corrupt_packs() {
    let store = Store::new();
    let (node, ..) = source_with_three_packs(&store).await;
    let [missing, corrupt] = ["first", "third"].map(|value| store.find_pack(&cluster_id(&node), value).0);
    node.stop().await;
    std::fs::remove_file(&missing).unwrap();
    std::fs::write(&corrupt, vec![0; std::fs::read(&corrupt).unwrap().len()]).unwrap();

    let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_ottla-broker"));
    command.arg0("ottla-tools").args(["backup", "verify"]).kill_on_drop(true);
    command.env("KAFKA_OTTLA_BACKUP_STORE_STORAGE_BACKEND_CLASS", "directory");
    command.env("KAFKA_OTTLA_BACKUP_STORE_STORAGE_ROOT", store.root());
    let output = tokio::time::timeout(TEST_TIMEOUT, command.output()).await.unwrap().unwrap();

    let report = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success());
    for part in [file_name(&missing), file_name(&corrupt), "t-0 (offsets 0 to 0), t-0 (offsets 2 to 2)"] {
        assert!(report.contains(part), "{report}");
    }
}
