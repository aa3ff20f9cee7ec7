//! Runs the training's loads. A load fails unless its consumer gets every record.

use anyhow::{Context as _, ensure};

use super::mix::{Library, TrainingLoad};
use super::nodes::{NODES, TrainingNodes};
use super::payload::json_values;
use super::{TIMEOUT, librdkafka};
use crate::client::{Target, Topic};
use crate::compare::scratch::{ScratchDir, TlsIdentity};
use crate::compare::store::join;
use crate::compare::tool::{ConsumerSummary, ProducerSummary, Tool, has_timed_out};

pub(super) struct Clients<'a> {
    pub target: Target,
    directory: &'a ScratchDir,
}

impl<'a> Clients<'a> {
    pub fn create(
        nodes: &TrainingNodes,
        directory: &'a ScratchDir,
        identity: Option<&TlsIdentity>,
    ) -> anyhow::Result<Self> {
        std::os::unix::fs::symlink(&nodes.binary, directory.file("ottla-tools"))?;
        let properties = identity.map(TlsIdentity::client_properties).unwrap_or_default();
        std::fs::write(directory.file("client.properties"), properties)?;

        let bootstrap = nodes.cluster.bootstrap();
        let target = match identity {
            Some(identity) => identity.target(bootstrap),
            None => Target { bootstrap, settings: Vec::new() },
        };
        Ok(Self { target, directory })
    }

    /// Makes the authorizer find an ACL for each request, as it does in production.
    pub fn add_acls(&self) -> anyhow::Result<()> {
        let acls = "--add --allow-principal=User:* --operation=All --topic=* --group=* --transactional-id=*";
        self.run_tool("kafka-acls", words(acls)).map(drop)
    }

    pub fn create_topic(&self, load: &TrainingLoad, configs: &[(&str, &str)]) -> anyhow::Result<()> {
        let topic = Topic {
            name: load.topic.to_owned(),
            partitions: load.partitions,
            replication: NODES.into(),
            configs: configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        };
        self.target.ensure_topic(&topic).map(drop)
    }

    pub fn run_on_new_topic(&self, load: &TrainingLoad, configs: &[(&str, &str)]) -> anyhow::Result<()> {
        self.create_topic(load, configs)?;
        self.run(load)
    }

    /// Produces and consumes at the same time.
    pub fn run(&self, load: &TrainingLoad) -> anyhow::Result<()> {
        std::thread::scope(|scope| {
            let consumer = scope.spawn(|| self.consume(load, load.topic));
            self.produce(load)?;
            join(consumer)
        })
    }

    pub fn produce(&self, load: &TrainingLoad) -> anyhow::Result<()> {
        let result = match load.library {
            Library::JavaStyle => self.produce_with_tool(load),
            Library::Librdkafka => librdkafka::produce(&self.target, load),
        };
        result.context("producer")
    }

    /// Reads the load's records from the beginning. `group` must be new.
    pub fn consume(&self, load: &TrainingLoad, group: &str) -> anyhow::Result<()> {
        let result = match load.library {
            Library::JavaStyle => self.consume_with_tool(load, group),
            Library::Librdkafka => librdkafka::consume(&self.target, load, group),
        };
        result.context("consumer")
    }

    /// Reads the records that the load has written.
    pub fn read_with_share_group(&self, load: &TrainingLoad) -> anyhow::Result<()> {
        let from_earliest = "--alter --group=share --add-config=share.auto.offset.reset=earliest";
        self.run_tool("kafka-configs", words(from_earliest))?;

        let mut arguments = consumer_arguments(load, "share");
        arguments.push("--threads=3".to_owned());
        let output = self.run_tool("kafka-share-consumer-perf-test", arguments)?;
        ensure!(!has_timed_out(&output), "the share group missed records: {output}");
        Ok(())
    }

    fn produce_with_tool(&self, load: &TrainingLoad) -> anyhow::Result<()> {
        let payload_file = self.directory.file("payload.json");
        std::fs::write(&payload_file, json_values(load.record_bytes).join("\n"))?;

        let mut arguments = vec![
            format!("--topic={}", load.topic),
            format!("--num-records={}", load.records),
            format!("--throughput={}", load.records_per_second.map_or(-1, i64::from)),
            format!("--payload-file={payload_file}"),
        ];
        if let Some(keys) = load.keys {
            arguments.extend(words(&format!("--key-distribution=random --record-key-range={keys}")));
        }
        if load.is_transactional {
            arguments
                .extend(words(&format!("--transactional-id={} --transaction-duration-ms=20", load.topic)));
        }
        arguments.extend(property_arguments(load.producer_properties));

        let output = self.run_tool("kafka-producer-perf-test", arguments)?;
        ProducerSummary::parse(&output, load.records.into()).map(drop)
    }

    fn consume_with_tool(&self, load: &TrainingLoad, group: &str) -> anyhow::Result<()> {
        let mut arguments = consumer_arguments(load, group);
        arguments.extend(property_arguments(&load.consumer_properties()));

        let output = self.run_tool("kafka-consumer-perf-test", arguments)?;
        ConsumerSummary::parse(&output, load.records.into()).map(drop)
    }

    fn run_tool(&self, name: &str, arguments: Vec<String>) -> anyhow::Result<String> {
        let mut command = vec![
            self.directory.file("ottla-tools"),
            name.to_owned(),
            format!("--bootstrap-server={}", self.target.bootstrap),
            format!("--command-config={}", self.directory.file("client.properties")),
        ];
        command.extend(arguments);
        Tool::spawn(&command, &self.directory.path().join(format!("{name}.log")))?.finish(TIMEOUT)
    }
}

fn consumer_arguments(load: &TrainingLoad, group: &str) -> Vec<String> {
    let TrainingLoad { topic, records, .. } = load;
    words(&format!(
        "--topic={topic} --group={group} --num-records={records} --timeout={}",
        TIMEOUT.as_millis()
    ))
}

fn property_arguments(properties: &[(&str, &str)]) -> Vec<String> {
    properties.iter().map(|(key, value)| format!("--command-property={key}={value}")).collect()
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
