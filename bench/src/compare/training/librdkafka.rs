//! The training's librdkafka clients. Unlike the Java client, librdkafka sends a request per partition, has
//! no fetch sessions, and adds partitions to a transaction itself.

use std::time::{Duration, Instant};

use anyhow::ensure;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};

use super::TIMEOUT;
use super::mix::TrainingLoad;
use super::payload::json_values;
use crate::client::{ClientErrorLogger, Target};
use crate::schedule::Schedule;

const RECORDS_PER_TRANSACTION: u32 = 100;

pub(super) fn produce(target: &Target, load: &TrainingLoad) -> anyhow::Result<()> {
    let producer = create_producer(target, load)?;
    if load.is_transactional {
        producer.init_transactions(TIMEOUT)?;
        producer.begin_transaction()?;
    }

    let values = json_values(load.record_bytes);
    let schedule = load.records_per_second.map(|rate| Schedule::new(rate.into()));
    let start = Instant::now();
    for (number, value) in (0..load.records).zip(values.iter().cycle()) {
        if let Some(schedule) = schedule {
            std::thread::sleep(
                Duration::from_nanos(schedule.due(number.into())).saturating_sub(start.elapsed()),
            );
        }
        if load.is_transactional && number > 0 && number.is_multiple_of(RECORDS_PER_TRANSACTION) {
            producer.commit_transaction(TIMEOUT)?;
            producer.begin_transaction()?;
        }

        let key = load.keys.map(|keys| (number % keys).to_string());
        let header = Header { key: "content-type", value: Some("application/json") };
        let mut record =
            BaseRecord::to(load.topic).payload(value).headers(OwnedHeaders::new().insert(header));
        record.key = key.as_ref();
        producer.send(record).map_err(|(error, _)| error)?;
    }

    if load.is_transactional {
        producer.commit_transaction(TIMEOUT)?;
    }
    Ok(producer.flush(TIMEOUT)?)
}

pub(super) fn consume(target: &Target, load: &TrainingLoad, group: &str) -> anyhow::Result<()> {
    let mut config = target.config();
    config.set("group.id", group).set("auto.offset.reset", "earliest").set("auto.commit.interval.ms", "100");
    for (key, value) in load.consumer_properties() {
        config.set(key, value);
    }
    let consumer: BaseConsumer<_> = config.create_with_context(ClientErrorLogger::new(group.to_owned()))?;
    consumer.subscribe(&[load.topic])?;

    let deadline = Instant::now() + TIMEOUT;
    let mut records = 0;
    while records < load.records {
        ensure!(Instant::now() < deadline, "read only {records} of {} records", load.records);
        if let Some(Ok(_)) = consumer.poll(Duration::from_millis(100)) {
            records += 1;
        }
    }
    Ok(())
}

fn create_producer(
    target: &Target,
    load: &TrainingLoad,
) -> anyhow::Result<ThreadedProducer<DefaultProducerContext>> {
    let mut config = target.config();
    // The queue holds the whole load, so that no send has to wait.
    config.set("queue.buffering.max.messages", load.records.to_string());
    if load.is_transactional {
        config.set("transactional.id", load.topic);
    }
    for (key, value) in load.producer_properties {
        config.set(*key, *value);
    }
    Ok(config.create()?)
}
