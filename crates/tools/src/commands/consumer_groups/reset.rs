//! `kafka-consumer-groups --reset-offsets`.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use ottla_wire::messages::OffsetCommitRequest;
use ottla_wire::{ErrorCode, Str};
use serde_json::json;

use super::plan::{self, Offsets};
use super::{complain, named_partitions};
use crate::arguments::{Usage, demand};
use crate::client::{Client, EARLIEST, LATEST};
use crate::output::{Output, row, width};
use crate::partition::TopicPartition;
use crate::{java, properties};

/// Where offsets go, and whether they really do.
#[derive(Debug, Args)]
#[command(next_help_heading = "With --reset-offsets")]
pub struct Reset {
    /// In each topic where the group has offsets
    #[arg(long)]
    all_topics: bool,
    /// Only show the new offsets, which is the default
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Commit them
    #[arg(long)]
    execute: bool,
    /// Show them as CSV, for --from-file
    #[arg(long)]
    export: bool,
    /// To the start of the log
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// To its end
    #[arg(long, group = "target")]
    to_latest: bool,
    /// To where they are
    #[arg(long, group = "target")]
    to_current: bool,
    /// To this offset
    #[arg(long, group = "target", value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// By so many records; back if negative
    #[arg(long, group = "target", value_name = "COUNT")]
    shift_by: Option<i64>,
    /// To a time, such as 2026-01-31T12:00:00.000, in UTC unless an offset follows
    #[arg(long, group = "target", value_name = "TIME", value_parser = java::instant)]
    to_datetime: Option<i64>,
    /// To so long ago, such as PT1H30M
    #[arg(long, group = "target", value_name = "DURATION", value_parser = java::ago)]
    by_duration: Option<i64>,
    /// To what a file from --export says
    #[arg(long, group = "target", value_name = "FILE")]
    from_file: Option<PathBuf>,
}

/// The values of `--topic`, and whether the user has named a single group.
type Scope<'a> = (&'a [String], bool);

impl Reset {
    pub(super) async fn run(
        &self,
        client: &Client,
        groups: &[Str],
        scope: Scope<'_>,
        out: Output,
    ) -> anyhow::Result<()> {
        demand!(
            self.all_topics || !scope.0.is_empty() || self.from_file.is_some(),
            "give --topic or --all-topics"
        );
        if !self.dry_run && !self.execute {
            eprintln!("WARN: nothing changes without --execute; --dry-run says that this is meant");
        }
        let mut rows = Vec::new();
        for group in groups {
            match client.group(group).await {
                Ok(found) if found.state != "Empty" => {
                    let state = found.state;
                    complain(
                        out,
                        format!(
                            "Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
                        ),
                    )?;
                    continue;
                }
                Err(error) if !error.is(ErrorCode::GroupIdNotFound) => return Err(error.into()),
                _ => {}
            }
            let offsets = self.offsets(client, group, scope, out).await?;
            if self.execute && !offsets.is_empty() {
                client
                    .commit(OffsetCommitRequest { group_id: group.clone(), ..Default::default() }, &offsets)
                    .await?;
            }
            rows.extend(offsets.into_iter().map(|(partition, offset)| (&**group, partition, offset)));
        }
        self.show(groups, &rows, scope.1, out);
        Ok(())
    }

    async fn offsets(
        &self,
        client: &Client,
        group: &Str,
        (topics, is_one): Scope<'_>,
        out: Output,
    ) -> anyhow::Result<Offsets> {
        if let Some(path) = &self.from_file {
            let planned = plan::read(&properties::read_text(path)?, group, is_one)?;
            if planned.is_empty() {
                complain(out, format!("No reset plan for group {group} found."))?;
            }
            return within_logs(client, planned).await;
        }
        let committed = client.committed(group).await?;
        let mut partitions: Vec<_> = committed.keys().filter(|_| self.all_topics).cloned().collect();
        for topic in topics.iter().filter(|_| !self.all_topics) {
            partitions.extend(named_partitions(client, topic).await?);
        }
        for (name, found) in client.partitions(&partitions).await? {
            ensure!(found?.leader.is_some(), "partition {name} has no leader");
        }
        let current = |it: &TopicPartition| committed.get(it).map(|committed| committed.offset);
        let ends = client.all_offsets_at(&partitions, LATEST).await?;
        let each = |new: &dyn Fn(&TopicPartition, i64) -> anyhow::Result<i64>| -> anyhow::Result<Offsets> {
            ends.iter().map(|(it, end)| Ok((it.clone(), new(it, *end)?))).collect()
        };
        let shifted = |it: &TopicPartition, by| {
            current(it)
                .map(|at| at.saturating_add(by))
                .with_context(|| Usage(format!("the group has no offset in {it} to shift")))
        };
        match (self.to_offset, self.shift_by, self.to_datetime.or(self.by_duration)) {
            (Some(offset), ..) => within_logs(client, each(&|_, _| Ok(offset))?).await,
            (_, Some(by), _) => within_logs(client, each(&|it, _| shifted(it, by))?).await,
            (.., Some(time)) => at_time(client, ends.clone(), time, out).await,
            _ if self.to_earliest => Ok(client.all_offsets_at(&partitions, EARLIEST).await?),
            _ if self.to_latest => each(&|_, end| Ok(end)),
            _ if self.to_current => each(&|it, end| Ok(current(it).unwrap_or(end))),
            _ => {
                Err(Usage("say where to, such as --to-earliest, --to-datetime or --shift-by".to_owned())
                    .into())
            }
        }
    }

    fn show(&self, groups: &[Str], rows: &[(&str, TopicPartition, i64)], is_one: bool, out: Output) {
        let widths =
            [width(groups.iter().map(|it| &**it), 15), width(rows.iter().map(|it| &*it.1.topic), 15), 10];
        if !self.export {
            out.text(format!("\n{}", row(["GROUP", "TOPIC", "PARTITION", "NEW-OFFSET"], &widths)));
        }
        for (group, it, offset) in rows {
            let text = match self.export {
                true => plan::line(Some(*group).filter(|_| !is_one), it, *offset),
                false => row([*group, &it.topic, &it.partition.to_string(), &offset.to_string()], &widths),
            };
            out.result(
                &it.with(json!({"group": group, "newOffset": offset, "executed": self.execute})),
                text,
            );
        }
        if self.export {
            out.text("");
        }
    }
}

/// Brings each offset between the start of its log and the end.
async fn within_logs(client: &Client, mut offsets: Offsets) -> anyhow::Result<Offsets> {
    let starts = client.all_offsets_at(offsets.keys(), EARLIEST).await?;
    let ends = client.all_offsets_at(offsets.keys(), LATEST).await?;
    for (((partition, offset), start), end) in
        offsets.iter_mut().zip(starts.into_values()).zip(ends.into_values())
    {
        let possible = (*offset).min(end).max(start);
        if possible != *offset {
            eprintln!("WARN: the log of {partition} has no offset {offset}; it is {possible} instead");
        }
        *offset = possible;
    }
    Ok(offsets)
}

/// A partition without a record since then stays at its end.
async fn at_time(client: &Client, mut ends: Offsets, time: i64, out: Output) -> anyhow::Result<Offsets> {
    // Negative times have meanings of their own.
    for (it, offset) in client.all_offsets_at(ends.keys(), time.max(0)).await? {
        if offset >= 0 {
            ends.insert(it, offset);
        } else {
            out.warning(format!(
                "\nWarn: Partition {} from topic {} is empty. Falling back to latest known offset.",
                it.partition, it.topic
            ));
        }
    }
    Ok(ends)
}
