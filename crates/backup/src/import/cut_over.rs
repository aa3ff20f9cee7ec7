//! Waits for the last point of a move: one that equals a source which its clients have left.
//!
//! It follows the points of a running agent, and otherwise runs one itself. Either way it compares the source
//! with what it has read back from the store.

use std::collections::BTreeSet;

use futures::StreamExt;
use ottla_common::clock::Millis;
use ottla_wire::Str;

use super::agent::{ImportAgent, ImportSettings, ImportStep};
use super::lease::LeaseWatch;
use super::notes::{ImportNotes, ImportSelection};
use super::positions::{ClientActivity, ClusterPositions};
use super::source::SourceCluster;
use super::topics::stored_names;
use crate::catalog::{Catalog, PointId};
use crate::coordinator::BackupSettings;
use crate::error::BackupError;
use crate::repository::Repository;

/// Only decides which pauses are recorded as clock jumps, because a cut-over collects no garbage.
const RETENTION_MS: i64 = 7 * 86_400_000;
/// The clients must not wait for an agent with a longer interval, so the cut-over takes over from it.
const MAX_AWAITED_INTERVAL_MS: i64 = 5000;

/// The last step of an import.
pub struct CutOver {
    repository: Repository,
    settings: ImportSettings,
    quiet_ms: i64,
    /// The newest point, with its notes and its positions.
    catalog: Catalog,
    notes: ImportNotes,
    stored: ClusterPositions,
    lease: LeaseWatch,
    agent: Option<ImportAgent>,
    quiet: Option<QuietSource>,
}

/// The result of one check.
#[derive(Debug)]
pub enum CutOverStep {
    /// The reason to check again.
    Waiting(String),
    /// The point equals the source.
    Finished {
        /// The point to restore.
        point: PointId,
        /// The notes on it.
        notes: Box<ImportNotes>,
        /// Its end offsets and group offsets.
        positions: ClusterPositions,
        /// The groups that still have members.
        active_groups: Vec<Str>,
    },
}

/// The source's positions since they last changed.
struct QuietSource {
    positions: ClusterPositions,
    since: Millis,
    /// The newest point at that time.
    last_sequence: u64,
}

impl CutOver {
    /// Loads the newest point. The source must not change for `quiet_ms`.
    ///
    /// # Errors
    /// The store failed, or has no import of this cluster.
    pub async fn load(repository: Repository, quiet_ms: i64, buffer_bytes: u64) -> Result<Self, BackupError> {
        let catalog = repository.newest_catalog().await?;
        let notes = repository.import_notes(&catalog).await?.unwrap_or_default();
        let Some(selection) = notes.selection.clone() else {
            return Err(BackupError::Refused(format!(
                "{} has no current import of cluster {}: run backup import first",
                repository.location.name, repository.cluster_id
            )));
        };

        let backup = BackupSettings::new(catalog.header.interval_ms, RETENTION_MS);
        Ok(Self {
            stored: ClusterPositions::of_point(&repository, &catalog).await?,
            repository,
            settings: ImportSettings { backup, selection, buffer_bytes },
            quiet_ms,
            catalog,
            notes,
            lease: LeaseWatch::default(),
            agent: None,
            quiet: None,
        })
    }

    /// The topics and groups of the import. The source must select the same.
    pub fn selection(&self) -> &ImportSelection {
        &self.settings.selection
    }

    /// Brings the backup up to date, and compares it with the source.
    ///
    /// # Errors
    /// The store or the source failed. The call can be repeated.
    pub async fn step(&mut self, source: &dyn SourceCluster) -> Result<CutOverStep, BackupError> {
        self.read_new_points().await?;
        if self.point_problem().is_some() {
            self.create_point_unless_agent_runs(source).await?;
        }

        let (positions, activity) = ClusterPositions::read(source, &self.stored).await?;
        let mut reason = self.source_problem(positions, &activity, source.monotonic());
        reason = reason.or_else(|| self.point_problem());
        if reason.is_none() {
            let changes = changed_settings(source, &self.catalog, &self.notes).await?;
            reason = changes.first().map(|change| format!("the newest point lacks {change}"));
            if reason.is_some() {
                self.create_point_unless_agent_runs(source).await?;
            }
        }

        if let Some(reason) = reason {
            return Ok(CutOverStep::Waiting(reason));
        }

        self.repository.record_end_of_writes(&self.catalog).await?;
        Ok(CutOverStep::Finished {
            point: self.catalog.id(),
            notes: Box::new(self.notes.clone()),
            positions: self.stored.clone(),
            active_groups: activity.active_groups,
        })
    }

    /// Lets the next agent start at once, if this command has run one.
    ///
    /// # Errors
    /// The store failed.
    pub async fn release(self) -> Result<(), BackupError> {
        match self.agent {
            Some(agent) => agent.release().await,
            None => Ok(()),
        }
    }

    async fn read_new_points(&mut self) -> Result<(), BackupError> {
        let known = self.catalog.id().sequence;
        let last = self.repository.last_sequence(known).await?;
        if last == known && self.notes.selection.is_some() {
            return Ok(());
        }

        // The lost notes make the next call repeat whatever fails here.
        self.notes = ImportNotes::default();
        let mut points = self.repository.read_next_points(known..last);
        while let Some(point) = points.next().await {
            self.catalog.apply(&point?)?;
        }
        self.stored = ClusterPositions::of_point(&self.repository, &self.catalog).await?;
        self.notes = self.repository.read_import_notes(&self.catalog.header).await?;
        Ok(())
    }

    async fn create_point_unless_agent_runs(
        &mut self,
        source: &dyn SourceCluster,
    ) -> Result<(), BackupError> {
        let is_too_slow = self.catalog.header.interval_ms > MAX_AWAITED_INTERVAL_MS;
        if self.agent.is_none()
            && !is_too_slow
            && self.lease.is_held(&self.repository, source, &self.catalog.header, &self.notes).await?
        {
            return Ok(());
        }

        let new_agent = || ImportAgent::new(self.repository.clone(), self.settings.clone(), source.nonce());
        let agent = self.agent.get_or_insert_with(new_agent);
        agent.ignores_lease = is_too_slow;
        match agent.create_point(source).await? {
            ImportStep::Fenced => self.agent = None,
            ImportStep::Published(_) | ImportStep::AwaitingLease => {}
        }
        self.read_new_points().await
    }

    fn source_problem(
        &mut self,
        positions: ClusterPositions,
        activity: &ClientActivity,
        now: Millis,
    ) -> Option<String> {
        let change = self.quiet.as_ref().and_then(|quiet| quiet.positions.changes_in(&positions).pop());
        if change.is_some() || activity.open_transaction.is_some() {
            self.quiet = None;
        }
        let last_sequence = self.catalog.id().sequence;
        let quiet = self.quiet.get_or_insert(QuietSource { positions, since: now, last_sequence });

        if let Some(change) = change {
            return Some(format!("the source still changes: {change}"));
        }
        if let Some(place) = &activity.open_transaction {
            return Some(format!("{place} has an open transaction"));
        }
        (now.since(quiet.since) < self.quiet_ms)
            .then(|| format!("the source has not been quiet for {} ms yet", self.quiet_ms))
    }

    /// Why the newest point is not the last one.
    fn point_problem(&self) -> Option<String> {
        let id = self.catalog.id();
        if let Some(problem) = self.catalog.problem() {
            return Some(format!("the newest point is partial: {problem}"));
        }
        let Some(quiet) = self.quiet.as_ref().filter(|quiet| quiet.last_sequence < id.sequence) else {
            return Some("the backup has no point of the quiet source yet".to_owned());
        };
        if let Some(change) = self.stored.changes_in(&quiet.positions).pop() {
            return Some(format!("the source differs from the newest point: {change}"));
        }
        (self.notes.last_atomic_point != Some(id))
            .then(|| "the newest point can split a transaction".to_owned())
    }
}

/// Describes how the source's topic configs, ACLs and quotas differ from those in a point.
///
/// # Errors
/// The source is not available.
pub async fn changed_settings(
    source: &dyn SourceCluster,
    catalog: &Catalog,
    notes: &ImportNotes,
) -> Result<Vec<String>, BackupError> {
    // The comparison of the positions reports deleted topics.
    let existing = source.topics(&BTreeSet::new()).await?;
    let names: Vec<_> =
        stored_names(catalog).into_iter().filter(|name| existing.contains_key(name)).collect();

    let mut changes = Vec::new();
    for (name, config) in source.configs(&names).await? {
        if catalog.topics.get(&*name).map(|topic| &topic.configs) != Some(&config?.values) {
            changes.push(format!("a config change of topic {name}"));
        }
    }

    let access = source.access().await?;
    let is_current = access.records.iter().eq(catalog.metadata_records())
        && access.has_no_authorizer == notes.has_no_authorizer
        && access.lacks_denials == notes.lacks_denials;
    changes.extend((!is_current).then(|| "a change of the ACLs or quotas".to_owned()));
    Ok(changes)
}
