//! `kafka-delete-records`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::ensure;
use clap::Parser;
use serde::Deserialize;
use serde_json::json;

use super::Tool;
use crate::arguments::BrokerConnectionArgs;
use crate::output::Output;
use crate::partition::TopicPartition;
use crate::properties::read_json;

/// Deletes the records of partitions before an offset.
#[derive(Debug, Parser)]
pub struct DeleteRecords {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// {"partitions": [{"topic": "orders", "partition": 0, "offset": 10}]}; the offset -1 deletes all
    #[arg(long, value_name = "FILE")]
    offset_json_file: PathBuf,
}

#[derive(Deserialize)]
struct File {
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    offset: i64,
}

impl Tool for DeleteRecords {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.brokers.client()?;
        let mut before = BTreeMap::new();
        for entry in read_json::<File>(&self.offset_json_file)?.partitions {
            let partition = TopicPartition::new(&entry.topic.into(), entry.partition);
            ensure!(
                before.insert(partition.clone(), entry.offset).is_none(),
                "the file lists {partition} twice"
            );
        }

        out.text("Executing records delete operation");
        let starts = client.delete_records(&before).await?;

        out.text("Records delete operation completed:");
        for (target, start) in starts {
            match start {
                Ok(start) => out.result(
                    &target.json_with(json!({"lowWatermark": start})),
                    format!("partition: {target}\tlow_watermark: {start}"),
                ),
                Err(error) => out.result(
                    &target.json_with(json!({"error": error.to_string()})),
                    format!("partition: {target}\terror: {error}"),
                ),
            }
        }
        Ok(())
    }
}
