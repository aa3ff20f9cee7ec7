//! Reports stalled log directories in broker heartbeats, so that the controller hands over the leadership of
//! their partitions to other brokers (`docs/dev/decisions/0034`).

use std::sync::Arc;

use ottla_controller::stalled_directories;
use ottla_wire::messages::BrokerHeartbeatResponse;
use ottla_wire::{RawTaggedField, Uuid};

use crate::partition::LogDirectory;

/// The directories that a heartbeat lists as stalled.
#[derive(Clone, Debug, Default)]
pub(crate) struct StallReport {
    /// Incremented on every change.
    pub(crate) version: u64,
    directories: Vec<Arc<LogDirectory>>,
}

/// The result of a heartbeat that the controller accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StallResponse {
    /// The version of the report in that heartbeat.
    pub(crate) report_version: u64,
    /// The metadata offset that includes the resulting leader changes. `None` if the controller does not
    /// confirm reports, as with Apache Kafka.
    pub(crate) confirmed_offset: Option<i64>,
}

impl StallReport {
    /// Replaces the report with the `directories` that are stalled now. Returns whether it has changed.
    pub(crate) fn update(&mut self, directories: &[Arc<LogDirectory>]) -> bool {
        let before = self.ids();
        self.directories = directories.iter().filter(|dir| dir.is_stalled()).cloned().collect();

        let has_changed = self.ids() != before;
        self.version += u64::from(has_changed);
        has_changed
    }

    /// Encodes the report as tagged fields of a heartbeat. After a stall, even an empty report is sent,
    /// because its confirmation also covers earlier reports whose responses were lost.
    pub(crate) fn encode(&self) -> Vec<RawTaggedField> {
        if self.version == 0 { Vec::new() } else { stalled_directories::encode(&self.ids()) }
    }

    /// Marks the reported directories as handed over if the response confirms the report. Returns `None` for
    /// an error response.
    pub(crate) fn on_response(&self, response: &BrokerHeartbeatResponse) -> Option<StallResponse> {
        if response.error_code != 0 {
            return None;
        }

        let confirmed_offset = stalled_directories::confirmed_offset(response);
        if confirmed_offset.is_some() {
            self.directories.iter().for_each(|directory| directory.confirm_handover());
        }
        Some(StallResponse { report_version: self.version, confirmed_offset })
    }

    fn ids(&self) -> Vec<Uuid> {
        self.directories.iter().map(|directory| directory.id()).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use ottla_log::disk::{Disk, StdDisk};
    use ottla_wire::ErrorCode;
    use ottla_wire::messages::BrokerHeartbeatRequest;

    use super::*;
    use crate::partition::Handover;
    use crate::storage::FileSystem;

    fn directory(path: &Path, id: u8) -> Arc<LogDirectory> {
        let disk: Arc<dyn Disk> = Arc::new(StdDisk);
        let file_system = FileSystem::new(Arc::clone(&disk), path, Default::default());
        LogDirectory::new(path.to_owned(), Uuid::from_bytes([id; 16]), disk, file_system, Arc::default())
    }

    fn set_stalled(directory: &LogDirectory, is_stalled: bool) {
        let timeout = if is_stalled { Duration::ZERO } else { Duration::MAX };
        directory.stall_detector().tick(timeout, || None);
    }

    fn confirmation(report: &StallReport, offset: i64) -> BrokerHeartbeatResponse {
        let request = BrokerHeartbeatRequest { unknown_tagged_fields: report.encode(), ..Default::default() };
        let unknown_tagged_fields = stalled_directories::confirm(&request, offset);
        BrokerHeartbeatResponse { unknown_tagged_fields, ..Default::default() }
    }

    #[test]
    fn only_a_confirmed_report_hands_over_its_directories() {
        let root = tempfile::tempdir().unwrap();
        let mut report = StallReport::default();
        let directories = [1, 2].map(|id| directory(root.path(), id));
        let handed_over = || directories.each_ref().map(|dir| dir.is_handed_over());
        set_stalled(&directories[0], true);
        report.update(&directories);
        set_stalled(&directories[1], true);

        let unconfirmed = report.on_response(&BrokerHeartbeatResponse::default());
        assert_eq!(unconfirmed, Some(StallResponse { report_version: 1, confirmed_offset: None }));
        assert_eq!(handed_over(), [false, false]);
        assert!(directories[0].is_handover_pending());

        report.on_response(&confirmation(&report, 7));
        directories[0].set_handover(Handover::Requested);
        assert_eq!(handed_over(), [true, false]);

        set_stalled(&directories[0], false);
        directories[0].set_handover(Handover::Withdrawn { report_version: 2, offset: None });
        set_stalled(&directories[0], true);
        assert_eq!(handed_over(), [false, false], "a second stall needs its own confirmation");
    }

    #[test]
    fn the_response_to_an_emptied_report_has_the_confirmed_offset() {
        let root = tempfile::tempdir().unwrap();
        let mut report = StallReport::default();
        let directories = [directory(root.path(), 1)];
        assert!(!report.update(&directories) && report.encode().is_empty());

        for is_stalled in [true, false] {
            set_stalled(&directories[0], is_stalled);
            assert!(report.update(&directories));
        }
        let response = report.on_response(&confirmation(&report, 7));
        assert_eq!(response, Some(StallResponse { report_version: 2, confirmed_offset: Some(7) }));

        let error_code = ErrorCode::NotController.code();
        assert_eq!(report.on_response(&BrokerHeartbeatResponse { error_code, ..Default::default() }), None);
    }
}
