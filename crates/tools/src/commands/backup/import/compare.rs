//! `backup compare`: checks an imported cluster and its restored copy against the restore point.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use ottla_backup::import::{ClusterPositions, ImportSelection, changed_settings};
use ottla_backup::protocol::{BackupCall as _, StatusRequest};
use ottla_backup::{BackupError, RestorePointSelector, time};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::source::KafkaSource;
use super::{ImportEndpoints, counted};
use crate::client::Client;
use crate::commands::backup::store::open_location;
use crate::output::Output;
use crate::properties::Properties;

/// JSON output is not limited.
const MAX_PRINTED_DIFFERENCES: usize = 50;
const RETRY_BACKOFF: std::time::Duration = std::time::Duration::from_millis(250);

#[derive(Debug, Args)]
pub(in crate::commands::backup) struct Compare {
    #[command(flatten)]
    endpoints: ImportEndpoints,
    /// Brokers of the restored cluster, separated by commas
    #[arg(long, value_name = "HOST:PORT")]
    target_server: String,
    /// Client properties file for the restored cluster
    #[arg(long, value_name = "FILE")]
    target_config: Option<PathBuf>,
}

impl Compare {
    pub(in crate::commands::backup) async fn run(self, out: Output) -> anyhow::Result<()> {
        let location = open_location(self.endpoints.config.as_deref())?;
        let mut source =
            KafkaSource::connect(self.endpoints.source.client()?, &ImportSelection::default()).await?;
        let repository = location.find(Some(source.cluster_id())).await?;

        let target = self.target_client()?;
        let mut restored_cluster =
            KafkaSource::connect(self.target_client()?, &ImportSelection::default()).await?;
        ensure!(
            restored_cluster.cluster_id() != source.cluster_id(),
            "--target-server is the source: give the address of the restored cluster"
        );
        let status = target.send(&StatusRequest.into_kafka()).await?;
        let status =
            StatusRequest::result_of(&status).context("failed to read the status of --target-server")?;
        let restored = status.restored_point.context("--target-server was not restored from a backup")?;

        let catalog = repository
            .choose(RestorePointSelector { time: Some(restored), allows_partial: true })
            .await?
            .catalog;
        let point = time::format(restored);
        ensure!(
            catalog.id().time == restored,
            "the source's backup has no point of {point}, which was restored"
        );
        let notes = repository.import_notes(&catalog).await?.unwrap_or_default();
        let selection = notes
            .selection
            .as_ref()
            .with_context(|| format!("the restore point of {point} has no import notes"))?;

        source.select(selection)?;
        restored_cluster.select(selection)?;
        let expected = ClusterPositions::of_point(&repository, &catalog).await?;
        let missing = expected
            .missing_in(&read_positions(&restored_cluster, &expected).await.context("the restored cluster")?);
        // The source comes last, so that the result covers as much time as possible.
        let mut late = expected.changes_in(&read_positions(&source, &expected).await.context("the source")?);
        late.extend(changed_settings(&source, &catalog, &notes).await.context("the source")?);

        notes.left_out.iter().for_each(|finding| stderrln!("WARN left out {finding}"));
        out.json(&json!({"point": point, "sourceChanges": late, "missingInTarget": missing}));
        print_differences("Changed on the source", &late, out);
        print_differences("Missing in the restored cluster", &missing, out);
        ensure!(
            late.is_empty(),
            "the source has changed since the restore point of {point}: stop its clients, and apply any \
             changes of configs, ACLs and quotas to the new cluster"
        );
        ensure!(missing.is_empty(), "the restored cluster differs from the restore point of {point}");

        out.text(format_args!(
            "The source has not changed since {point}, and the restored cluster has its {} and {}.",
            counted(expected.partition_count(), "partition"),
            counted(expected.group_count(), "group")
        ));
        Ok(())
    }

    fn target_client(&self) -> anyhow::Result<Client> {
        let mut properties = Properties::from_file(self.target_config.as_deref())?;
        properties.set("bootstrap.servers", &self.target_server);
        Ok(Client::new(&properties)?)
    }
}

/// Retries while a leader is elected or a coordinator loads.
async fn read_positions(
    cluster: &KafkaSource,
    expected: &ClusterPositions,
) -> Result<ClusterPositions, BackupError> {
    let deadline = Instant::now() + cluster.patience();
    loop {
        match ClusterPositions::of_cluster(cluster, expected).await {
            Err(BackupError::Unavailable(_)) if Instant::now() < deadline => sleep(RETRY_BACKOFF).await,
            positions => return positions,
        }
    }
}

fn print_differences(label: &str, differences: &[String], out: Output) {
    for difference in differences.iter().take(MAX_PRINTED_DIFFERENCES) {
        out.text(format_args!("{label}: {difference}"));
    }
    if let Some(omitted @ 1..) = differences.len().checked_sub(MAX_PRINTED_DIFFERENCES) {
        out.text(format_args!("{label}: {omitted} more; see -o json"));
    }
}
