//! Audit lines for changes to topics and their partitions.

use ottla_quorum::image::resource_type;
use ottla_security::CLUSTER;
use ottla_wire::ErrorCode;
use ottla_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, CreatePartitionsRequest,
    CreateTopicsRequest, CreateTopicsResponse, DeleteRecordsRequest, DeleteTopicsRequest,
    ElectLeadersRequest,
};

use super::configs::assignment;
use super::{AuditWriter, Audited, Results, topic_key};
use crate::blocking;
use crate::broker::NodeContext;
use crate::request::RequestContext;

/// Logs the topics that a client has created by using them. Failures are left out, because a client repeats
/// them with every metadata refresh.
pub(in crate::api) fn log_auto_created(
    node: &NodeContext,
    context: &RequestContext,
    response: &CreateTopicsResponse,
) {
    if response.topics.iter().all(|topic| topic.error_code != 0) {
        return;
    }

    blocking::in_place(|| {
        let mut log = AuditWriter::new(node, context);
        for topic in response.topics.iter().filter(|topic| topic.error_code == 0) {
            log.change("Topic", &topic.name, "created automatically", Some(topic.error_code));
        }
    });
}

impl Audited for CreateTopicsRequest {
    fn is_change(&self, _: &NodeContext, _: &RequestContext) -> bool {
        !self.validate_only
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results = Results::new(response.topics.iter().map(|result| (&*result.name, result.error_code)));

        for topic in &self.topics {
            let size = match topic.assignments.len() {
                0 => format!("partitions={}, replicas={}", topic.num_partitions, topic.replication_factor),
                count => format!("partitions={count}"),
            };
            let configs = topic
                .configs
                .iter()
                .map(|config| assignment(resource_type::TOPIC, &config.name, config.value.as_deref()));
            let details = [size].into_iter().chain(configs);
            log.changes("Topic", &topic.name, details, results.of(&&*topic.name));
        }
    }
}

impl Audited for DeleteTopicsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let responses = || response.responses.iter();
        let by_name = Results::new(responses().map(|result| (result.name.as_deref(), result.error_code)));
        let by_id = Results::new(responses().map(|result| (result.topic_id, result.error_code)));

        for name in self.topic_names.iter().chain(self.topics.iter().filter_map(|topic| topic.name.as_ref()))
        {
            log.change("Topic", name, "", by_name.of(&Some(&**name)));
        }
        for id in self.topics.iter().filter(|topic| topic.name.is_none()).map(|topic| topic.topic_id) {
            let name = log.topic_name(id);
            log.change("Topic", name, format_args!("id={id}"), by_id.of(&id));
        }
    }
}

impl Audited for CreatePartitionsRequest {
    fn is_change(&self, _: &NodeContext, _: &RequestContext) -> bool {
        !self.validate_only
    }

    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let results = Results::new(response.results.iter().map(|result| (&*result.name, result.error_code)));

        for topic in &self.topics {
            let code = results.of(&&*topic.name);
            log.change("Topic", &topic.name, format_args!("partitions={}", topic.count), code);
        }
    }
}

impl Audited for DeleteRecordsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let codes = response.topics.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(move |result| ((topic_key(&topic.name), result.partition_index), result.error_code))
        });
        let results = Results::new(codes);

        for topic in &self.topics {
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let details = format!("partition={index}, offset={}", partition.offset);
                log.change("Topic", &topic.name, details, results.of(&(topic_key(&topic.name), index)));
            }
        }
    }
}

impl Audited for AlterPartitionReassignmentsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let codes = response.responses.iter().flat_map(|topic| {
            topic
                .partitions
                .iter()
                .map(move |result| ((topic_key(&topic.name), result.partition_index), result.error_code))
        });
        let results = Results::new(codes).with_request_error(response.error_code);

        for topic in &self.topics {
            for partition in &topic.partitions {
                let index = partition.partition_index;
                let details = match &partition.replicas {
                    Some(replicas) => format!("partition={index}, replicas={replicas:?}"),
                    None => format!("partition={index}, cancel"),
                };
                log.change("Topic", &topic.name, details, results.of(&(topic_key(&topic.name), index)));
            }
        }
    }
}

impl Audited for AlterReplicaLogDirsRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let codes = response.results.iter().flat_map(|topic| {
            topic.partitions.iter().map(move |result| {
                ((topic_key(&topic.topic_name), result.partition_index), result.error_code)
            })
        });
        let results = Results::new(codes);

        for directory in &self.dirs {
            let path = &directory.path;
            for topic in &directory.topics {
                for &index in &topic.partitions {
                    let code = results.of(&(topic_key(&topic.name), index));
                    log.change("Topic", &topic.name, format_args!("partition={index}, path={path}"), code);
                }
            }
        }
    }
}

impl Audited for ElectLeadersRequest {
    fn report(&self, response: &Self::Response, log: &mut AuditWriter<'_>) {
        let election = match self.election_type {
            0 => "preferred",
            1 => "unclean",
            _ => "unknown",
        };

        // Only the response lists the partitions of an election for the whole cluster.
        let topics = &response.replica_election_results;
        if log.is_canceled || (response.error_code != 0 && topics.is_empty()) {
            log.change("Cluster", CLUSTER, format_args!("election={election}"), Some(response.error_code));
        }

        let not_needed = ErrorCode::ElectionNotNeeded.code();
        for topic in topics {
            for result in topic.partition_result.iter().filter(|result| result.error_code != not_needed) {
                let details = format!("partition={}, election={election}", result.partition_id);
                log.change("Topic", &topic.topic, details, Some(result.error_code));
            }
        }
    }
}
