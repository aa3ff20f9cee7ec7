//! Traffic per topic and in total (`kafka.server:type=BrokerTopicMetrics`).

use std::fmt::Error;

use ottla_log::LogAppendInfo;
use ottla_wire::Records;
use ottla_wire::messages::fetch_response::PartitionData;
use prometheus_client::encoding::{EncodeLabelSet, LabelSetEncoder};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

/// The label of a topic. The sum over all topics has none, as in Kafka.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct TopicLabel {
    topic: Option<String>,
}

impl EncodeLabelSet for TopicLabel {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> Result<(), Error> {
        match &self.topic {
            Some(topic) => [("topic", topic.as_str())].encode(encoder),
            None => Ok(()),
        }
    }
}

impl TopicLabel {
    const ALL: Self = Self { topic: None };
}

/// Counts per topic.
#[derive(Debug, Default)]
pub struct TopicMetrics {
    messages_in: Family<TopicLabel, Counter>,
    bytes_in: Family<TopicLabel, Counter>,
    bytes_out: Family<TopicLabel, Counter>,
    produce_requests: Family<TopicLabel, Counter>,
    fetch_requests: Family<TopicLabel, Counter>,
    failed_produce_requests: Family<TopicLabel, Counter>,
    failed_fetch_requests: Family<TopicLabel, Counter>,
}

impl TopicMetrics {
    /// Counts one partition of a produce request. `topic` is `None` if it does not exist, because only a
    /// deletion removes a topic's series. `appended` is `None` for a failure.
    pub fn record_produce(&self, topic: Option<&str>, appended: Option<&LogAppendInfo>) {
        let topic_label = topic.map(|topic| TopicLabel { topic: Some(topic.to_owned()) });

        for label in [Some(&TopicLabel::ALL), topic_label.as_ref()].into_iter().flatten() {
            // Failures start at 0 with the topic's first request, so that rates show the first failure.
            if self.produce_requests.get_or_create(label).inc() == 0 {
                drop(self.failed_produce_requests.get_or_create(label));
            }

            match appended {
                Some(appended) if !appended.duplicate => {
                    let records = u64::try_from(appended.record_count).unwrap_or(0);
                    self.messages_in.get_or_create(label).inc_by(records);
                    self.bytes_in.get_or_create(label).inc_by(appended.size as u64);
                }
                Some(_) => {}
                None => {
                    self.failed_produce_requests.get_or_create(label).inc();
                }
            }
        }
    }

    /// Counts the partitions of one topic that a fetch has read. `topic` is `None` if it does not exist. As
    /// in Kafka, bytes out excludes replication traffic.
    pub fn record_fetch<'a>(
        &self,
        topic: Option<&str>,
        partitions: impl Iterator<Item = &'a PartitionData>,
        is_follower: bool,
    ) {
        let mut total = 0;
        let mut failed = 0;
        let mut bytes = 0;
        for data in partitions {
            total += 1;
            failed += u64::from(data.error_code != 0);
            bytes += data.records.as_ref().map_or(0, Records::len);
        }

        let topic_label = topic.map(|topic| TopicLabel { topic: Some(topic.to_owned()) });
        for label in [Some(&TopicLabel::ALL), topic_label.as_ref()].into_iter().flatten() {
            let is_first = self.fetch_requests.get_or_create(label).inc_by(total) == 0;
            if failed > 0 || is_first {
                self.failed_fetch_requests.get_or_create(label).inc_by(failed);
            }
            if failed < total && !is_follower {
                self.bytes_out.get_or_create(label).inc_by(bytes as u64);
            }
        }
    }

    /// Counts bytes that a share group has fetched.
    pub fn record_share_fetch(&self, topic: &str, bytes: usize) {
        for label in [&TopicLabel::ALL, &TopicLabel { topic: Some(topic.to_owned()) }] {
            self.bytes_out.get_or_create(label).inc_by(bytes as u64);
        }
    }

    /// Records in, bytes in and bytes out, summed over all topics.
    pub fn totals(&self) -> (u64, u64, u64) {
        let all = |family: &Family<TopicLabel, Counter>| family.get_or_create(&TopicLabel::ALL).get();
        (all(&self.messages_in), all(&self.bytes_in), all(&self.bytes_out))
    }

    /// Drops the counts of a deleted topic.
    pub fn remove_topic(&self, topic: &str) {
        let label = TopicLabel { topic: Some(topic.to_owned()) };
        for family in self.families() {
            family.2.remove(&label);
        }
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        for (name, help, family) in self.families() {
            drop(family.get_or_create(&TopicLabel::ALL));
            registry.register(format!("kafka_server_brokertopicmetrics_{name}"), help, family.clone());
        }
    }

    fn families(&self) -> [(&'static str, &'static str, &Family<TopicLabel, Counter>); 7] {
        [
            ("messagesin", "Records appended for producers", &self.messages_in),
            ("bytesin", "Bytes appended for producers", &self.bytes_in),
            ("bytesout", "Bytes sent to consumers", &self.bytes_out),
            ("totalproducerequests", "Partitions in produce requests", &self.produce_requests),
            ("totalfetchrequests", "Partitions read for fetch requests", &self.fetch_requests),
            (
                "failedproducerequests",
                "Produce failures, counted once per partition per request",
                &self.failed_produce_requests,
            ),
            (
                "failedfetchrequests",
                "Fetch failures, counted once per partition per request",
                &self.failed_fetch_requests,
            ),
        ]
    }
}
