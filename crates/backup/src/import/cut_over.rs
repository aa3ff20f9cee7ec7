//! Waits for the last point of a move: one that equals a source which its clients have left. For a wave, only
//! its topics count.
//!
//! It follows the points of a running agent, and otherwise runs one itself. Either way it compares the source
//! with what it has read back from the store.

use std::collections::BTreeSet;

use futures::StreamExt;
use ottla_common::clock::Millis;

use super::acls::AclSet;
use super::agent::{ImportAgent, ImportSettings, ImportStep};
use super::lease::LeaseWatch;
use super::notes::{ImportNotes, ImportSelection};
use super::positions::{ClientActivity, ClusterPositions, TopicFilter};
use super::source::{SourceAccess, SourceCluster};
use super::topics::{examples, stored_names};
use super::wave::Wave;
use crate::catalog::{Catalog, PointId};
use crate::coordinator::BackupSettings;
use crate::error::BackupError;
use crate::repository::Repository;
use crate::state::FinishedCommits;

/// Only decides which pauses are recorded as clock jumps, because a cut-over collects no garbage.
const RETENTION_MS: i64 = 7 * 86_400_000;
/// The clients must not wait for an agent with a longer interval, so the cut-over takes over from it.
const MAX_AWAITED_INTERVAL_MS: i64 = 5000;

/// Selects the topics of a wave.
type WaveSelection = Box<dyn Fn(&str) -> bool + Sync>;

/// The last step of an import.
pub struct CutOver {
    repository: Repository,
    settings: ImportSettings,
    quiet_ms: i64,
    /// `None` for the whole cluster.
    wave: Option<WaveSelection>,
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
    Finished(Box<LastPoint>),
}

/// What moves.
#[derive(Debug)]
pub struct LastPoint {
    /// The point to restore.
    pub point: PointId,
    /// The notes on it.
    pub notes: ImportNotes,
    /// The end offsets and group offsets of the topics that move.
    pub positions: ClusterPositions,
    /// The commits that clients may repeat.
    pub commits: FinishedCommits,
    /// `None` if the whole cluster moves.
    pub wave: Option<Wave>,
    /// What the user has to know before the clients move.
    pub warnings: Vec<String>,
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
            wave: None,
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

    /// Makes this the cut-over of a wave.
    ///
    /// # Errors
    /// The import has no such topic.
    pub fn select_wave(&mut self, is_selected: WaveSelection) -> Result<(), BackupError> {
        if !self.stored.topic_names().iter().any(|name| is_selected(name)) {
            return Err(BackupError::Refused("the import has none of the selected topics: check the pattern, or wait until the agent has copied new topics".to_owned()));
        }
        self.wave = Some(is_selected);
        Ok(())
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
        if let Err(reason) = self.compare_positions(source).await? {
            return Ok(CutOverStep::Waiting(reason));
        }

        let mut changes = changed_configs(source, &self.catalog, self.filter()).await?;
        changes.extend(changed_access(&source.access().await?, &self.catalog, &self.notes));
        if let Some(change) = changes.first() {
            self.create_point_unless_agent_runs(source).await?;
            return Ok(CutOverStep::Waiting(format!("the newest point lacks {change}")));
        }

        // A commit counts only if the source is still quiet afterward, so that the point has its records.
        let mut last = self.preview(source).await?;
        match self.compare_positions(source).await? {
            Ok(activity) => last.warnings.extend(active_groups_warning(&activity)),
            Err(reason) => return Ok(CutOverStep::Waiting(reason)),
        }
        self.record(&mut last).await?;
        Ok(CutOverStep::Finished(Box::new(last)))
    }

    /// What would move as of the newest point. The clients may still be running.
    ///
    /// # Errors
    /// The store or the source failed.
    pub async fn preview(&self, source: &dyn SourceCluster) -> Result<LastPoint, BackupError> {
        let point = self.catalog.id();
        let positions = self.stored.restricted_to(self.filter());
        let mut transactions = source.transactions().await?;

        let mut warnings = Vec::from_iter(self.notes.loss_warnings());
        let (wave, commits) = if self.wave.is_some() {
            let wave = Wave::find(source, (point, &positions), &mut transactions).await?;
            warnings.extend(wave.shared_group_warnings(&self.stored, &self.repository.waves().await?));
            warnings.extend(wave.pattern_warning(&AclSet::of_encoded(self.catalog.metadata_records())));
            let commits = wave.commits.clone();
            (Some(wave), commits)
        } else {
            (None, transactions.take_commits(|_, _| true))
        };

        let left_out = self.notes.left_out.iter().chain(&transactions.left_out);
        warnings.extend(left_out.map(|finding| format!("left out {finding}")));
        Ok(LastPoint { point, notes: self.notes.clone(), positions, commits, wave, warnings })
    }

    async fn record(&self, last: &mut LastPoint) -> Result<(), BackupError> {
        if let Some(wave) = &mut last.wave {
            return self.repository.add_wave(wave).await;
        }
        self.repository.record_commits(&self.catalog, last.commits.clone()).await?;
        self.repository.record_end_of_writes(&self.catalog).await
    }

    fn filter(&self) -> TopicFilter<'_> {
        self.wave.as_deref().unwrap_or(&|_| true)
    }

    /// The inner error is the reason to wait.
    async fn compare_positions(
        &mut self,
        source: &dyn SourceCluster,
    ) -> Result<Result<ClientActivity, String>, BackupError> {
        let expected = self.stored.restricted_to(self.filter());
        let (positions, activity) = ClusterPositions::read(source, &expected, self.filter()).await?;
        let reason = self.source_problem(positions, &activity, source.monotonic());
        Ok(reason.or_else(|| self.point_problem()).map_or(Ok(activity), Err))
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
        if change.is_some() || activity.unfinished.is_some() {
            self.quiet = None;
        }
        let last_sequence = self.catalog.id().sequence;
        let quiet = self.quiet.get_or_insert(QuietSource { positions, since: now, last_sequence });

        if let Some(change) = change {
            return Some(format!("the source still changes: {change}"));
        }
        if activity.unfinished.is_some() {
            return activity.unfinished.clone();
        }
        (now.since(quiet.since) < self.quiet_ms)
            .then(|| format!("the source has not been quiet for {} ms yet", self.quiet_ms))
    }

    /// A wave does not wait for other topics. Its groups and ACLs are compared with the source anyway.
    fn is_wave_copied(&self) -> bool {
        let Some(is_selected) = self.wave.as_ref().filter(|_| self.notes.selection.is_some()) else {
            return false;
        };
        let mut topics = self.catalog.topics.iter().filter(|(name, _)| is_selected(name));
        topics.all(|(_, topic)| self.notes.behind.range(topic.keys()).next().is_none())
    }

    /// Why the newest point is not the last one.
    fn point_problem(&self) -> Option<String> {
        let id = self.catalog.id();
        if let Some(problem) = self.catalog.problem().filter(|_| !self.is_wave_copied()) {
            return Some(format!("the newest point is partial: {problem}"));
        }
        let Some(quiet) = self.quiet.as_ref().filter(|quiet| quiet.last_sequence < id.sequence) else {
            return Some("the backup has no point of the quiet source yet".to_owned());
        };
        if let Some(change) = self.stored.restricted_to(self.filter()).changes_in(&quiet.positions).pop() {
            return Some(format!("the source differs from the newest point: {change}"));
        }
        // The topics of a wave end without an open transaction, whatever happens in the others.
        (self.wave.is_none() && self.notes.last_atomic_point != Some(id))
            .then(|| "the newest point can split a transaction".to_owned())
    }
}

fn active_groups_warning(activity: &ClientActivity) -> Option<String> {
    let groups = &activity.active_groups;
    (!groups.is_empty())
        .then(|| format!("these groups still have members on the source: {}", examples(groups)))
}

/// Names the selected topics whose configs on the source differ from those in a point.
pub(super) async fn changed_configs(
    source: &dyn SourceCluster,
    catalog: &Catalog,
    is_selected: TopicFilter<'_>,
) -> Result<Vec<String>, BackupError> {
    // The comparison of the positions reports deleted topics.
    let existing = source.topics(&BTreeSet::new()).await?;
    let mut names = Vec::from_iter(stored_names(catalog));
    names.retain(|name| existing.contains_key(name) && is_selected(name));

    let mut changes = Vec::new();
    for (name, config) in source.configs(&names).await? {
        if catalog.topics.get(&*name).map(|topic| &topic.configs) != Some(&config?.values) {
            changes.push(format!("a config change of topic {name}"));
        }
    }
    Ok(changes)
}

pub(super) fn changed_access(
    access: &SourceAccess,
    catalog: &Catalog,
    notes: &ImportNotes,
) -> Option<String> {
    let is_current = access.records.iter().eq(catalog.metadata_records())
        && access.has_no_authorizer == notes.has_no_authorizer
        && access.lacks_denials == notes.lacks_denials;
    (!is_current).then(|| "a change of the ACLs or quotas".to_owned())
}
