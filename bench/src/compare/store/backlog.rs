//! The conditions and the target for the upload of a backlog, by tiered storage and by the backup.

use super::report::Report;

pub(crate) const CONNECTION_BYTES_PER_SECOND: u64 = 5_000_000;
const TARGET_MB_PER_SECOND: f64 = 60.0;

/// `measure` uploads one backlog and returns its MB/s.
pub(crate) fn compare_with_target(
    runs: u16,
    report: &mut Report,
    measure: impl Fn() -> anyhow::Result<f64>,
) -> anyhow::Result<()> {
    for _ in 0..runs {
        report.pair("upload: MB/s at 5 MB/s per connection / target", [measure()?, TARGET_MB_PER_SECOND]);
    }
    Ok(())
}
