//! Builds the client configurations for a parity case: the main load, and the bystander, which is a low-rate
//! client on another topic that shows the impact on unrelated traffic.

use super::protocol::{ClientJob, ClientProperties};
use crate::compare::parity::case::{ClientLibrary, DeliveryGuarantee, KIB, MIB, PRODUCER_BUFFER, ParityCase};
use crate::record;

/// Also the client ID, to which quotas apply.
pub(crate) const LOAD_TOPIC: &str = "load";
pub(crate) const BYSTANDER_TOPIC: &str = "bystander";
pub(crate) const BYSTANDER_PARTITIONS: u32 = 3;

/// The maximum batch size: Kafka's default, unless the records need more.
pub(crate) fn max_batch_bytes(case: &ParityCase) -> u32 {
    if case.producers.record_bytes < 1_000_000 { MIB } else { 6 * MIB }
}

/// `connection` has the bootstrap servers and the TLS properties.
pub(crate) fn load_job(case: &ParityCase, connection: &ClientProperties) -> ClientJob {
    let producers = &case.producers;
    let record_bytes = producers.record_bytes as usize;
    let batch_records = (producers.batch_bytes / producers.record_bytes).max(1);

    ClientJob {
        topic: LOAD_TOPIC.to_owned(),
        partitions: case.cluster.partitions,
        producers: producers.count,
        groups: case.consumers.groups,
        slow_group: case.consumers.slow_group,
        record_bytes,
        random_bytes: if producers.codec == "none" {
            record_bytes
        } else {
            record::HEADER + record_bytes / 5
        },
        stride: if producers.sticky { batch_records.into() } else { 1 },
        compacted: case.cluster.compacted,
        transactional: producers.guarantee == DeliveryGuarantee::Transactional,
        producer_properties: merge_properties(connection, producer_properties(case)),
        consumer_properties: merge_properties(connection, consumer_properties(case)),
    }
}

/// The bystander uses librdkafka's defaults, plus idempotence and synchronous commits.
pub(crate) fn bystander_job(connection: &ClientProperties) -> ClientJob {
    ClientJob {
        topic: BYSTANDER_TOPIC.to_owned(),
        partitions: BYSTANDER_PARTITIONS,
        producers: 1,
        groups: 1,
        record_bytes: 200,
        random_bytes: 200,
        stride: 1,
        producer_properties: merge_properties(connection, vec![("enable.idempotence", true.to_string())]),
        consumer_properties: merge_properties(connection, common_consumer_properties()),
        ..ClientJob::default()
    }
}

fn producer_properties(case: &ParityCase) -> Vec<(&'static str, String)> {
    let producers = &case.producers;
    let acks = match producers.guarantee {
        DeliveryGuarantee::Acks0 => "0",
        DeliveryGuarantee::Acks1 => "1",
        _ => "all",
    };
    let mut properties = vec![
        ("client.id", LOAD_TOPIC.to_owned()),
        ("acks", acks.to_owned()),
        ("enable.idempotence", (producers.guarantee >= DeliveryGuarantee::Idempotent).to_string()),
        ("compression.type", producers.codec.clone()),
        ("batch.size", producers.batch_bytes.to_string()),
        ("linger.ms", producers.linger_ms.to_string()),
    ];
    properties.extend(producers.metadata_max_age_ms.map(|age| ("metadata.max.age.ms", age.to_string())));

    let buffer = (PRODUCER_BUFFER / producers.count).max(max_batch_bytes(case));
    let sizes = match case.library {
        ClientLibrary::Java => [("buffer.memory", buffer), ("max.request.size", max_batch_bytes(case))],
        ClientLibrary::Librdkafka => {
            [("queue.buffering.max.kbytes", buffer / KIB), ("message.max.bytes", max_batch_bytes(case))]
        }
    };
    properties.extend(sizes.map(|(key, size)| (key, size.to_string())));
    properties
}

fn consumer_properties(case: &ParityCase) -> Vec<(&'static str, String)> {
    let consumers = &case.consumers;
    let isolation = if consumers.read_committed { "read_committed" } else { "read_uncommitted" };
    let mut properties = common_consumer_properties();
    properties.extend([
        ("client.id", LOAD_TOPIC.to_owned()),
        ("group.protocol", consumers.group_protocol.clone()),
        ("fetch.min.bytes", consumers.fetch_min_bytes.to_string()),
        ("max.partition.fetch.bytes", consumers.partition_fetch_bytes.to_string()),
        ("isolation.level", isolation.to_owned()),
    ]);

    let wait = consumers.fetch_max_wait_ms.to_string();
    match case.library {
        ClientLibrary::Java => properties.push(("fetch.max.wait.ms", wait)),
        // With the default backoff, a fast broker fills the consumer's prefetch queue, and the consumer then
        // stops fetching for a second.
        ClientLibrary::Librdkafka => {
            properties.extend([("fetch.wait.max.ms", wait), ("fetch.queue.backoff.ms", 10.to_string())]);
        }
    }
    properties
}

fn common_consumer_properties() -> Vec<(&'static str, String)> {
    let properties =
        [("auto.offset.reset", "earliest"), ("enable.auto.commit", "false"), ("check.crcs", "true")];
    properties.map(|(key, value)| (key, value.to_owned())).into()
}

fn merge_properties(
    connection: &ClientProperties,
    extra_properties: Vec<(&str, String)>,
) -> ClientProperties {
    connection
        .clone()
        .into_iter()
        .chain(extra_properties.into_iter().map(|(key, value)| (key.to_owned(), value)))
        .collect()
}
