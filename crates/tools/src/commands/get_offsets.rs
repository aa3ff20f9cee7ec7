//! `kafka-get-offsets`.

use std::ops::Range;

use anyhow::ensure;
use clap::Parser;
use ottla_config::JavaRegex;
use serde_json::json;

use super::Tool;
use crate::arguments::{BrokerConnectionArgs, UsageError};
use crate::java;
use crate::output::Output;
use crate::partition::TopicPartition;

/// The names of the special timestamps -1, -2 and so on.
const SPECIAL_TIMESTAMPS: [&str; 6] =
    ["latest", "earliest", "max-timestamp", "earliest-local", "latest-tiered", "earliest-pending-upload"];

/// Prints offsets of partitions as TOPIC:PARTITION:OFFSET.
#[derive(Debug, Parser)]
pub struct GetOffsets {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// A regular expression for topics
    #[arg(long, default_value = ".*")]
    topic: String,
    /// Only these partitions
    #[arg(long, value_name = "NUMBER,...", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Topic patterns with partitions, such as orders:1,refunds-.*:0-3. The end of a range is exclusive
    #[arg(long, value_name = "RULE,...", value_delimiter = ',', value_parser = PartitionFilter::parse, conflicts_with_all = ["topic", "partitions"])]
    topic_partitions: Vec<PartitionFilter>,
    /// Milliseconds since 1970, or latest (-1), earliest (-2), max-timestamp (-3), earliest-local (-4),
    /// latest-tiered (-5), earliest-pending-upload (-6)
    #[arg(long, default_value = "latest", value_parser = parse_time)]
    time: i64,
    /// Exclude internal topics
    #[arg(long)]
    exclude_internal_topics: bool,
}

/// A topic pattern with a partition range.
#[derive(Debug, Clone)]
struct PartitionFilter(JavaRegex, Range<i32>);

impl PartitionFilter {
    fn parse(text: &str) -> Result<Self, UsageError> {
        let (topics, numbers) = text.split_once(':').unwrap_or((text, ""));
        let number = |text: &str, default| match text {
            "" => Ok(default),
            text => text
                .parse::<i32>()
                .map_err(|_| UsageError("expected TOPIC, TOPIC:NUMBER or TOPIC:FROM-TO".to_owned())),
        };

        let range = match numbers.split_once('-') {
            Some((from, to)) => number(from, 0)?..number(to, i32::MAX)?,
            None => number(numbers, 0)?..number(numbers, i32::MAX)?.saturating_add(1),
        };
        Ok(Self(java::topic_pattern(if topics.is_empty() { ".*" } else { topics })?, range))
    }

    fn matches(&self, partition: &TopicPartition) -> bool {
        self.0.is_match(&partition.topic) && self.1.contains(&partition.partition)
    }
}

fn parse_time(text: &str) -> Result<i64, String> {
    let named =
        (1..).zip(SPECIAL_TIMESTAMPS).find(|(_, word)| *word == text).map(|(number, _): (i64, _)| -number);
    named
        .or_else(|| text.parse().ok())
        .ok_or_else(|| format!("expected a timestamp or one of {}", SPECIAL_TIMESTAMPS.join(", ")))
}

impl Tool for GetOffsets {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.brokers.client()?;
        let filters = if self.topic_partitions.is_empty() {
            vec![PartitionFilter(java::topic_pattern(&self.topic)?, 0..i32::MAX)]
        } else {
            self.topic_partitions
        };

        let mut topics = client.all_topics().await?;
        topics.retain(|topic| !(self.exclude_internal_topics && topic.is_internal));
        let mut selected: Vec<_> = topics.iter().flat_map(|topic| topic.topic_partitions()).collect();
        selected.retain(|partition| filters.iter().any(|filter| filter.matches(partition)));
        selected
            .retain(|partition| self.partitions.is_empty() || self.partitions.contains(&partition.partition));
        ensure!(
            !selected.is_empty(),
            "no topic or partition matches the given options; run `kafka-topics --list` to see the topics"
        );

        let mut offsets = Vec::from_iter(client.offsets_at(&selected, self.time, false).await?);
        // Kafka sorts them as text.
        offsets.sort_by_cached_key(|(partition, _)| partition.to_string());
        for (partition, offset) in offsets {
            match offset {
                Ok(..0) => {}
                Ok(offset) => out.result(
                    &partition.json_with(json!({"offset": offset})),
                    format!("{}:{}:{offset}", partition.topic, partition.partition),
                ),
                Err(error) => stderrln!("skipping {partition}: {error}"),
            }
        }
        Ok(())
    }
}
