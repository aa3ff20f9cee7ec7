//! `kafka-consumer-perf-test`.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::{ArgGroup, Args, Parser, value_parser};
use ottla_config::JavaRegex;
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use super::Tool;
use super::console_consumer::{CLOSE_TIMEOUT, random_group_id};
use crate::arguments::BrokerConnectionArgs;
use crate::consumer::{Consumer, Rebalance, Subscription};
use crate::java;
use crate::output::Output;
use crate::properties::Properties;

const COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec";

/// Consumes records as fast as possible and prints the throughput.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("topics").required(true))]
pub struct ConsumerPerfTest {
    /// Topic name
    #[arg(long, group = "topics")]
    topic: Option<String>,
    /// A regular expression for topics
    #[arg(long, group = "topics", value_name = "REGEX", value_parser = java::pattern)]
    include: Option<JavaRegex>,
    /// Start at the latest offset if the group has no committed offset
    #[arg(long)]
    from_latest: bool,
    #[command(flatten)]
    load: ConsumerPerfOptions,
}

/// The options shared with `kafka-share-consumer-perf-test`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("count").required(true))]
pub struct ConsumerPerfOptions {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// Number of records to consume
    #[arg(long, group = "count", value_name = "COUNT")]
    num_records: Option<u64>,
    /// Group ID
    #[arg(long)]
    pub group: Option<String>,
    /// Amount of data to fetch at a time
    #[arg(long, value_name = "BYTES", default_value_t = 1 << 20)]
    pub fetch_size: i32,
    /// Exit if no record arrives for this long
    #[arg(long, value_name = "MS", default_value_t = 10_000)]
    pub timeout: u32,
    /// Print statistics at each reporting interval
    #[arg(long)]
    pub show_detailed_stats: bool,
    /// Interval between progress reports
    #[arg(long, value_name = "MS", default_value_t = 5000, value_parser = value_parser!(i64).range(1..))]
    pub reporting_interval: i64,
    /// Time format, as for Java's SimpleDateFormat
    #[arg(long, value_name = "PATTERN", default_value = "yyyy-MM-dd HH:mm:ss:SSS")]
    pub date_format: String,
    /// Omit the column headers
    #[arg(long)]
    pub hide_header: bool,
    /// A property of the consumer; may be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    command_property: Vec<String>,
    /// Has no effect: the operating system sizes socket buffers
    #[arg(long, value_name = "BYTES")]
    socket_buffer_size: Option<i64>,
    /// Has no effect: these metrics exist only in the Java client
    #[arg(long)]
    print_metrics: bool,
    /// Deprecated: use --num-records
    #[arg(long, group = "count", value_name = "COUNT")]
    messages: Option<u64>,
    /// Deprecated: use --command-config
    #[arg(long = "consumer.config", value_name = "FILE", conflicts_with = "command_config")]
    consumer_config: Option<PathBuf>,
}

impl ConsumerPerfOptions {
    /// The number of records to consume.
    pub fn target_records(&self) -> u64 {
        self.num_records.or(self.messages).unwrap_or_default()
    }

    /// Builds the consumer properties, and warns about deprecated options.
    pub fn properties(&self, out: Output) -> anyhow::Result<Properties> {
        let renamed = [
            (self.messages.is_some(), "messages", "num-records"),
            (self.consumer_config.is_some(), "consumer.config", "command-config"),
        ];
        renamed.iter().filter(|option| option.0).for_each(|(_, old, new)| {
            out.warning(format!("Warning: --{old} is deprecated. Use --{new} instead."));
        });

        let mut properties =
            self.brokers.properties_or(self.consumer_config.as_deref())?.with(&self.command_property);
        properties.set("check.crcs", false);
        Ok(properties)
    }

    /// Warns if fewer records were consumed than requested.
    pub fn warn_if_short(&self, records: u64, out: Output) {
        if records < self.target_records() {
            out.warning(format!(
                "WARNING: Exiting before consuming the expected number of records: timeout ({} ms) exceeded. You can use the --timeout option to increase the timeout.",
                self.timeout
            ));
        }
    }
}

/// Cumulative consumption at one point in time. Times are in milliseconds.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    at: i64,
    records: u64,
    bytes: usize,
    rebalance_ms: i64,
}

impl Totals {
    /// Prints the `prefix` columns, followed by the rates since an earlier snapshot.
    fn show(self, since: Self, prefix: &str, out: Output) {
        let mib = |bytes: usize| bytes as f64 / 1_048_576.0;
        let time = self.at - since.at;
        let rebalance_ms = self.rebalance_ms - since.rebalance_ms;
        let rates = |ms: i64| {
            [mib(self.bytes - since.bytes), (self.records - since.records) as f64]
                .map(|amount| amount * 1000.0 / ms.max(1) as f64)
        };

        let total = mib(self.bytes);
        let records = self.records;
        let fetch_ms = time - rebalance_ms;
        let [mib_rate, rate] = rates(time);
        let [fetch_mib_rate, fetch_rate] = rates(fetch_ms);

        let json = json!({
            "time": self.at, "mib": total, "mibPerSecond": mib_rate, "records": records, "recordsPerSecond": rate, "rebalanceMs": rebalance_ms,
            "fetchMs": fetch_ms, "fetchMibPerSecond": fetch_mib_rate, "fetchRecordsPerSecond": fetch_rate,
        });
        out.result(&json, format!("{prefix}, {total:.4}, {mib_rate:.4}, {records}, {rate:.4}, {rebalance_ms}, {fetch_ms}, {fetch_mib_rate:.4}, {fetch_rate:.4}"));
    }
}

impl Tool for ConsumerPerfTest {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let topic = Subscription::Topic(self.topic.as_deref().unwrap_or_default().into());
        let mut consumer =
            Consumer::new(&self.properties(out)?, self.include.clone().map_or(topic, Subscription::Pattern))?;
        if !self.load.hide_header {
            out.text(format!(
                "{}, {COLUMNS}",
                if self.load.show_detailed_stats { "time, threadId" } else { "start.time, end.time" }
            ));
        }

        let start = Totals { at: java::now(), ..Totals::default() };
        let end = self.read(&mut consumer, start, self.load.target_records(), out).await?;
        self.load.warn_if_short(end.records, out);
        if !self.load.show_detailed_stats {
            end.show(
                start,
                &[start.at, end.at].map(|at| java::date(at, &self.load.date_format)).join(", "),
                out,
            );
        }

        consumer.close(CLOSE_TIMEOUT).await.map(drop)
    }
}

impl ConsumerPerfTest {
    fn properties(&self, out: Output) -> anyhow::Result<Properties> {
        let mut properties = self.load.properties(out)?;
        properties
            .set("group.id", self.load.group.clone().unwrap_or_else(|| random_group_id("perf-consumer")));
        properties.set("max.partition.fetch.bytes", self.load.fetch_size);
        properties.set("auto.offset.reset", if self.from_latest { "latest" } else { "earliest" });
        properties.set_default("client.id", "perf-consumer-client");
        Ok(properties)
    }

    async fn read(
        &self,
        consumer: &mut Consumer,
        start: Totals,
        target: u64,
        out: Output,
    ) -> anyhow::Result<Totals> {
        let mut totals = start;
        let mut last_report = start;
        let mut last_record = Instant::now();
        while totals.records < target {
            let Ok(polled) =
                timeout_at(last_record + Duration::from_millis(self.load.timeout.into()), consumer.poll())
                    .await
            else {
                break;
            };

            let before = std::mem::replace(&mut totals.at, java::now());
            if let Some(Rebalance::Assigned(_)) = polled? {
                totals.rebalance_ms += totals.at - before;
            }

            let records_before = totals.records;
            while let Some(consumed) = if totals.records < target { consumer.next()? } else { None } {
                totals.records += 1;
                totals.bytes += [consumed.record.key, consumed.record.value]
                    .iter()
                    .flatten()
                    .map(Bytes::len)
                    .sum::<usize>();
            }

            if totals.records > records_before {
                last_record = Instant::now();
                if self.load.show_detailed_stats && totals.at - last_report.at >= self.load.reporting_interval
                {
                    totals.show(
                        std::mem::replace(&mut last_report, totals),
                        &format!("{}, 0", java::date(totals.at, &self.load.date_format)),
                        out,
                    );
                }
            }
        }

        Ok(Totals { at: java::now(), ..totals })
    }
}
