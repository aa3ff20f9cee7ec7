//! The backup commands that read the object store directly. A restore point is a consistent snapshot in the
//! backup, and a drill is a test restore into a temporary broker.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use ottla_backup::import::{AclEnforcement, ImportNotes};
use ottla_backup::restore::{RestoreOptions, RestorePlan, VerifyOptions, verify};
use ottla_backup::{
    BackupError, BackupLocation, Catalog, Repository, RestorePointSelector, SelectedRestorePoint, TimeStep,
    time,
};
use ottla_config::{BACKUP_STORE_PREFIX, Config, RESTORE_STORE_PREFIX, Sources, keys};
use serde_json::json;

use super::drill;
use super::drill_broker::DrillSource;
use super::{RestorePointOptions, size};
use crate::output::{Output, or, plural};
use crate::properties::Properties;
use crate::signals::Signals;

const PROGRESS_SECONDS: u64 = 5;
/// The maximum number of gaps or clock resets in text output. JSON output is not limited.
const MAX_PRINTED_INTERVALS: usize = 20;

#[derive(Debug, Args)]
pub(super) struct StoreOptions {
    /// Properties file with ottla.backup.store.*, such as a broker's. KAFKA_* variables take precedence
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Read the store in ottla.restore.store.* instead
    #[arg(long)]
    restore_store: bool,
    /// The cluster whose backup to read, if the store has several
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct Verify {
    #[command(flatten)]
    store: StoreOptions,
    #[command(flatten)]
    point: RestorePointOptions,
    /// Read about this many bytes, from the end of each partition, instead of everything
    #[arg(long, value_name = "BYTES")]
    max_bytes: Option<u64>,
    /// Also restore the point into a temporary broker with its files in this directory, and read from it
    #[arg(long, value_name = "DIR", env = "OTTLA_DRILL_DIRECTORY")]
    drill_directory: Option<PathBuf>,
}

struct OpenedStore {
    location: BackupLocation,
    /// The object store's properties, without their prefix.
    properties: BTreeMap<String, String>,
}

/// A restore point that passed verification.
struct VerifiedRestorePoint {
    plan: RestorePlan,
    bytes_read: u64,
    warnings: Vec<String>,
}

/// Opens the store in a properties file or in the environment.
pub(super) fn open_location(config: Option<&Path>) -> anyhow::Result<BackupLocation> {
    let options = StoreOptions { config: config.map(Path::to_owned), restore_store: false, cluster_id: None };
    Ok(options.open()?.location)
}

impl StoreOptions {
    /// Loads only the object store's properties, so that a broker's config file also works on another host.
    fn open(&self) -> anyhow::Result<OpenedStore> {
        let is_needed = |key: &str| {
            [BACKUP_STORE_PREFIX, RESTORE_STORE_PREFIX, "config.providers"]
                .iter()
                .any(|prefix| key.starts_with(prefix))
        };
        let variable = |key: &str| format!("KAFKA_{}", key.to_uppercase().replace('.', "_"));
        let mut properties = Properties::from_file(self.config.as_deref())?.0;
        for warning in properties.keys().filter_map(|key| unknown_property_warning(key)) {
            stderrln!("WARN {warning}");
        }
        properties.retain(|key, _| is_needed(key) && std::env::var_os(variable(key)).is_none());

        let environment = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let environment = environment.filter(|(name, _)| {
            let key = name.strip_prefix("KAFKA_CFG_").or(name.strip_prefix("KAFKA_"));
            let is_referenced = properties.values().any(|value| value.contains(name.as_str()));
            is_referenced || key.is_none_or(|key| is_needed(&key.to_lowercase().replace('_', ".")))
        });
        let environment = environment.collect();

        let host_name = "localhost".to_owned();
        let sources = Sources {
            overrides: properties.into_iter().collect(),
            environment,
            host_name,
            ..Sources::default()
        };
        let config = Config::load(&sources)?.config;

        let backup = config.backup.store.0;
        let restore = config.restore.store.0;
        let (prefix, properties) = if self.restore_store || (backup.is_empty() && !restore.is_empty()) {
            (RESTORE_STORE_PREFIX, restore)
        } else {
            (BACKUP_STORE_PREFIX, backup)
        };
        ensure!(
            !properties.is_empty(),
            "no store is configured: pass --config with a file that sets {prefix}*"
        );

        let (location, warnings) = BackupLocation::open(prefix, &properties)?;
        for warning in warnings.iter() {
            stderrln!("WARN {warning}");
        }
        Ok(OpenedStore { location, properties })
    }
}

/// A misspelled prefix would silently put the backup into the bucket's root.
fn unknown_property_warning(key: &str) -> Option<String> {
    let has_prefix = [BACKUP_STORE_PREFIX, RESTORE_STORE_PREFIX].iter().any(|prefix| key.starts_with(prefix));
    let is_known = has_prefix || keys::broker(key).is_some();
    let is_store_property =
        ["ottla.", "storage.", "s3.", "gcs.", "azure.", "key."].iter().any(|it| key.starts_with(it));
    (is_store_property && !is_known).then(|| {
        format!("{key} is unknown, and is ignored. The store's properties start with {BACKUP_STORE_PREFIX}")
    })
}

pub(super) async fn list(options: &StoreOptions, out: Output) -> anyhow::Result<()> {
    let location = options.open()?.location;
    let mut clusters = location.clusters().await?;
    if clusters.is_empty() || options.cluster_id.is_some() {
        clusters = vec![location.find(options.cluster_id.as_deref()).await?.cluster_id().to_owned()];
    }

    let mut result = Ok(());
    for id in clusters {
        // A corrupt backup must not prevent listing the others.
        let described = describe(&location.repository(&id), out).await;
        result = result.and(described.map_err(|error| anyhow!("cluster {id}: {error}")));
    }
    result
}

async fn describe(repository: &Repository, out: Output) -> Result<(), BackupError> {
    let catalog = repository.newest_catalog().await?;
    let parent = repository.parent().await?;
    let id = repository.cluster_id();
    let oldest = repository.window_start(&catalog).await?.map(time::format);
    let newest = catalog.last_complete.map(|point| time::format(point.time));
    let plans: Vec<_> =
        repository.restore_plan_ids().await?.into_iter().map(|plan| repository.plan_key(plan)).collect();
    let damage = repository.damage().await?;
    let first_intact =
        damage.as_ref().and_then(|damage| damage.first_intact).map(|point| time::format(point.time));
    let import_notes = repository.import_notes(&catalog).await?;
    let gaps = repository.gaps().await?;
    let resets = repository.clock_resets().await?;
    let deleted = catalog.deleted.iter().map(|topic| (&topic.name, time::format(topic.last_point.time)));

    let line = |label: &str, value: &dyn std::fmt::Display| out.text(format_args!("  {label:<20} {value}"));
    out.text(format_args!("Cluster {id}"));
    for parent in parent.iter() {
        line("Restored from:", parent);
    }
    line("Oldest point:", &or(oldest.as_ref(), "none"));
    line("Newest point:", &or(newest.as_ref(), "none"));
    catalog.problem().iter().for_each(|problem| {
        line("Later partial point:", &format_args!("{}: {problem}", time::format(catalog.id().time)));
    });
    for (label, text) in import_notes.iter().flat_map(describe_import) {
        line(label, &text);
    }
    for damage in damage.iter() {
        line("Damage:", damage);
    }
    for gap in describe_intervals(&gaps).iter() {
        line("Gap:", gap);
    }
    for reset in describe_intervals(&resets).iter() {
        line("Clock set back:", reset);
    }
    line("Topics:", &format_args!("{} ({})", catalog.topics().len(), size(catalog.bytes())));
    deleted.clone().for_each(|(name, at)| line("Deleted topic:", &format_args!("{name}, last seen at {at}")));
    for plan in plans.iter() {
        line("Unfinished restore:", plan);
    }

    out.json(&json!({
        "clusterId": id, "restoredFrom": parent, "oldestPoint": oldest, "newestPoint": newest,
        "problem": catalog.problem(), "topics": catalog.topics().collect::<Vec<_>>(), "bytes": catalog.bytes(),
        "deletedTopics": deleted.map(|(name, at)| json!({"name": name, "lastPoint": at})).collect::<Vec<_>>(),
        "unfinishedRestores": plans, "gaps": intervals_json(&gaps), "clockResets": intervals_json(&resets),
        "damage": damage.map(|damage| damage.cause), "firstIntactPoint": first_intact,
        "import": import_notes.map(|notes| import_json(&notes, &catalog)),
    }));
    Ok(())
}

/// Whether the newest complete point can split a transaction.
fn may_split_transactions(notes: &ImportNotes, catalog: &Catalog) -> bool {
    catalog.last_complete != notes.last_atomic_point
}

fn describe_import(notes: &ImportNotes) -> Vec<(&'static str, String)> {
    let access = if notes.has_no_authorizer { "no authorizer" } else { "ACLs" };
    let mut lines = vec![("Imported from:", format!("a Kafka cluster with {access}"))];
    if let Some(split) = notes.last_split_point {
        let atomic = match notes.last_atomic_point {
            Some(atomic) if atomic > split => "Later points split none".to_owned(),
            Some(atomic) => format!("The last point that splits none is {}", time::format(atomic.time)),
            None => "No point is known to split none".to_owned(),
        };
        let split = time::format(split.time);
        lines.push(("Transactions:", format!("the points up to {split} can split a transaction. {atomic}")));
    }

    lines.extend(notes.expiry_warning().map(|warning| ("Expired unread:", warning)));
    lines.extend(notes.divergence_warning().map(|warning| ("Lost by the source:", warning)));
    lines.extend(notes.left_out.iter().map(|finding| ("Left out:", finding.clone())));
    lines
}

fn import_json(notes: &ImportNotes, catalog: &Catalog) -> serde_json::Value {
    json!({
        "maySplitTransactions": may_split_transactions(notes, catalog),
        "lastAtomicPoint": notes.last_atomic_point.map(|point| time::format(point.time)),
        "lastSplitPoint": notes.last_split_point.map(|point| time::format(point.time)),
        "hasNoAuthorizer": notes.has_no_authorizer, "leftOut": notes.left_out,
        "expiredOffsets": notes.expired_offsets, "divergedOffsets": notes.later.diverged_offsets,
        "diverged": notes.later.diverged.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "expired": notes.expired.iter().map(ToString::to_string).collect::<Vec<_>>(),
    })
}

fn describe_intervals(intervals: &[TimeStep]) -> Vec<String> {
    let omitted = intervals.len().saturating_sub(MAX_PRINTED_INTERVALS);
    let summary = (omitted > 0).then(|| format!("{omitted} more before these; see -o json"));
    let describe =
        |step: &TimeStep| format!("from {} to {}", time::format(step.from), time::format(step.to.time));
    summary.into_iter().chain(intervals.iter().skip(omitted).map(describe)).collect()
}

fn intervals_json(intervals: &[TimeStep]) -> serde_json::Value {
    intervals
        .iter()
        .map(|step| json!({"from": time::format(step.from), "to": time::format(step.to.time)}))
        .collect()
}

impl Verify {
    pub(super) async fn run(self, out: Output) -> anyhow::Result<()> {
        let store = self.store.open()?;
        let repository = store.location.find(self.store.cluster_id.as_deref()).await?;
        let restore_point = self.point.choice();

        let Some(directory) = &self.drill_directory else {
            self.check(&repository, restore_point).await?.print(repository.cluster_id(), out);
            return Ok(());
        };
        let source = DrillSource {
            store_properties: &store.properties,
            cluster_id: repository.cluster_id(),
            restore_point,
        };
        // A signal must not leave the broker running.
        Signals::catch()?.interruptible(self.check_with_broker(&repository, directory, &source, out)).await
    }

    /// Runs the drill before verifying the objects, so that only one process at a time has the backup index
    /// in memory.
    async fn check_with_broker(
        &self,
        repository: &Repository,
        directory: &Path,
        source: &DrillSource<'_>,
        out: Output,
    ) -> anyhow::Result<()> {
        let drill_report = drill::run(directory, source).await;
        let time =
            source.restore_point.time.or(drill_report.as_ref().ok().map(|report| report.restore_point_time));

        // Verify even if the drill failed: if corruption was the cause, this error names the corrupt objects.
        let verified = self.check(repository, RestorePointSelector { time, ..source.restore_point }).await?;
        let drill_report = drill_report.context("failed to read the backup through a temporary broker")?;
        // If `--time` is very recent, a newer matching restore point may have been created during the drill.
        ensure!(
            drill_report.restore_point_time == verified.plan.point.time,
            "a newer point matches --time now: try again"
        );
        drill_report.compare(&verified.plan.topics)?;

        out.text(drill_report.summary());
        verified.print(repository.cluster_id(), out);
        Ok(())
    }

    async fn check(
        &self,
        repository: &Repository,
        point: RestorePointSelector,
    ) -> anyhow::Result<VerifiedRestorePoint> {
        let SelectedRestorePoint { catalog, mut warnings } = repository.choose(point).await?;
        warnings.extend(repository.check_imported_point(catalog.id(), AclEnforcement::Waived, true).await?);
        let restore_options =
            RestoreOptions { now: catalog.id().time, retention_hold_ms: 0, allows_damaged: false };
        let (plan, planning_error) = match repository.plan_cluster(&catalog, restore_options).await {
            // Planning stops at the first corrupt object. Plan again, skipping corruption, so that
            // verification reports every corrupt object.
            Err(error @ BackupError::Damaged(_)) => {
                let restore_options = RestoreOptions { allows_damaged: true, ..restore_options };
                (repository.plan_cluster(&catalog, restore_options).await?, Some(error))
            }
            plan => (plan?, None),
        };
        drop(catalog);

        let started_at = Instant::now();
        let last_reported_period = AtomicU64::new(0);
        let progress = |read, total| {
            let period = started_at.elapsed().as_secs() / PROGRESS_SECONDS;
            if last_reported_period.swap(period, Ordering::Relaxed) < period {
                stderrln!("Read {} of {}", size(read), size(total));
            }
        };
        let options = VerifyOptions { max_bytes: self.max_bytes.unwrap_or(u64::MAX), progress: &progress };
        let bytes_read = verify(repository, &plan, options).await?;
        planning_error.map_or(Ok(()), Err)?;
        Ok(VerifiedRestorePoint { plan, bytes_read, warnings })
    }
}

impl VerifiedRestorePoint {
    fn print(self, id: &str, out: Output) {
        let Self { plan, bytes_read: read, warnings } = self;
        let point = time::format(plan.point.time);
        let topics = plan.topics.len();
        let bytes = plan.bytes();
        for warning in warnings.iter() {
            out.warning(format_args!("Warning: {warning}."));
        }

        out.json(
            &json!({"clusterId": id, "point": point, "topics": topics, "bytes": bytes, "bytesRead": read}),
        );
        let content = format!("{topics} topic{}, read {} of {}", plural(topics), size(read), size(bytes));
        out.text(format_args!("Found no damage in the restore point of {point}: {content}."));
    }
}
