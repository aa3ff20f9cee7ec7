//! `kafka-verifiable-share-consumer`.

use std::collections::BTreeMap;

use clap::Parser;
use serde_json::{Value, json};

use super::Tool;
use super::console_consumer::CLOSE_TIMEOUT;
use super::verifiable_consumer::{report_record, shut_down};
use super::verifiable_producer::print_event;
use crate::arguments::{BrokerConnectionArgs, ensure_usage};
use crate::client::{Resource, ResourceKind};
use crate::consumer::{AcknowledgeResult, AcknowledgeType, ConsumerRecord, ShareConsumer};
use crate::output::Output;
use crate::signals::Signals;

const ACK_TYPES: [(&str, AcknowledgeType); 4] = [
    ("ACCEPT", AcknowledgeType::Accept),
    ("RELEASE", AcknowledgeType::Release),
    ("REJECT", AcknowledgeType::Reject),
    ("RENEW", AcknowledgeType::Renew),
];

/// Consumes a topic in a share group, and prints records and acknowledgments as JSON.
#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
pub struct VerifiableShareConsumer {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Group ID
    #[arg(long, value_name = "GROUP")]
    group_id: String,
    /// Exit after this many records are acknowledged; -1 is unlimited
    #[arg(long, value_name = "COUNT", default_value_t = -1)]
    max_messages: i64,
    /// Report each record
    #[arg(long)]
    verbose: bool,
    /// auto acknowledges with the next fetch; the other modes acknowledge immediately
    #[arg(long, value_name = "MODE", default_value = "auto", ignore_case = true, value_parser = ["auto", "sync", "async"])]
    acknowledgement_mode: String,
    /// Cycle of accept, release, reject and renew, indexed by the record's offset. A renewed record gets the
    /// next entry
    #[arg(long, value_name = "VERDICT,...", value_delimiter = ',', value_parser = parse_ack_type)]
    ack_pattern: Vec<AcknowledgeType>,
    /// Set the group's share.auto.offset.reset first: earliest or latest
    #[arg(long, value_name = "STRATEGY", default_value = "", hide_default_value = true)]
    offset_reset_strategy: String,
}

fn parse_ack_type(word: &str) -> Result<AcknowledgeType, &'static str> {
    let found = ACK_TYPES.iter().find(|(name, _)| name.eq_ignore_ascii_case(word.trim()));
    found.map(|(_, ack_type)| *ack_type).ok_or("expected accept, release, reject or renew")
}

impl Tool for VerifiableShareConsumer {
    const HELP_EXIT_CODE: u8 = 0;

    async fn run(self, _: Output) -> anyhow::Result<()> {
        if !self.ack_pattern.is_empty() {
            ensure_usage!(self.commits(), "--ack-pattern needs --acknowledgement-mode sync or async");
            ensure_usage!(
                self.ack_pattern.iter().any(|ack_type| *ack_type != AcknowledgeType::Renew),
                "--ack-pattern must not consist only of renew"
            );
        }

        let mut properties = self.brokers.properties_or(None)?;
        properties.set("group.id", &self.group_id);
        let mut consumer = ShareConsumer::new(&properties, &self.topic)?;
        let mut signals = Signals::catch()?;
        print_event("startup_complete", &json!({}));

        let consume_result = signals.interruptible(self.read(&mut consumer)).await;

        let close = async {
            self.report_acknowledged(&consumer.close(CLOSE_TIMEOUT).await?);
            Ok(())
        };
        shut_down(consume_result, signals.interruptible(close)).await
    }
}

impl VerifiableShareConsumer {
    fn commits(&self) -> bool {
        !self.acknowledgement_mode.eq_ignore_ascii_case("auto")
    }

    async fn set_strategy(&self) -> anyhow::Result<()> {
        let strategy = self.offset_reset_strategy.to_lowercase();
        if !strategy.is_empty() {
            let group = Resource(ResourceKind::Group, self.group_id.as_str().into());
            let change = ("share.auto.offset.reset".to_owned(), Some(strategy.clone()));
            self.brokers.client()?.alter_configs(&group, &[change]).await?;
            print_event("offset_reset_strategy_set", &json!({"offsetResetStrategy": strategy}));
        }
        Ok(())
    }

    async fn read(&self, consumer: &mut ShareConsumer) -> anyhow::Result<()> {
        self.set_strategy().await?;

        let mut remaining = usize::try_from(self.max_messages).unwrap_or(usize::MAX);
        // The acquired records, and how often their locks have been renewed.
        let mut acquired = Vec::new();
        let mut renewals = 0;
        while remaining > 0 {
            if acquired.is_empty() {
                remaining = remaining.saturating_sub(self.report_acknowledged(&consumer.poll().await?));
                let new_records =
                    std::iter::from_fn(|| consumer.next().transpose()).take_while(|_| remaining > 0);
                (acquired, renewals) = (new_records.collect::<anyhow::Result<_>>()?, 0);
            }

            self.report_consumed(&acquired);
            acquired.retain(|consumed| {
                let ack_type = self.ack_type_for(consumed.record.offset, renewals);
                consumer.acknowledge(consumed, ack_type);
                ack_type == AcknowledgeType::Renew
            });
            renewals += 1;

            if self.commits() {
                let acknowledged = consumer.commit().await?;
                remaining = remaining.saturating_sub(self.report_acknowledged(&acknowledged));
                acquired.retain(|record| {
                    acknowledged
                        .iter()
                        .any(|result| result.partition == record.partition && result.error.is_none())
                });
            }
        }
        Ok(())
    }

    fn ack_type_for(&self, offset: i64, renewals: usize) -> AcknowledgeType {
        let position = usize::try_from(offset).unwrap_or_default().wrapping_add(renewals);
        let chosen =
            position.checked_rem(self.ack_pattern.len()).and_then(|index| self.ack_pattern.get(index));
        chosen.copied().unwrap_or(AcknowledgeType::Accept)
    }

    fn report_consumed(&self, records: &[ConsumerRecord]) {
        records.iter().filter(|_| self.verbose).for_each(report_record);
        let partitions = records.chunk_by(|one, other| one.partition == other.partition).filter_map(|run| {
            let offsets: Vec<_> = run.iter().map(|consumed| consumed.record.offset).collect();
            Some(run.first()?.partition.json_with(json!({"count": run.len(), "offsets": offsets})))
        });

        if !records.is_empty() {
            print_event(
                "records_consumed",
                &json!({"count": records.len(), "partitions": Value::from_iter(partitions)}),
            );
        }
    }

    /// Prints `offsets_acknowledged` events. Returns the number of successfully acknowledged offsets.
    fn report_acknowledged(&self, results: &[AcknowledgeResult]) -> usize {
        let mut total = 0;
        for AcknowledgeResult { partition, acks, error } in results {
            let mut offsets = Vec::new();
            let mut counts = BTreeMap::<_, usize>::new();
            for (range, ack_type) in &acks.0 {
                offsets.extend(range.clone());
                if let Some((name, _)) = ACK_TYPES.iter().find(|(_, known)| known == ack_type) {
                    *counts.entry(*name).or_default() += range.clone().count();
                }
            }

            let partitions = [partition.json_with(json!({"count": offsets.len(), "offsets": offsets}))];
            let fields = [
                ("count", Some(json!(offsets.len()))),
                ("partitions", Some(json!(partitions))),
                ("success", Some(json!(error.is_none()))),
                ("error", error.as_deref().map(Value::from)),
                ("ackTypeCounts", (error.is_none() && !self.ack_pattern.is_empty()).then(|| json!(counts))),
            ];
            print_event(
                "offsets_acknowledged",
                &fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
            );
            total += if error.is_none() { offsets.len() } else { 0 };
        }
        total
    }
}
