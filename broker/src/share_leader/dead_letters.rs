//! Writes a dead-letter queue (DLQ) record for each record that a share group gives up on (KIP-1191).
//!
//! DLQ records are written at least once. The source records wait while the DLQ topic is unavailable. If the
//! DLQ is misconfigured, they are archived without a DLQ record, as in Kafka, and the reason is logged.

use bytes::Bytes;
use ottla_common::clock;
use ottla_coordinators::share_state::{DeliverySettings, OffsetRange};
use ottla_log::{AppendOrigin, LeaderEpoch};
use ottla_quorum::MetadataImage;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::{CreateTopicsRequest, ProduceRequest, ProduceResponse};
use ottla_wire::{ErrorCode, Str, Uuid};
use tracing::warn;

use super::source_records::{READ_BYTES, SourceRecords, source_records};
use super::{HostedSharePartition, SharePartitionManager, retry_with_backoff};
use crate::cluster_client::inter_broker_sender::{BatchedRequest, leader, response_error};
use crate::partition::{RequiredAcks, topic_config};

/// The topic config that allows a topic to be used as a DLQ.
const DLQ_ENABLE_CONFIG: &str = "errors.deadletterqueue.group.enable";
/// The timeout of CreateTopics and Produce requests.
const TIMEOUT_MS: i32 = 10_000;

/// The headers that the broker adds. A record that was in a DLQ before loses its earlier ones.
const DLQ_HEADERS: [&str; 6] = [
    "__dlq.errors.topic",
    "__dlq.errors.partition",
    "__dlq.errors.offset",
    "__dlq.errors.group",
    "__dlq.errors.delivery.count",
    "__dlq.errors.message",
];

impl HostedSharePartition {
    /// Writes the DLQ records for `span`, whose value is the delivery count. On success, the source records
    /// may be archived.
    pub(super) async fn send_dead_letters(
        &self,
        span: OffsetRange<i16>,
        settings: &DeliverySettings,
    ) -> Result<(), ErrorCode> {
        let Some(topic) = &settings.dlq_topic else { return Ok(()) };

        let sent = match self.manager.dlq_topic_problem(topic) {
            None => self
                .send_all(topic, span, settings)
                .await
                .map_err(|error| (error.is_retriable(), error.to_string())),
            Some(problem) => Err((false, problem)),
        };
        let Err((is_retriable, reason)) = sent else { return Ok(()) };

        let group = &self.key.group;
        let partition = self.partition.name();
        let OffsetRange { first, last, .. } = span;
        if is_retriable {
            warn!(%group, %partition, first, last, %topic, reason, "failed to write to the dead-letter queue topic; retrying");
            return Err(ErrorCode::LeaderNotAvailable);
        }

        warn!(%group, %partition, first, last, %topic, reason, "archived records without writing them to the dead-letter queue topic");
        Ok(())
    }

    async fn send_all(
        &self,
        topic: &Str,
        span: OffsetRange<i16>,
        settings: &DeliverySettings,
    ) -> Result<(), ErrorCode> {
        let max_bytes =
            topic_config(&self.manager.config, &self.manager.image(), topic).log.max_message_bytes;
        let max_bytes = usize::try_from(max_bytes).unwrap_or(usize::MAX);

        let mut first = span.first;
        while first <= span.last {
            let mut copies = SourceRecords::new();
            if settings.copies_records_to_dlq {
                let read = || {
                    let partition = self.partition.name().clone();
                    self.read(first, settings, (READ_BYTES, true), move |read| {
                        source_records(&partition, &read.records.read()?, first..=span.last, max_bytes)
                    })
                };
                // The records may have to be downloaded first.
                copies = retry_with_backoff(read, |error| error == ErrorCode::ReplicaNotAvailable).await?;
            }

            let last = copies.keys().next_back().copied().unwrap_or(span.last);
            let dlq_record = |offset| {
                let mut record = copies.remove(&offset).unwrap_or_default();
                record.timestamp = clock::now().0;
                record.headers.retain(|(name, _)| !is_dlq_header(name));
                record.headers.extend(self.headers(offset, span.value, settings));
                record
            };
            self.manager
                .produce_dlq_records(topic, self.key.partition, (first..=last).map(dlq_record).collect())
                .await?;
            first = last + 1;
        }
        Ok(())
    }

    fn headers(
        &self,
        offset: i64,
        deliveries: i16,
        settings: &DeliverySettings,
    ) -> Vec<(Str, Option<Bytes>)> {
        let message = if deliveries >= settings.delivery_count_limit {
            "Offset delivery count exceeded the threshold."
        } else {
            "Offset rejected by client."
        };
        let values = [
            self.topic().to_string(),
            self.key.partition.to_string(),
            offset.to_string(),
            self.key.group.to_string(),
            deliveries.to_string(),
            message.to_owned(),
        ];
        let header = |(name, value): (_, String)| (Str::from_static(name), Some(value.into()));
        DLQ_HEADERS.into_iter().zip(values).map(header).collect()
    }
}

impl SharePartitionManager {
    /// The reason why a topic cannot be used as a DLQ, if any. Without this check, a user who can configure a
    /// group could write to any topic.
    fn dlq_topic_problem(&self, topic: &Str) -> Option<String> {
        let image = self.image();
        let share_config = &self.config.group.share;
        let dynamic = |key| self.dynamic_config(&image, key);
        let prefix = dynamic("errors.deadletterqueue.topic.name.prefix")
            .unwrap_or_else(|| share_config.dead_letter_prefix.clone());
        let auto_create = dynamic("errors.deadletterqueue.auto.create.topics.enable");
        let auto_create = auto_create
            .map_or(share_config.creates_dead_letter_topics, |value| value.eq_ignore_ascii_case("true"));

        match image.topics.by_name(topic) {
            _ if topic.starts_with("__") || !topic.starts_with(&prefix) => Some(format!(
                "the topic name must start with errors.deadletterqueue.topic.name.prefix, which is \
                 {prefix:?}, and must not start with __"
            )),
            Some(_) if !topic_config(&self.config, &image, topic).is_dlq_enabled => {
                Some(format!("the topic requires the config {DLQ_ENABLE_CONFIG}=true"))
            }
            None if !auto_create => {
                Some(format!("the topic does not exist: create it with {DLQ_ENABLE_CONFIG}=true"))
            }
            _ => None,
        }
    }

    fn dynamic_config(&self, image: &MetadataImage, key: &str) -> Option<String> {
        let layers = [image.configs.broker(self.config.node_id), image.configs.default_broker()];
        layers.iter().find_map(|values| Some(values.get(key)?.trim().to_owned()))
    }

    /// Writes DLQ records in order. A record that is too large for the topic is written without the original
    /// key, value and headers.
    async fn produce_dlq_records(
        &self,
        topic: &Str,
        source_partition: i32,
        records: Vec<Record>,
    ) -> Result<(), ErrorCode> {
        let mut pending = vec![records];
        while let Some(mut records) = pending.pop() {
            let mut batch = BatchBuilder::new(0);
            records.iter().cloned().for_each(|record| batch.push(record));
            let batch = batch.build();

            match retry_with_backoff(
                || self.try_produce(topic, source_partition, batch.clone()),
                ErrorCode::is_retriable,
            )
            .await
            {
                Err(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) if records.len() > 1 => {
                    pending.extend([records.split_off(records.len() / 2), records]);
                }
                Err(ErrorCode::MessageTooLarge) if records.iter().any(has_copy) => {
                    pending.push(records.into_iter().map(without_copy).collect());
                }
                outcome => outcome?,
            }
        }
        Ok(())
    }

    async fn try_produce(&self, topic: &Str, source_partition: i32, batch: Bytes) -> Result<(), ErrorCode> {
        let image = self.image();
        let Some(topic_image) = image.topics.by_name(topic) else {
            return self.create_dlq_topic(topic).await.and(Err(ErrorCode::UnknownTopicOrPartition));
        };

        let partition = source_partition
            .checked_rem(i32::try_from(topic_image.partitions.len()).unwrap_or(1))
            .unwrap_or(0);
        let node = leader(&image, topic, partition).ok_or(ErrorCode::LeaderNotAvailable)?;
        if node != self.config.node_id {
            let item = DlqBatch { topic: topic.clone(), topic_id: topic_image.id, partition, batch };
            return self.dlq_sender.send(node, item).await.unwrap_or(Err(ErrorCode::NetworkException));
        }

        let local = self.partitions.find(topic, partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let epoch = LeaderEpoch(local.leadership().epoch);
        let append = local.append_unless_blocked(|replica| {
            replica.append(batch, AppendOrigin::Client, RequiredAcks::All, clock::now())
        });
        let appended = append.await.map_err(|error| error.code())?;
        local.wait_committed_in_epoch(epoch, appended.last_offset.plus(1)).await.map_err(|error| error.code())
    }

    async fn create_dlq_topic(&self, name: &Str) -> Result<(), ErrorCode> {
        let config = |(name, value): (&str, &str)| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.into()),
            ..Default::default()
        };
        let configs =
            [(DLQ_ENABLE_CONFIG, "true"), ("message.timestamp.type", "CreateTime")].map(config).into();
        let topic = CreatableTopic {
            name: name.clone(),
            num_partitions: -1,
            replication_factor: -1,
            configs,
            ..Default::default()
        };

        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: TIMEOUT_MS, ..Default::default() };
        let response =
            self.channel.clone().call(move |_| request).await.map_err(|_| ErrorCode::NotController)?;
        match response_error(response.topics.first().map(|result| &result.error_code)) {
            ErrorCode::None | ErrorCode::TopicAlreadyExists => Ok(()),
            error => Err(error),
        }
    }
}

fn is_dlq_header(name: &str) -> bool {
    DLQ_HEADERS.contains(&name)
}

/// Whether a DLQ record has any part of its source record.
fn has_copy(record: &Record) -> bool {
    record.key.is_some() || record.value.is_some() || record.headers.len() > DLQ_HEADERS.len()
}

fn without_copy(mut record: Record) -> Record {
    record.headers.retain(|(name, _)| is_dlq_header(name));
    Record { key: None, value: None, ..record }
}

/// A batch of DLQ records to produce to another broker.
pub(super) struct DlqBatch {
    topic: Str,
    topic_id: Uuid,
    partition: i32,
    batch: Bytes,
}

impl BatchedRequest for DlqBatch {
    type Request = ProduceRequest;
    /// All batches share one key, so each gets its own request.
    type Key = ();
    type Output = Result<(), ErrorCode>;
    const IN_FLIGHT: usize = 4;

    fn key(&self) {}

    fn request(items: &[Self]) -> ProduceRequest {
        let topic = |item: &Self| {
            let row = PartitionProduceData {
                index: item.partition,
                records: Some(item.batch.clone().into()),
                ..Default::default()
            };
            TopicProduceData {
                name: item.topic.clone(),
                topic_id: item.topic_id,
                partition_data: vec![row],
                ..Default::default()
            }
        };
        ProduceRequest {
            acks: -1,
            timeout_ms: TIMEOUT_MS,
            topic_data: items.iter().map(topic).collect(),
            ..Default::default()
        }
    }

    fn results(_: &[Self], response: &ProduceResponse) -> Vec<Self::Output> {
        let error = response_error(
            response
                .responses
                .iter()
                .flat_map(|topic| &topic.partition_responses)
                .map(|row| &row.error_code)
                .next(),
        );
        vec![if error.is_error() { Err(error) } else { Ok(()) }]
    }
}
