//! Audit lines for backup and restore requests, which are sent in tagged fields of DescribeCluster.

use ottla_backup::BackupError;
use ottla_backup::protocol::{
    BackupCall as _, BackupRequest, CreateRestorePointRequest, DamagedTopicRestore, RetentionHoldChange,
    TopicRestore,
};
use ottla_security::CLUSTER;
use ottla_wire::ErrorCode;
use ottla_wire::messages::DescribeClusterRequest;

use super::writer::SUCCESS;
use super::{AuditWriter, Audited, has_cluster_action, is_from_broker};
use crate::broker::NodeContext;
use crate::request::RequestContext;

/// The largest request that is decoded only to log its denial. The tools' requests are far smaller.
const MAX_DENIED_BYTES: usize = 4096;

impl Audited for DescribeClusterRequest {
    fn is_change(&self, node: &NodeContext, context: &RequestContext) -> bool {
        let size: usize = self.unknown_tagged_fields.iter().map(|field| field.data.len()).sum();
        BackupRequest::is_in(self)
            && !is_from_broker(node, context)
            && (size <= MAX_DENIED_BYTES || has_cluster_action(node, context))
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let Ok(request) = BackupRequest::from_kafka(self) else { return };

        match request {
            BackupRequest::RestoreTopic(restore)
            | BackupRequest::RestoreDamagedTopic(DamagedTopicRestore(restore)) => {
                let result = result_name(log, &TopicRestore::result_of(response));
                let details = format!("restore from the backup of {}", restore.topic);
                log.change_with_result("Topic", restore.new_name, details, result);
            }
            BackupRequest::TakePoint(_) => {
                let result = result_name(log, &CreateRestorePointRequest::result_of(response));
                log.change_with_result("Cluster", CLUSTER, "create a restore point", result);
            }
            BackupRequest::ChangeRetentionHold(change) => {
                let result = result_name(log, &RetentionHoldChange::result_of(response));
                let details = match change.until {
                    Some(until) => format!("hold retention until {}", until.0),
                    None => "end the retention hold".to_owned(),
                };
                log.change_with_result("Topic", change.topic.as_deref().unwrap_or("*"), details, result);
            }
            // Requests that the operator polls with, and the steps that nodes request from each other.
            BackupRequest::Status(_)
            | BackupRequest::Name(_)
            | BackupRequest::Probe(_)
            | BackupRequest::Sample(_)
            | BackupRequest::Hold(_)
            | BackupRequest::Release(_)
            | BackupRequest::Epochs(_)
            | BackupRequest::Upload(_)
            | BackupRequest::Downloaded(_)
            | BackupRequest::CommitOffsets(_)
            | BackupRequest::ResetShareOffsets(_)
            | BackupRequest::AbortTransactions(_)
            | BackupRequest::Change(_) => {}
        }
    }
}

fn result_name<T>(log: &AuditWriter<'_>, result: &Result<T, BackupError>) -> &'static str {
    match result {
        Ok(_) => SUCCESS,
        Err(_) if has_cluster_action(log.node, log.context) => "FAILED",
        Err(_) => ErrorCode::ClusterAuthorizationFailed.name(),
    }
}
