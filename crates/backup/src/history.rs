//! Selects a restore point, and loads its state by replaying the points after the preceding catalog. A
//! *catalog* is a snapshot of the backup's index at one restore point.

use std::collections::BTreeMap;
use std::ops::Range;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use ottla_log::TimestampMs;
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Point, PointHeader, PointId};
use crate::error::BackupError;
use crate::listing::ANY_TIME;
use crate::repository::Repository;
use crate::time;
use crate::timeline::{ChainPosition, max_point_interval_ms};

const CONCURRENT_READS: usize = 32;
const REPLAY_ATTEMPTS: usize = 5;
/// A restore falls back by at most this time, with a warning.
const MAX_FALLBACK_MS: i64 = 60_000;

/// Which point to restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestorePointSelector {
    /// The last point up to this time. The default is the newest.
    pub time: Option<TimestampMs>,
    /// Whether a point may be used in which some partitions are behind.
    pub allows_partial: bool,
}

/// The point that a restore uses.
#[derive(Debug)]
pub struct SelectedRestorePoint {
    /// Its state.
    pub catalog: Catalog,
    /// Warnings about how the point differs from the requested one.
    pub warnings: Vec<String>,
}

impl Repository {
    /// The state at the newest point. Its sequence number is 0 if there is none.
    ///
    /// # Errors
    /// The store failed, or an object is damaged.
    pub async fn newest_catalog(&self) -> Result<Catalog, BackupError> {
        self.replay(ChainPosition { sequences: 0..u64::MAX, time: ANY_TIME }).await
    }

    /// The state before the first damaged point after `base`, the last catalog. It has the ID and the writer
    /// of the newest point, so that a coordinator can continue the chain from it.
    pub(crate) async fn salvage(&self, base: Option<PointId>) -> Result<Catalog, BackupError> {
        let mut catalog = match base {
            Some(id) => self.intact_catalog(id).await?,
            None => Catalog::default(),
        };
        let last = self.last_sequence(base.unwrap_or_default().sequence).await?;
        let mut points = self.read_next_points(catalog.id().sequence..last);
        while let Some(point) = points.next().await {
            match point {
                Err(BackupError::Damaged(_)) => break,
                point => catalog.apply(&point?)?,
            }
        }
        drop(points);

        // With a newer catalog, the point may have expired together with the packs of this state.
        let last_intact = catalog.id().sequence;
        if last_intact == last || self.last_catalog(0..u64::MAX, ANY_TIME).await? != base {
            return Err(BackupError::unavailable("the backup has changed while it was loaded"));
        }

        let head = self.last_readable_header(last).await?;
        catalog.header.id.time = head.id.time;
        catalog.header.writer = head.writer;
        catalog.header.id.sequence = last;

        // A catalog of the skipped points can still appear, through a slow upload or a repair of the bucket.
        // A garbage collection that starts from that catalog must keep the packs (record data objects) that
        // the skipped points had stopped using.
        let mut reused: BTreeMap<_, _> = catalog.packs().map(|pack| (pack, last + 1)).collect();
        catalog.late_packs.append(&mut reused);
        Ok(catalog)
    }

    /// Falls back by at most one point. A cluster cloned from this one's disks could know the writer nonce of
    /// an earlier point, and would then take over the backup.
    async fn last_readable_header(&self, last: u64) -> Result<PointHeader, BackupError> {
        let point = match self.read::<Point>(&self.point_key(last)).await {
            Err(BackupError::Damaged(_)) if last > 1 => self.read::<Point>(&self.point_key(last - 1)).await,
            point => point,
        };
        match point {
            Err(BackupError::Damaged(cause)) => Err(BackupError::Damaged(format!(
                "{cause}. Without its newest points, the backup's owner is unknown: repair that object, or \
                 back up to another prefix"
            ))),
            point => Ok(point?.header),
        }
    }

    /// The state at a point, or `None` if it has expired.
    ///
    /// # Errors
    /// The store failed, or an object is damaged.
    pub async fn state_at(&self, sequence: u64) -> Result<Option<Catalog>, BackupError> {
        let catalog =
            self.replay(ChainPosition { sequences: 0..sequence.saturating_add(1), time: ANY_TIME }).await?;
        Ok((catalog.id().sequence == sequence).then_some(catalog))
    }

    /// The earliest time that can be restored.
    ///
    /// # Errors
    /// The store failed.
    pub async fn window_start(&self, newest: &Catalog) -> Result<Option<TimestampMs>, BackupError> {
        let oldest = self.oldest_catalog().await?.unwrap_or_default();
        Ok(newest.first_complete.map(|first| first.max(oldest).time))
    }

    /// The state at the chosen point.
    ///
    /// # Errors
    /// The time is outside the window or in a gap, or an object is damaged.
    pub async fn choose(&self, selector: RestorePointSelector) -> Result<SelectedRestorePoint, BackupError> {
        let Some(target) = selector.time else {
            return self.usable_point(self.newest_catalog().await?, selector).await;
        };

        let candidate = self.closest_before(target).await?;
        if lag_ms(candidate.id(), target) > candidate.header.interval_ms
            && self.was_newest(candidate.id(), target).await?
        {
            return Err(self.outside_window_error(target).await?);
        }
        self.usable_point(candidate, selector).await
    }

    /// Like [`Self::choose`], but defaults to the last point that contains the topic.
    pub(crate) async fn choose_with_topic(
        &self,
        name: &str,
        selector: RestorePointSelector,
        now: TimestampMs,
    ) -> Result<SelectedRestorePoint, BackupError> {
        if selector.time.is_some() {
            return self.choose(selector).await;
        }

        let mut candidate = self.newest_catalog().await?;
        let mut next_time = now;
        if let Some(last) = candidate.last_point_of_deleted(name) {
            drop(candidate);
            candidate = self.retained_state(last).await?;
            next_time = self.time_of(last.sequence.saturating_add(1)).await?.unwrap_or(now);
        }

        let warning = gap_warning(&candidate, next_time);
        let mut chosen = self.usable_point(candidate, selector).await?;
        chosen.warnings.extend(warning);
        Ok(chosen)
    }

    /// Whether `closest`, the last point up to `target`, was the newest when it was found. A point that has
    /// been written since does not make a time in the future a gap.
    async fn was_newest(&self, closest: PointId, target: TimestampMs) -> Result<bool, BackupError> {
        if self.is_newest(closest).await? {
            return Ok(true);
        }

        let next = self.time_of(closest.sequence.saturating_add(1)).await?;
        Ok(next.is_some_and(|time| closest.time < time && time <= target))
    }

    pub(crate) async fn is_newest(&self, point: PointId) -> Result<bool, BackupError> {
        Ok(self.points_after(point.sequence).await?.items.is_empty())
    }

    /// The garbage collection deletes catalogs first, so this explains any other object that it has deleted.
    pub(crate) async fn has_expired(&self, point: PointId) -> Result<bool, BackupError> {
        Ok(self.oldest_catalog().await?.is_some_and(|oldest| oldest > point))
    }

    /// Replaces an error about damage if the point has expired while its objects were read.
    pub(crate) async fn unless_expired<T>(
        &self,
        point: PointId,
        result: Result<T, BackupError>,
    ) -> Result<T, BackupError> {
        if matches!(result, Err(BackupError::Damaged(_))) && self.has_expired(point).await? {
            return Err(expired_error(point));
        }
        result
    }

    /// `None` if the point is missing or corrupt.
    pub(crate) async fn time_of(&self, sequence: u64) -> Result<Option<TimestampMs>, BackupError> {
        match self.read::<Point>(&self.point_key(sequence)).await {
            Err(BackupError::Damaged(_)) => Ok(None),
            point => Ok(Some(point?.header.id.time)),
        }
    }

    /// Streams the point after each of the `sequences`, in order.
    pub(crate) fn read_next_points(
        &self,
        sequences: Range<u64>,
    ) -> BoxStream<'_, Result<Point, BackupError>> {
        let read =
            move |previous: u64| async move { self.read::<Point>(&self.point_key(previous + 1)).await };
        stream::iter(sequences).map(read).buffered(CONCURRENT_READS).boxed()
    }

    /// Falls back from a partial point to the last complete one, unless the selector allows partial points.
    async fn usable_point(
        &self,
        candidate: Catalog,
        selector: RestorePointSelector,
    ) -> Result<SelectedRestorePoint, BackupError> {
        let target = selector.time.unwrap_or(candidate.id().time);
        let usable = if selector.allows_partial { Some(candidate.id()) } else { candidate.last_complete };
        let Some(usable) = usable.filter(|point| point.sequence > 0) else {
            return Err(self.outside_window_error(target).await?);
        };
        if lag_ms(usable, target) > MAX_FALLBACK_MS.max(max_point_interval_ms(candidate.header.interval_ms)) {
            return Err(gap_error(&candidate, usable, target));
        }

        let warnings =
            partial_warning(&candidate, usable).into_iter().chain(gap_warning(&candidate, target)).collect();
        if usable == candidate.id() {
            return Ok(SelectedRestorePoint { catalog: candidate, warnings });
        }
        drop(candidate);
        Ok(SelectedRestorePoint { catalog: self.retained_state(usable).await?, warnings })
    }

    async fn retained_state(&self, point: PointId) -> Result<Catalog, BackupError> {
        match self.state_at(point.sequence).await? {
            Some(catalog) => Ok(catalog),
            None => Err(self.outside_window_error(point.time).await?),
        }
    }

    /// The state at the point with the latest time up to `target`. Its sequence number is 0 if there is none.
    async fn closest_before(&self, target: TimestampMs) -> Result<Catalog, BackupError> {
        let mut resets = self.clock_resets().await?;
        let mut closest = Catalog::default();
        let mut second_closest = PointId::default();
        let mut end = u64::MAX;
        while end > 0 {
            let first = resets.pop().map(|reset| reset.to).unwrap_or_default();
            if first.time <= target {
                let mut candidate =
                    self.replay(ChainPosition { sequences: first.sequence..end, time: target }).await?;
                if candidate.id().time > closest.id().time {
                    std::mem::swap(&mut candidate, &mut closest);
                }
                second_closest = std::cmp::max_by_key(second_closest, candidate.id(), |point| point.time);
            }
            end = first.sequence;
        }

        let is_ambiguous = second_closest.sequence > 0
            && lag_ms(second_closest, target) < closest.header.interval_ms.saturating_mul(2);
        if is_ambiguous && closest.id().time != target {
            return Err(ambiguous_time_error(target, closest.id(), second_closest));
        }
        Ok(closest)
    }

    async fn outside_window_error(&self, target: TimestampMs) -> Result<BackupError, BackupError> {
        let newest = self.newest_catalog().await?;
        let id = &self.cluster_id;
        Ok(BackupError::Refused(match self.window_start(&newest).await?.zip(newest.last_complete) {
            Some((first, last)) => {
                let [target, first, last] = [target, first, last.time].map(time::format);
                format!(
                    "{target} is outside the backup of cluster {id}: choose a time from {first} to {last}"
                )
            }
            None => {
                let problem = newest.problem().unwrap_or("the first upload has not finished");
                format!("the backup of cluster {id} has no complete restore point: {problem}")
            }
        }))
    }

    /// The state at `position`. Its sequence number is 0 if that is before the restore window.
    async fn replay(&self, position: ChainPosition) -> Result<Catalog, BackupError> {
        for _ in 0..REPLAY_ATTEMPTS {
            let base = self.catalog_before(&position).await?;
            match self.replay_from(base, &position).await {
                // The garbage collection has overtaken the replay.
                Err(BackupError::Damaged(_)) if self.has_expired(base.unwrap_or_default()).await? => {}
                replayed => return replayed,
            }
        }
        Err(BackupError::unavailable(
            "restore points expire faster than they are loaded: raise the retention",
        ))
    }

    async fn replay_from(
        &self,
        base: Option<PointId>,
        position: &ChainPosition,
    ) -> Result<Catalog, BackupError> {
        let mut catalog = match base {
            Some(id) => self.intact_catalog(id).await?,
            None => Catalog::default(),
        };

        let base_sequence = base.unwrap_or_default().sequence;
        let is_beyond = |id: PointId| {
            id.sequence >= position.sequences.end
                || (id.sequence >= position.sequences.start && id.time > position.time)
        };
        let next = self.catalogs_from(base_sequence + 1).await?.items.first().copied();
        let last = match next.filter(|point| is_beyond(*point)) {
            Some(_) if base.is_none() => return Ok(catalog),
            Some(next) => next.sequence,
            None => self.last_sequence(base_sequence).await?,
        };

        let mut points =
            self.read_next_points(catalog.id().sequence..last.min(position.sequences.end.saturating_sub(1)));
        // At an exact time the next point is not needed, so damage to it does not matter.
        while (catalog.id().time != position.time || catalog.id().sequence < position.sequences.start)
            && let Some(point) = points.next().await
        {
            let point = point.map_err(|error| with_last_intact(error, &catalog))?;
            if is_beyond(point.header.id) {
                break;
            }
            catalog.apply(&point)?;
        }
        Ok(catalog)
    }

    /// A damaged catalog is skipped, because an earlier one and the points give the same state.
    async fn intact_catalog(&self, mut id: PointId) -> Result<Catalog, BackupError> {
        loop {
            match self.read::<Catalog>(&self.catalog_key(id)).await {
                Err(error @ BackupError::Damaged(_)) => {
                    id = self.last_catalog(0..id.sequence, ANY_TIME).await?.ok_or(error)?;
                }
                read => return read,
            }
        }
    }
}

pub(crate) fn expired_error(point: PointId) -> BackupError {
    let time = time::format(point.time);
    BackupError::Refused(format!("the restore point of {time} has just expired: choose a later time"))
}

fn lag_ms(point: PointId, target: TimestampMs) -> i64 {
    target.0.saturating_sub(point.time.0)
}

fn partial_warning(candidate: &Catalog, used: PointId) -> Option<String> {
    let problem = candidate.problem()?;
    let partial = time::format(candidate.id().time);
    Some(if used == candidate.id() {
        format!("the restore point of {partial} is partial, so its transactions can be incomplete: {problem}")
    } else {
        format!(
            "fell back to the older restore point of {}, because the point of {partial} is partial: \
             {problem}. To get the later records, restore again with the time {partial} and allow \
             partial points",
            time::format(used.time)
        )
    })
}

fn gap_warning(candidate: &Catalog, until: TimestampMs) -> Option<String> {
    (lag_ms(candidate.id(), until) > max_point_interval_ms(candidate.header.interval_ms)).then(|| {
        let [from, until] = [candidate.id().time, until].map(time::format);
        format!("the backup has a gap from {from} to {until}, so records from that time are not restored")
    })
}

fn ambiguous_time_error(target: TimestampMs, one: PointId, other: PointId) -> BackupError {
    let [target, before, after] = [target, one.min(other).time, one.max(other).time].map(time::format);
    BackupError::Refused(format!(
        "{target} occurs twice in the backup, because a clock was set back. Set the time to {before} for the \
         point before that change, or to {after} for the point after it"
    ))
}

fn gap_error(candidate: &Catalog, usable: PointId, target: TimestampMs) -> BackupError {
    let target = time::format(target);
    let usable = time::format(usable.time);
    let partial = candidate.problem().map(|problem| {
        format!(", or allow the partial point of {}, in which {problem}", time::format(candidate.id().time))
    });
    BackupError::Refused(format!(
        "the backup has a gap at {target}. Set the time to {usable}, the last restore point before it{}",
        partial.unwrap_or_default()
    ))
}

fn with_last_intact(error: BackupError, catalog: &Catalog) -> BackupError {
    match (error, catalog.last_complete) {
        (BackupError::Damaged(cause), Some(last)) => BackupError::Damaged(format!(
            "{cause}. The last restore point before it is {}",
            time::format(last.time)
        )),
        (error, _) => error,
    }
}
