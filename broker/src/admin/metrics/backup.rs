//! Backup and restore metrics, reported only by a broker that uses either. A restore point is a state that
//! the cluster can be restored to, and a pack is a backup object that contains record batches.

use std::fmt::Error;
use std::sync::Weak;

use ottla_backup::BackupError;
use ottla_backup::protocol::{BackupStatus, ProblemKind};
use ottla_log::TimestampMs;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use crate::backup::BackupService;

/// Reads a broker's backup status.
#[derive(Debug)]
pub struct BackupCollector(pub Weak<BackupService>);

impl Collector for BackupCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let Some(service) = self.0.upgrade() else { return Ok(()) };
        let status = service.status();
        if !service.is_enabled() && status.downloading.is_empty() && status.lost.is_empty() {
            return Ok(());
        }

        let seconds = |time: Option<TimestampMs>| time.unwrap_or_default().0.unsigned_abs() / 1000;
        let gauges = [
            (
                "ottla_backup_newest_point_timestamp_seconds",
                "Time of the newest complete restore point; 0 except on the backup coordinator",
                seconds(status.newest_point),
            ),
            (
                "ottla_backup_oldest_point_timestamp_seconds",
                "Earliest time that can be restored; 0 except on the backup coordinator",
                seconds(status.oldest_point),
            ),
            (
                "ottla_backup_fenced",
                "1 if another cluster writes to this cluster's backup",
                matches!(status.problem, Some(BackupError::Fenced(_))).into(),
            ),
            (
                "ottla_backup_download_remaining_bytes",
                "Restored bytes that this broker has not downloaded yet",
                status.remaining_bytes,
            ),
        ];

        for (name, help, value) in gauges.into_iter().chain(health_gauges(&status)) {
            ConstGauge::new(value).encode(encoder.encode_descriptor(
                name,
                help,
                None,
                MetricType::Gauge,
            )?)?;
        }

        let help = "Missing or corrupt backup objects that this broker has found as the backup coordinator";
        let counter =
            encoder.encode_descriptor("ottla_backup_damaged_objects", help, None, MetricType::Counter)?;
        ConstCounter::new(service.damaged_objects()).encode(counter)
    }
}

/// The name, the help text and the value of each gauge.
fn health_gauges(status: &BackupStatus) -> [(&'static str, &'static str, u64); 10] {
    let has = |kind: ProblemKind| u64::from(status.problems.contains_key(&kind));
    [
        (
            "ottla_backup_newest_point_age_seconds",
            "Time without a new complete restore point, by the monotonic clock; 0 except on the coordinator",
            status.point_age_ms / 1000,
        ),
        (
            "ottla_backup_no_complete_point",
            "1 if the backup coordinator knows no complete restore point",
            has(ProblemKind::NoCompletePoint),
        ),
        (
            "ottla_backup_packs_missing",
            "1 from the loss of a backup object until the damaged restore points have expired",
            has(ProblemKind::MissingPacks).max(has(ProblemKind::PointsDamaged)),
        ),
        (
            "ottla_backup_store_check_failing",
            "1 if a broker cannot read from the backup's store, or sees another store than the coordinator",
            has(ProblemKind::StoreCheckFailing),
        ),
        (
            "ottla_backup_clock_wrong",
            "1 if the brokers' clocks differ by over a minute, or the newest restore point is in the future",
            has(ProblemKind::WrongClock),
        ),
        (
            "ottla_backup_collection_failing",
            "1 if expired objects cannot be deleted from the backup",
            has(ProblemKind::CollectionFailing),
        ),
        (
            "ottla_backup_audit_failing",
            "1 if the search for missing packs keeps failing",
            has(ProblemKind::AuditFailing),
        ),
        (
            "ottla_backup_memory_low",
            "1 if the backup's index is about to outgrow a broker's memory",
            has(ProblemKind::LowMemory),
        ),
        (
            "ottla_backup_index_bytes",
            "Estimated memory of the backup's index; 0 except on the backup coordinator",
            status.index_bytes,
        ),
        (
            "ottla_backup_lost_offsets",
            "Offsets that restores from a damaged backup have left out of this cluster's topics",
            status
                .lost
                .iter()
                .map(|loss| loss.offsets.end.0.abs_diff(loss.offsets.start.0))
                .fold(0, u64::saturating_add),
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_raises_only_its_own_gauge() {
        for (kind, name) in [
            (ProblemKind::AuditFailing, "ottla_backup_audit_failing"),
            (ProblemKind::PointsDamaged, "ottla_backup_packs_missing"),
            (ProblemKind::StoreCheckFailing, "ottla_backup_store_check_failing"),
        ] {
            let problems = [(kind, String::new())].into();
            let gauges = health_gauges(&BackupStatus { problems, ..BackupStatus::default() });

            let raised: Vec<_> = gauges.iter().filter(|gauge| gauge.2 == 1).map(|gauge| gauge.0).collect();
            assert_eq!(raised, [name]);
        }
    }
}
