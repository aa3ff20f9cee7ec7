//! `kafka-log-dirs`.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use clap::Parser;
use ottla_wire::messages::describe_log_dirs_response::DescribeLogDirsResult;
use serde_json::{Value, json};

use super::Tool;
use crate::arguments::BrokerConnectionArgs;
use crate::output::{Output, joined};

/// Kafka prints a log directory's error as an exception class. This is the only one that occurs.
const OFFLINE: &str = "org.apache.kafka.common.errors.KafkaStorageException";

/// Shows the log directories of brokers, with the size of each partition.
#[derive(Debug, Parser)]
pub struct LogDirs {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Describe the log directories
    #[arg(long, required = true)]
    describe: bool,
    /// Only the partitions of these topics
    #[arg(long, value_name = "TOPIC,...", default_value = "")]
    topic_list: String,
    /// Only these brokers
    #[arg(long, value_name = "ID,...", default_value = "")]
    broker_list: String,
}

impl Tool for LogDirs {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.brokers.client()?;
        let running: BTreeSet<_> = client.cluster(false).await?.1.iter().map(|node| node.id).collect();
        let requested: Result<BTreeSet<i32>, _> = items(&self.broker_list).map(str::parse).collect();
        let requested = requested.context("--broker-list must be a list of broker IDs, such as 1,2")?;
        ensure!(
            requested.is_subset(&running),
            "--broker-list names an unknown broker: the running brokers are {}",
            joined(&running, ",")
        );
        let ids = if requested.is_empty() { running } else { requested };

        out.text("Querying brokers for log directories information");
        let mut brokers = Vec::new();
        for id in &ids {
            let directories =
                Value::from_iter(client.log_dirs(*id).await?.iter().map(|dir| self.directory(dir)));
            brokers.push(json!({"broker": id, "logDirs": directories}));
        }

        out.text(format!("Received log directory information from brokers {}", joined(&ids, ",")));
        let all = json!({"brokers": brokers, "version": 1});
        out.result(&all, &all);
        Ok(())
    }
}

fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

impl LogDirs {
    fn directory(&self, directory: &DescribeLogDirsResult) -> Value {
        let is_selected = |topic: &str| {
            items(&self.topic_list).next().is_none() || items(&self.topic_list).any(|name| name == topic)
        };
        let partitions = directory.topics.iter().filter(|topic| is_selected(&topic.name)).flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                let name = format!("{}-{}", topic.name, partition.partition_index);
                json!({"partition": name, "size": partition.partition_size, "offsetLag": partition.offset_lag, "isFuture": partition.is_future_key})
            })
        });

        let error = (directory.error_code != 0).then_some(OFFLINE);
        json!({"partitions": Value::from_iter(partitions), "error": error, "logDir": &*directory.log_dir})
    }
}
