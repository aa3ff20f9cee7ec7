//! `kafka-dump-log`.

mod indexes;
mod segment;
mod verify;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Parser;

use super::Tool;
use crate::output::Output;

/// Prints the files of a log: segments, snapshots and indexes.
#[derive(Debug, Parser)]
pub struct DumpLog {
    /// Files to dump. A partition directory is checked for corruption instead of printed
    #[arg(long, required = true, value_name = "FILE,...", value_delimiter = ',')]
    files: Vec<PathBuf>,
    #[command(flatten)]
    segments: segment::SegmentDumpOptions,
    #[command(flatten)]
    indexes: indexes::IndexDumpOptions,
}

impl Tool for DumpLog {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        for file in &self.files {
            out.text(format!("Dumping {}", file.display()));
            let dumped = match file.extension().and_then(|extension| extension.to_str()) {
                _ if file.is_dir() => verify::directory(file, out),
                Some("log") if self.segments.reads_whole_file() => {
                    self.segments.dump(file, out).inspect(|()| verify::segment(file))
                }
                Some("log" | "checkpoint") => self.segments.dump(file, out),
                Some("index") => self.indexes.dump_offset_index(file, out),
                Some("timeindex") => self.indexes.dump_time_index(file, out),
                Some("txnindex") => indexes::dump_transaction_index(file, out),
                Some("snapshot") => indexes::dump_producer_snapshot(file, out),
                _ => {
                    stderrln!("skipping {}: unknown file type", file.display());
                    Ok(())
                }
            };
            dumped.with_context(|| file.display().to_string())?;
        }
        Ok(())
    }
}

/// Parses a file name into its offset and, for a metadata snapshot, its epoch.
fn parse_file_name(file: &Path) -> anyhow::Result<(i64, Option<i64>)> {
    let mut parts = file
        .file_stem()
        .and_then(|stem| stem.to_str())
        .unwrap_or_default()
        .split('-')
        .map(|part| part.parse().ok());
    Ok((
        parts.next().flatten().context(
            "the file name is not a base offset, such as 00000000000000000000.log: restore the \
             file's original name",
        )?,
        parts.next().flatten(),
    ))
}

/// Prints fields as `name: value` pairs, or as one JSON object.
fn show<const N: usize>(out: Output, fields: [(&str, serde_json::Value); N]) {
    let text = crate::output::joined(
        fields.iter().map(|(name, value)| {
            format!("{name}: {}", value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        }),
        " ",
    );
    out.result(&fields.into_iter().collect(), text);
}
