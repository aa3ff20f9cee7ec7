//! `--reset-offsets`: computes, commits and prints the new offsets.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use ottla_wire::Str;
use ottla_wire::messages::OffsetCommitRequest;
use serde_json::json;

use super::plan::{self, Offsets, ResetFile};
use super::{GroupKind, GroupOptions, report_error, resolve_partitions};
use crate::arguments::{UsageError, ensure_usage};
use crate::client::{Client, EARLIEST, LATEST};
use crate::output::{Output, row, width};
use crate::partition::TopicPartition;
use crate::signals::{Interrupted, Signals};
use crate::{java, properties};

/// The options of `--reset-offsets`: the target offsets, and whether to commit them.
#[derive(Debug, Args)]
#[command(next_help_heading = "With --reset-offsets")]
pub struct ResetOptions {
    /// Reset every topic in which the group has offsets
    #[arg(long)]
    pub all_topics: bool,
    /// Show the new offsets without committing them
    #[arg(long, conflicts_with = "execute")]
    pub dry_run: bool,
    /// Commit the new offsets
    #[arg(long)]
    pub execute: bool,
    /// Print the new offsets as CSV, for --from-file
    #[arg(long)]
    export: bool,
    /// Reset to the earliest offset
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// Reset to the latest offset
    #[arg(long, group = "target")]
    to_latest: bool,
    /// Reset to the current offset
    #[arg(long, group = "target")]
    to_current: bool,
    /// Reset to this offset
    #[arg(long, group = "target", value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// Shift by this many offsets; negative values move back
    #[arg(long, group = "target", value_name = "COUNT")]
    shift_by: Option<i64>,
    /// Reset to a time, such as 2026-01-31T12:00:00.000, in UTC unless a time zone offset follows
    #[arg(long, group = "target", value_name = "TIME", value_parser = java::instant)]
    to_datetime: Option<i64>,
    /// Reset to this duration before now, such as PT1H30M
    #[arg(long, group = "target", value_name = "DURATION", value_parser = java::ago)]
    by_duration: Option<i64>,
    /// Reset to the offsets in a CSV file written by --export
    #[arg(long, group = "target", value_name = "FILE")]
    pub from_file: Option<PathBuf>,
}

impl GroupOptions {
    /// Checks that the options select topics, and choose between `--dry-run` and `--execute`.
    pub(super) fn check_reset(&self, kind: GroupKind) -> anyhow::Result<()> {
        let ResetOptions { all_topics, dry_run, execute, from_file, .. } = &self.reset;
        let topics = if kind == GroupKind::Streams {
            "--input-topic or --all-input-topics"
        } else {
            "--topic or --all-topics"
        };
        ensure_usage!(*all_topics || !self.topic.is_empty() || from_file.is_some(), "specify {topics}");

        if !dry_run && !execute {
            ensure_usage!(kind == GroupKind::Consumer, "specify either --dry-run or --execute");
            stderrln!("WARN: no offsets are changed without --execute; add --dry-run to hide this warning");
        }
        Ok(())
    }

    /// The partitions to reset. `all` is the result for `--all-topics`.
    pub async fn partitions_to_reset(
        &self,
        client: &Client,
        all: Vec<TopicPartition>,
    ) -> anyhow::Result<Vec<TopicPartition>> {
        if self.reset.all_topics {
            return Ok(all);
        }

        let mut partitions = Vec::new();
        for topic in &self.topic {
            partitions.extend(resolve_partitions(client, topic).await?);
        }
        Ok(partitions)
    }

    /// Reads `--from-file`, if it is set, and reports the rows that are not applied to `groups`.
    pub fn read_reset_file(&self, groups: &[Str]) -> anyhow::Result<Option<ResetFile>> {
        let Some(path) = &self.reset.from_file else { return Ok(None) };

        let file = plan::read(path, &properties::read_text(path)?, groups, self.group.len() == 1)?;
        for notice in file.skipped.notices() {
            stderrln!("{notice}");
        }
        Ok(Some(file))
    }

    /// Computes a group's new offsets from its `current` offsets.
    pub async fn plan_reset(
        &self,
        client: &Client,
        group: &Str,
        file: Option<&ResetFile>,
        partitions: &[TopicPartition],
        current: &Offsets,
        out: Output,
    ) -> anyhow::Result<Offsets> {
        let Some(file) = file else {
            return self.reset.offsets(client, partitions, current, out).await;
        };

        let planned = file.offsets.get(group).cloned().unwrap_or_default();
        if planned.is_empty() {
            report_error(out, format!("No reset plan for group {group} found."))?;
        }
        clamp_to_log_range(client, planned).await
    }

    /// Commits the offsets of consumer groups or streams groups, if `--execute` is set, and prints them.
    /// After a failure or a signal, it prints those that it has committed.
    ///
    /// Plan all groups first, so that an error in one plan changes no group. `after_commit` completes a
    /// group before the next one starts, so that at most one is left half done.
    pub async fn apply_plans(
        &self,
        client: &Client,
        kind: GroupKind,
        plans: &[(&Str, Offsets)],
        out: Output,
        mut after_commit: impl AsyncFnMut(&Str) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        if !self.reset.execute {
            self.show_plans(kind, plans, out);
            return Ok(());
        }

        let mut committed = 0;
        let mut in_progress = None;
        let apply = async {
            for (group, offsets) in plans {
                in_progress = Some(*group);
                commit(client, group, offsets).await?;
                committed += 1;
                after_commit(group).await?;
            }
            Ok(())
        };
        let outcome = Signals::catch()?.interruptible(apply).await;

        if outcome.is_ok() || committed > 0 {
            self.show_plans(kind, plans.get(..committed).unwrap_or(plans), out);
        }

        let is_interrupted = outcome.as_ref().is_err_and(anyhow::Error::is::<Interrupted>);
        if let Some(group) = in_progress.filter(|_| is_interrupted) {
            // Ctrl-C also ends the other commands of a pipeline, so the printed offsets may be lost.
            stderrln!(
                "WARN: interrupted while resetting group '{group}', after changing {committed} of {} groups in \
                 sorted order; check it before you reset it again",
                plans.len()
            );
        }
        outcome
    }

    /// Prints the new offsets of each group.
    pub fn show_plans(&self, kind: GroupKind, plans: &[(&Str, Offsets)], out: Output) {
        let ResetOptions { export, execute, .. } = self.reset;
        let rows =
            || plans.iter().flat_map(|(group, offsets)| offsets.iter().map(|entry| (&***group, entry)));
        let groups = plans.iter().map(|plan| &**plan.0);
        let topics = rows().map(|(_, (partition, _))| &*partition.topic);
        let widths = match kind {
            GroupKind::Streams => [30, 30, 10, 15],
            _ => [width(groups, 15), width(topics, 15), 10, 0],
        };

        if !export && !plans.is_empty() {
            out.text(format!("\n{}", row(["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"], &widths)));
        }
        for (group, (partition, offset)) in rows() {
            let text = if export {
                plan::line((self.group.len() != 1).then_some(group), partition, *offset)
            } else {
                row([group, &partition.topic, &partition.partition.to_string(), &offset.to_string()], &widths)
            };
            out.result(
                &partition.json_with(json!({"group": group, "newOffset": offset, "executed": execute})),
                text,
            );
        }

        if export || plans.is_empty() {
            out.text("");
        }
    }
}

async fn commit(client: &Client, group: &Str, offsets: &Offsets) -> anyhow::Result<()> {
    if offsets.is_empty() {
        return Ok(());
    }

    let template = OffsetCommitRequest { group_id: group.clone(), ..Default::default() };
    client
        .commit(template, offsets)
        .await
        .inspect_err(|_| warn_of_partial_reset(group))
        .with_context(|| format!("failed to commit for group '{group}'"))?;
    Ok(())
}

/// A broker accepts or rejects each partition separately, and a request that timed out may have succeeded.
pub fn warn_of_partial_reset(group: &str) {
    stderrln!("WARN: some offsets of group '{group}' may have changed; check them before you reset it again");
}

/// Whether the group has members, which prevents a reset. If so, also reports an error.
pub fn is_active(group: &str, state: &str, out: Output) -> anyhow::Result<bool> {
    let is_active = !matches!(state, "Empty" | "Dead");
    if is_active {
        let rule = format!("Assignments can only be reset if the group '{group}' is inactive");
        report_error(out, format!("{rule}, but the current state is {state}."))?;
    }
    Ok(is_active)
}

impl ResetOptions {
    async fn offsets(
        &self,
        client: &Client,
        partitions: &[TopicPartition],
        current: &Offsets,
        out: Output,
    ) -> anyhow::Result<Offsets> {
        for (name, metadata) in client.partitions(partitions).await? {
            ensure!(
                metadata?.leader.is_some(),
                "partition {name} has no leader, so the offsets cannot be reset; retry when it has one"
            );
        }

        let current = |partition: &TopicPartition| current.get(partition).copied();
        let ends = client.all_offsets_at(partitions, LATEST).await?;
        let map_offsets =
            |new: &dyn Fn(&TopicPartition, i64) -> anyhow::Result<i64>| -> anyhow::Result<Offsets> {
                ends.iter().map(|(partition, end)| Ok((partition.clone(), new(partition, *end)?))).collect()
            };
        let shifted = |partition: &TopicPartition, by| {
            current(partition).map(|offset| offset.saturating_add(by)).with_context(|| {
                UsageError(format!(
                    "the group has no committed offset in {partition} to shift: use --to-offset, \
                     --to-earliest or --to-latest instead"
                ))
            })
        };

        match (self.to_offset, self.shift_by, self.to_datetime.or(self.by_duration)) {
            (Some(offset), ..) => clamp_to_log_range(client, map_offsets(&|_, _| Ok(offset))?).await,
            (_, Some(by), _) => {
                clamp_to_log_range(client, map_offsets(&|partition, _| shifted(partition, by))?).await
            }
            (.., Some(time)) => offsets_for_time(client, ends.clone(), time, out).await,
            _ if self.to_earliest => Ok(client.all_offsets_at(partitions, EARLIEST).await?),
            _ if self.to_latest => map_offsets(&|_, end| Ok(end)),
            _ if self.to_current => map_offsets(&|partition, end| Ok(current(partition).unwrap_or(end))),
            _ => Err(UsageError("specify a reset target, such as --to-earliest or --to-datetime".to_owned())
                .into()),
        }
    }
}

/// Clamps each offset to the range from the log start offset to the log end offset.
async fn clamp_to_log_range(client: &Client, mut offsets: Offsets) -> anyhow::Result<Offsets> {
    let starts = client.all_offsets_at(offsets.keys(), EARLIEST).await?;
    let ends = client.all_offsets_at(offsets.keys(), LATEST).await?;

    for (((partition, offset), start), end) in
        offsets.iter_mut().zip(starts.into_values()).zip(ends.into_values())
    {
        let clamped = (*offset).min(end).max(start);
        if clamped != *offset {
            stderrln!("WARN: offset {offset} is out of range for {partition}; using {clamped} instead");
        }
        *offset = clamped;
    }

    Ok(offsets)
}

/// Looks up the offsets for a timestamp. A partition without a later record gets its end offset.
async fn offsets_for_time(
    client: &Client,
    mut ends: Offsets,
    time: i64,
    out: Output,
) -> anyhow::Result<Offsets> {
    // Negative timestamps have special meanings in ListOffsets.
    for (partition, offset) in client.all_offsets_at(ends.keys(), time.max(0)).await? {
        if offset >= 0 {
            ends.insert(partition, offset);
        } else {
            out.warning(format!(
                "\nWarn: Partition {} from topic {} is empty. Falling back to latest known offset.",
                partition.partition, partition.topic
            ));
        }
    }
    Ok(ends)
}
