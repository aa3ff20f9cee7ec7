//! Prints index files and producer snapshots, and verifies indexes against their segment.

use std::fs::{self, File};
use std::path::Path;

use anyhow::ensure;
use bytes::Buf as _;
use clap::Args;
use ottla_wire::batch::crc32c;
use serde_json::json;

use super::segment::{batches_from, optional_long};
use super::{parse_file_name, show};
use crate::output::Output;

/// Options for dumping index files.
#[derive(Debug, Args)]
pub struct IndexDumpOptions {
    /// Verify indexes against their segments and print only mismatches
    #[arg(long)]
    verify_index_only: bool,
    /// Run only the index checks that a broker runs at startup
    #[arg(long)]
    index_sanity_check: bool,
    /// Has no effect: batches of any size are read
    #[arg(long, value_name = "BYTES")]
    max_message_size: Option<u64>,
}

/// Reads the entries of an index, with absolute offsets. The index of an active segment is padded with zeros.
fn entries<T, const SIZE: usize>(
    path: &Path,
    read: fn(&mut &[u8]) -> (i32, T),
) -> anyhow::Result<Vec<(i64, T)>> {
    let bytes = fs::read(path)?;
    let (base, _) = parse_file_name(path)?;
    let (chunks, rest) = bytes.as_chunks::<SIZE>();
    ensure!(
        rest.is_empty(),
        "the index is damaged: the file size is not a multiple of {SIZE} bytes, the size of an entry"
    );

    let all = chunks.iter().map(|entry| read(&mut &entry[..])).enumerate();
    let unpadded = all.take_while(|(index, (relative, _))| *index == 0 || *relative != 0);
    Ok(unpadded.map(|(_, (relative, value))| (base.saturating_add(relative.into()), value)).collect())
}

fn positions(path: &Path) -> anyhow::Result<Vec<(i64, u32)>> {
    entries::<_, 8>(path, |entry| (entry.get_i32(), entry.get_u32()))
}

impl IndexDumpOptions {
    pub(super) fn dump_offset_index(&self, path: &Path, out: Output) -> anyhow::Result<()> {
        let log = File::open(path.with_extension("log"))?;
        let entries = positions(path)?;
        if entries.is_empty() {
            out.text(format!("{} is empty.", path.display()));
            return Ok(());
        }
        if self.index_sanity_check {
            return sanity_check(path, &entries, out);
        }

        for (offset, position) in entries {
            let last_offset = batches_from(&log, position)?.next().map(|batch| batch.header.last_offset());
            if last_offset != Some(offset) && position > 0 {
                stderrln!(
                    "{}: the index does not match the log: no batch at position {position} ends with \
                     offset {offset}",
                    path.display()
                );
            }

            if !self.verify_index_only {
                show(out, [("offset", offset.into()), ("position", position.into())]);
            }
        }
        Ok(())
    }

    pub(super) fn dump_time_index(&self, path: &Path, out: Output) -> anyhow::Result<()> {
        let log = File::open(path.with_extension("log"))?;
        let positions = positions(&path.with_extension("index"))?;
        let entries = entries::<_, 12>(path, |entry| {
            let timestamp = entry.get_i64();
            (entry.get_i32(), timestamp)
        })?;
        if self.index_sanity_check {
            return sanity_check(path, &entries, out);
        }

        for (offset, timestamp) in entries {
            let before = positions
                .get(..positions.partition_point(|(indexed, _)| *indexed <= offset))
                .and_then(<[_]>::last);
            let indexed_batch = batches_from(&log, before.map_or(0, |(_, position)| *position))?
                .find(|batch| batch.header.last_offset() >= offset);
            if timestamp != 0
                && indexed_batch.is_none_or(|batch| {
                    (batch.header.last_offset(), batch.header.max_timestamp) != (offset, timestamp)
                })
            {
                stderrln!(
                    "{}: the index does not match the log: no batch with timestamp {timestamp} ends with \
                     offset {offset}",
                    path.display()
                );
            }

            if !self.verify_index_only {
                show(out, [("timestamp", timestamp.into()), ("offset", offset.into())]);
            }
        }
        Ok(())
    }
}

fn sanity_check<T: PartialOrd>(path: &Path, entries: &[(i64, T)], out: Output) -> anyhow::Result<()> {
    let (base, _) = parse_file_name(path)?;
    ensure!(
        entries.iter().all(|(offset, _)| *offset >= base),
        "sanity check failed: the index has an offset below the segment's base offset"
    );
    ensure!(
        entries.is_sorted_by(|one, next| one.0 <= next.0 && one.1 <= next.1),
        "sanity check failed: the index entries are out of order"
    );

    out.result(&json!({"file": path, "sane": true}), format!("{} passed sanity check.", path.display()));
    Ok(())
}

/// Prints the aborted transactions of a segment.
pub fn dump_transaction_index(path: &Path, out: Output) -> anyhow::Result<()> {
    for entry in fs::read(path)?.as_chunks::<34>().0 {
        let mut entry = &entry[..];
        let version = ("version", entry.get_i16().into());
        let [a, b, c, d] = ["producerId", "firstOffset", "lastOffset", "lastStableOffset"]
            .map(|name| (name, entry.get_i64().into()));
        show(out, [version, a, b, c, d]);
    }
    Ok(())
}

/// Prints a producer state snapshot.
pub fn dump_producer_snapshot(path: &Path, out: Output) -> anyhow::Result<()> {
    let bytes = fs::read(path)?;
    let mut rest = &bytes[..];
    ensure!(
        rest.try_get_i16()? == 1 && rest.try_get_u32()? == crc32c(rest),
        "the snapshot has an invalid version or checksum: it is damaged, or is not a producer snapshot"
    );

    rest.try_get_i32()?;
    for entry in rest.as_chunks::<46>().0 {
        let mut fields = &entry[..];
        let id = fields.get_i64();
        let epoch = fields.get_i16();
        let sequence = fields.get_i32();
        let offset = fields.get_i64();
        let delta = fields.get_i32();
        let time = fields.get_i64();
        let coordinator = fields.get_i32();
        let txn_first_offset = Some(fields.get_i64()).filter(|first| *first >= 0);
        let first = sequence.wrapping_sub(delta) & i32::MAX;

        let batch = format!(
            " firstSequence: {first} lastSequence: {sequence} lastOffset: {offset} offsetDelta: {delta} timestamp: {time}"
        );
        let text = format!(
            "producerId: {id} producerEpoch: {epoch} coordinatorEpoch: {coordinator} currentTxnFirstOffset: {} lastTimestamp: {time}{}",
            optional_long(txn_first_offset),
            if offset >= 0 { &batch } else { "" },
        );
        let json = json!({
            "producerId": id, "producerEpoch": epoch, "coordinatorEpoch": coordinator, "currentTxnFirstOffset": txn_first_offset,
            "lastTimestamp": time, "lastSequence": sequence, "lastOffset": offset,
        });
        out.result(&json, text);
    }
    Ok(())
}
