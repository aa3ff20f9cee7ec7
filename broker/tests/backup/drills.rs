//! Restore drills (`backup verify`), which test a backup by starting a temporary broker from it and reading
//! records. A pack is a backup object that contains record batches.

use tokio::process::Command;

use super::*;

/// Runs a drill as the operator's Job does. Returns its output, or its last error line.
async fn drill(store: &Store, directory: &Path) -> Result<String, String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ottla-broker"));
    command.arg0("ottla-tools").args(["backup", "verify"]).kill_on_drop(true);
    command.env("KAFKA_OTTLA_BACKUP_STORE_STORAGE_BACKEND_CLASS", "directory");
    command.env("KAFKA_OTTLA_BACKUP_STORE_STORAGE_ROOT", store.root());
    command.env("OTTLA_DRILL_DIRECTORY", directory);
    // In a broker's container, the drill's broker must not inherit this.
    command.env("KAFKA_OTTLA_BACKUP_ENABLE", "true");

    let output = tokio::time::timeout(3 * TEST_TIMEOUT, command.output()).await.unwrap().unwrap();
    if output.status.success() {
        return Ok(String::from_utf8(output.stdout).unwrap());
    }
    Err(String::from_utf8(output.stderr).unwrap().lines().last().unwrap().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_reads_records_and_groups_from_a_broker_and_cleans_up() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a", "b"]).await;
    client.create_topic("empty", 2, &[]).await;
    commit_offset(&mut client, "t", 1).await;
    destroy(node).await;

    let directory = tempdir().unwrap();
    let output = drill(&store, directory.path()).await.unwrap();
    assert!(
        output.contains("restored 3 partitions and 1 group, and served records of 1 partition"),
        "{output}"
    );
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);

    assert_fails(drill(&store, &directory.path().join("absent")).await, "failed to create a directory");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drill_reports_a_corrupt_or_missing_pack() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[HOURLY_BACKUPS], &["damaged"]).await;
    create_restore_point(&mut client).await;
    let id = node.node.broker().image().cluster_id.to_string();
    node.stop().await;
    let (pack, _) = store.find_pack(&id, "damaged");
    let directory = tempdir().unwrap();

    std::fs::write(&pack, "truncated").unwrap();
    assert_fails(drill(&store, directory.path()).await, file_name(&pack));

    std::fs::remove_file(&pack).unwrap();
    assert_fails(drill(&store, directory.path()).await, file_name(&pack));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_temporary_broker_reads_from_the_store_without_writing_to_it() {
    let store = Store::new();
    let id = destroy(store.start_source(&[], &["a"]).await.0).await;
    let settings = store.restore(&[("ottla.restore.drill", "true")]);

    let (node, mut client) = start(&settings).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:a");
    assert_eq!(status(&mut client).await.downloading, ["t"]);
    assert!(!store.0.path().join(format!("backups/{id}/restores")).exists());
    node.stop().await;

    assert_start_fails(&tempdir().unwrap(), &store.backup(&settings), "only for a temporary broker").await;
}
