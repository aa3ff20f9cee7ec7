//! `backup cut-over`: the last restore point of an imported cluster.

use std::time::Duration;

use anyhow::{anyhow, bail};
use clap::{Args, value_parser};
use ottla_backup::import::{CutOver, CutOverStep, ImportSelection};
use ottla_backup::{BackupError, time};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::source::KafkaSource;
use super::{DEFAULT_BUFFER_BYTES, ImportEndpoints, ThreadedStore, counted};
use crate::output::{Output, joined};
use crate::signals::Signals;

const CHECK_PAUSE: Duration = Duration::from_millis(250);
const REPORT_PERIOD: Duration = Duration::from_secs(2);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const NO_RESPONSE: &str = "the source or the store did not respond";

#[derive(Debug, Args)]
pub(in crate::commands::backup) struct CutOverCommand {
    #[command(flatten)]
    endpoints: ImportEndpoints,
    /// How long the end offsets and the group offsets must stay the same
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = value_parser!(i64).range(0..))]
    quiet_ms: i64,
    /// Fail if there is no last point after this time
    #[arg(long, value_name = "MS", default_value_t = 600_000)]
    timeout_ms: u32,
}

impl CutOverCommand {
    pub(in crate::commands::backup) async fn run(self, out: Output) -> anyhow::Result<()> {
        let store = ThreadedStore::open(&self.endpoints)?;
        let deadline = Instant::now() + Duration::from_millis(self.timeout_ms.into());
        let loaded = timeout_at(deadline, self.load(&store)).await;
        let (source, mut cut_over) = loaded.map_err(|_| self.timeout_error(NO_RESPONSE))??;

        let result = Signals::catch()?.interruptible(self.wait(&mut cut_over, &source, deadline, out)).await;
        // After a failure, the next agent only has to wait for the lease.
        drop(timeout(RELEASE_TIMEOUT, cut_over.release()).await);
        result
    }

    async fn load(&self, store: &ThreadedStore) -> anyhow::Result<(KafkaSource, CutOver)> {
        let mut source =
            KafkaSource::connect(self.endpoints.source.client()?, &ImportSelection::default()).await?;
        let cut_over = CutOver::load(store.repository(&source), self.quiet_ms, DEFAULT_BUFFER_BYTES).await?;
        source.select(cut_over.selection())?;
        source.check_selection().await?;
        Ok((source, cut_over))
    }

    async fn wait(
        &self,
        cut_over: &mut CutOver,
        source: &KafkaSource,
        deadline: Instant,
        out: Output,
    ) -> anyhow::Result<()> {
        let mut reason = NO_RESPONSE.to_owned();
        let mut reported_at: Option<Instant> = None;
        while let Ok(step) = timeout_at(deadline, cut_over.step(source)).await {
            reason = match step {
                Ok(CutOverStep::Waiting(reason)) | Err(BackupError::Unavailable(reason)) => reason,
                Err(error) => bail!(error),
                Ok(finished) => {
                    print_last_point(source.cluster_id(), finished, out);
                    return Ok(());
                }
            };

            if reported_at.is_none_or(|at| at.elapsed() >= REPORT_PERIOD) {
                stderrln!("Waiting: {reason}");
                reported_at = Some(Instant::now());
            }
            sleep(CHECK_PAUSE).await;
        }
        Err(self.timeout_error(&reason))
    }

    fn timeout_error(&self, reason: &str) -> anyhow::Error {
        anyhow!(
            "there is no last restore point after {} ms, so do not move the clients: {reason}",
            self.timeout_ms
        )
    }
}

fn print_last_point(cluster_id: &str, step: CutOverStep, out: Output) {
    let CutOverStep::Finished { point, notes, positions, active_groups } = step else { return };
    notes.left_out.iter().for_each(|finding| stderrln!("WARN left out {finding}"));
    if !active_groups.is_empty() {
        stderrln!("WARN these groups still have members on the source: {}", joined(&active_groups, ", "));
    }

    let point = time::format(point.time);
    out.json(&json!({
        "clusterId": cluster_id, "point": point, "partitions": positions.partition_count(),
        "groups": positions.group_count(), "hasNoAuthorizer": notes.has_no_authorizer,
    }));
    out.text(format_args!(
        "The source is quiet, and the restore point of {point} has the same offsets for {} and {}.\n\
         Restore it with ottla.restore.cluster.id={cluster_id} and ottla.restore.time={point}",
        counted(positions.partition_count(), "partition"),
        counted(positions.group_count(), "group")
    ));
}
