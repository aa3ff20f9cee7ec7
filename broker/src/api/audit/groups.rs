//! Audit lines for changes to groups and their offsets.

use std::collections::BTreeSet;

use ottla_wire::messages::{
    AlterShareGroupOffsetsRequest, DeleteGroupsRequest, DeleteShareGroupOffsetsRequest, LeaveGroupRequest,
    OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest,
};
use tracing::{Level, enabled};

use super::{AuditWriter, Audited, Results, is_admin_client, is_java_admin_client, topic_key, truncated};
use crate::broker::NodeContext;
use crate::request::RequestContext;
use crate::telemetry::loggers::AUDIT;

impl Audited for DeleteGroupsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results =
            Results::new(response.results.iter().map(|result| (&result.group_id, result.error_code)));

        for group in &self.groups_names {
            log.change("Group", group, "", results.of(&group));
        }
    }
}

impl Audited for OffsetCommitRequest {
    /// An offset reset is the same request as each commit of a consumer that assigns its own partitions.
    fn is_change(&self, _: &NodeContext, context: &RequestContext) -> bool {
        self.generation_id_or_member_epoch < 0 && (logs_every_commit(context) || may_be_reset(self, context))
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        if !log.is_canceled
            && !logs_every_commit(log.context)
            && !record_outcome(&self.group_id, response, log.context)
        {
            return;
        }

        let codes = response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |result| {
                ((topic_key(&topic.name), topic.topic_id, result.partition_index), result.error_code)
            })
        });
        let results = Results::new(codes);

        let group = truncated(&self.group_id);
        for topic in &self.topics {
            let name =
                if topic.name.is_empty() { log.topic_name(topic.topic_id) } else { topic.name.clone() };
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let offset = partition.committed_offset;
                let code = results.of(&(topic_key(&topic.name), topic.topic_id, index));
                log.change(
                    "Group",
                    &group,
                    format_args!("topic={name}, partition={index}, offset={offset}"),
                    code,
                );
            }
        }
    }
}

impl Audited for OffsetDeleteRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let codes = response.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(move |result| ((topic_key(&topic.name), result.partition_index), result.error_code))
        });
        let results = Results::new(codes).with_request_error(response.error_code);

        let group = truncated(&self.group_id);
        for topic in &self.topics {
            let name = &topic.name;
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let code = results.of(&(topic_key(name), index));
                log.change("Group", &group, format_args!("topic={name}, partition={index}"), code);
            }
        }
    }
}

impl Audited for AlterShareGroupOffsetsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let codes = response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |result| {
                ((topic_key(&topic.topic_name), result.partition_index), result.error_code)
            })
        });
        let results = Results::new(codes).with_request_error(response.error_code);

        let group = truncated(&self.group_id);
        for topic in &self.topics {
            let name = &topic.topic_name;
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let offset = partition.start_offset;
                let code = results.of(&(topic_key(name), index));
                log.change(
                    "Group",
                    &group,
                    format_args!("topic={name}, partition={index}, offset={offset}"),
                    code,
                );
            }
        }
    }
}

impl Audited for DeleteShareGroupOffsetsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results =
            Results::new(response.responses.iter().map(|result| (&result.topic_name, result.error_code)))
                .with_request_error(response.error_code);

        let group = truncated(&self.group_id);
        for name in self.topics.iter().map(|topic| &topic.topic_name) {
            log.change("Group", &group, format_args!("topic={name}"), results.of(&name));
        }
    }
}

impl Audited for LeaveGroupRequest {
    /// A consumer that leaves by itself always sends its member ID. Java's admin client sends one too when it
    /// removes all members, but its default reason identifies it (KIP-800).
    fn is_change(&self, _: &NodeContext, context: &RequestContext) -> bool {
        is_java_admin_client(context)
            || self.members.iter().any(|member| {
                member.member_id.is_empty()
                    || member.reason.as_deref().is_some_and(|reason| reason.ends_with("by an admin"))
            })
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let codes = response.members.iter().map(|result| result.error_code);
        let results = Results::new(codes.enumerate()).with_request_error(response.error_code);

        let group = truncated(&self.group_id);
        for (index, member) in self.members.iter().enumerate() {
            let id = member.group_instance_id.as_ref().unwrap_or(&member.member_id);
            log.change("Group", &group, format_args!("member={id}"), results.of(&index));
        }
    }
}

fn logs_every_commit(context: &RequestContext) -> bool {
    is_admin_client(context) || enabled!(target: AUDIT, Level::DEBUG)
}

/// A consumer keeps committing on its connection, and never describes groups. A tool commits once.
fn may_be_reset(request: &OffsetCommitRequest, context: &RequestContext) -> bool {
    let commits = context.connection_state.audited_commits.lock();
    !commits.has_succeeded(&request.group_id)
        && (commits.has_described_groups() || !is_from_consumer(request, context))
}

/// Whether the commit has the default ID of Java's consumer, or the leader epoch of a fetched record.
fn is_from_consumer(request: &OffsetCommitRequest, context: &RequestContext) -> bool {
    let group: &str = &request.group_id;
    let id_suffix = context.client().strip_prefix("consumer-").and_then(|rest| rest.strip_prefix(group));
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);

    id_suffix.is_some_and(|suffix| suffix.starts_with('-'))
        || partitions.any(|partition| partition.committed_leader_epoch >= 0)
}

/// Returns whether the outcome is new on this connection. A reset that succeeds on a retry must be logged,
/// but not each commit of a consumer that keeps failing.
fn record_outcome(group: &str, response: &OffsetCommitResponse, context: &RequestContext) -> bool {
    let results = response.topics.iter().flat_map(|topic| &topic.partitions);
    let errors: BTreeSet<i16> = results.map(|result| result.error_code).filter(|code| *code != 0).collect();

    !response.topics.is_empty() && context.connection_state.audited_commits.lock().record(group, &errors)
}
