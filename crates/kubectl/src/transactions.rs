//! `kubectl ottla abort-hanging`: `kafka-transactions find-hanging` for each broker, and then `abort`.

use std::collections::BTreeSet;

use ottla_api::names;
use serde::Deserialize;

use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::terminal::{Confirmation, print_line, table};
use super::tunnel::Tunnel;

const TOOL: &str = "transactions";
/// In minutes. Brokers never report a transaction as hanging sooner, even if their maximum transaction
/// timeout is shorter.
const MAX_TIMEOUT_OPTION: &str = "--max-transaction-timeout=5";

#[derive(Debug, clap::Args)]
pub struct AbortHanging {
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "camelCase")]
struct HangingTransaction {
    topic: String,
    partition: i32,
    start_offset: i64,
    producer_id: i64,
}

impl AbortHanging {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        let tunnel = Tunnel::open(kubectl, cluster)?;

        // A set, because every replica of a partition lists the same transactions.
        let mut hanging = BTreeSet::<HangingTransaction>::new();
        let pods = cluster.pods(kubectl)?;
        let brokers = pods.iter().filter(|pod| pod.is_ready() && pod.is_broker());
        for id in brokers.filter_map(|pod| pod.metadata.labels.get(names::NODE)) {
            hanging.extend(tunnel.run_tool::<HangingTransaction>(
                TOOL,
                &["find-hanging", "--broker-id", id, MAX_TIMEOUT_OPTION],
            )?);
        }
        if hanging.is_empty() {
            print_line("No hanging transactions found.");
            return Ok(());
        }

        let rows = hanging.iter().map(|transaction| {
            [
                transaction.topic.clone(),
                transaction.partition.to_string(),
                transaction.start_offset.to_string(),
                transaction.producer_id.to_string(),
            ]
        });
        print_line(table(["TOPIC", "PARTITION", "FROM OFFSET", "PRODUCER"], rows));
        self.confirmation.prompt(
            "Abort these transactions? Consumers with read_committed will never receive their records.",
        )?;

        for HangingTransaction { topic, partition, start_offset, .. } in hanging {
            let options = [
                ("topic", topic.clone()),
                ("partition", partition.to_string()),
                ("start-offset", start_offset.to_string()),
            ];
            let [name, number, offset] = options.map(|(option, value)| format!("--{option}={value}"));
            tunnel.run_tool::<serde_json::Value>(TOOL, &["abort", &name, &number, &offset])?;
            print_line(format!("Aborted the transaction at offset {start_offset} of {topic}-{partition}."));
        }
        Ok(())
    }
}
