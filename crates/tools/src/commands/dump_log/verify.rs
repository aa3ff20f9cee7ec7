//! Reports corrupt batches and missing segments.

use std::path::Path;

use anyhow::ensure;
use ottla_log::Offset;
use ottla_log::disk::StdDisk;
use ottla_log::verify::{LogVerifyReport, verify};
use serde_json::json;

use super::parse_file_name;
use crate::output::Output;

/// Checks all segments of a partition, and fails if any is corrupt.
pub(super) fn directory(dir: &Path, out: Output) -> anyhow::Result<()> {
    let LogVerifyReport { offsets, records, missing_offsets, first_gap, corruptions } =
        verify(&StdDisk, dir, None)?;
    for problem in &corruptions {
        out.result(&json!({"damage": problem}), format!("Damaged: {problem}"));
    }
    ensure!(
        corruptions.is_empty(),
        "the replica is damaged: restore {} from another broker (docs/operations/disks.md)",
        dir.display()
    );

    let start = offsets.start.0;
    let end = offsets.end.0;
    out.result(
        &json!({"startOffset": start, "endOffset": end, "records": records, "missingOffsets": missing_offsets}),
        format!(
            "All batches are valid. startOffset: {start} endOffset: {end} records: {records} missingOffsets: {missing_offsets}"
        ),
    );

    if let Some(gap) = first_gap {
        let first = gap.start;
        let last = gap.end.plus(-1);
        out.warning(format!(
            "The first gap is at offsets {first} to {last}. Records were lost unless the topic is or was compacted."
        ));
    }
    Ok(())
}

/// Warns about corruption in one segment. Standard output and the exit code stay the same as Apache Kafka's.
pub(super) fn segment(file: &Path) {
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if let Ok((base, None)) = parse_file_name(file)
        && let Ok(verified) = verify(&StdDisk, dir, Some(Offset(base)))
    {
        for problem in verified.corruptions {
            stderrln!("Damaged: {problem}");
        }
    }
}
