//! `kafka-share-consumer-perf-test`.

use std::thread;
use std::time::Duration;

use anyhow::anyhow;
use bytes::Bytes;
use clap::{Parser, value_parser};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::Tool;
use super::console_consumer::CLOSE_TIMEOUT;
use super::consumer_perf_test::ConsumerPerfOptions;
use crate::consumer::{AcknowledgeResult, AcknowledgeType, ShareConsumer};
use crate::java;
use crate::output::Output;
use crate::properties::Properties;

const COLUMNS: &str =
    "start.time, end.time, data.consumed.in.MB, MB.sec, nMsg.sec, data.consumed.in.nMsg, fetch.time.ms";

/// Consumes and accepts records in a share group as fast as possible and prints the throughput.
#[derive(Debug, Parser)]
pub struct ShareConsumerPerfTest {
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Number of group members, each on its own thread
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = value_parser!(u16).range(1..))]
    threads: u16,
    /// Also print the statistics of each member
    #[arg(long)]
    show_consumer_stats: bool,
    #[command(flatten)]
    load: ConsumerPerfOptions,
}

/// Cumulative consumption at the time `at`, in milliseconds.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    at: i64,
    records: u64,
    bytes: usize,
}

/// Runs one group member.
struct Worker<'a> {
    test: &'a ShareConsumerPerfTest,
    number: u16,
    start: Totals,
    /// The number of records consumed by all members.
    total: &'a watch::Sender<u64>,
    out: Output,
}

impl Tool for ShareConsumerPerfTest {
    async fn run(self, out: Output) -> anyhow::Result<()> {
        let mut properties = self.load.properties(out)?;
        properties.set("group.id", self.load.group.as_deref().unwrap_or("perf-share-consumer"));
        properties.set("fetch.max.bytes", self.load.fetch_size);
        if !self.load.hide_header {
            out.text(COLUMNS);
        }

        let start = Totals { at: java::now(), ..Totals::default() };
        let member_totals = self.read(&properties, start, out)?;
        let sum = member_totals.iter().fold(start, |sum, member| Totals {
            at: sum.at.max(member.at),
            records: sum.records + member.records,
            bytes: sum.bytes + member.bytes,
        });

        for (number, totals) in (1..=self.threads).zip(member_totals).filter(|_| self.show_consumer_stats) {
            let id = self.client_id(&properties, number);
            let prefix = format!("Share consumer {number} having client id {id} consumption metrics- ");
            self.show(start, Totals { at: sum.at, ..totals }, Some(number), (&prefix, ""), out);
        }
        self.load.warn_if_short(sum.records, out);
        self.show(start, sum, None, ("", ""), out);
        Ok(())
    }
}

impl ShareConsumerPerfTest {
    fn client_id(&self, properties: &Properties, number: u16) -> String {
        let id = properties.text("client.id").unwrap_or("perf-share-consumer-client");
        if self.threads == 1 { id.to_owned() } else { format!("{id}-{number}") }
    }

    /// Runs the members, and returns the totals of each.
    fn read(&self, properties: &Properties, start: Totals, out: Output) -> anyhow::Result<Vec<Totals>> {
        let total = &watch::Sender::new(0);
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for number in 1..=self.threads {
                let mut member_properties = properties.clone();
                member_properties.set("client.id", self.client_id(properties, number));
                let worker = Worker { test: self, number, start, total, out };
                threads.push(
                    thread::Builder::new().spawn_scoped(scope, move || worker.run(&member_properties))?,
                );
            }

            threads
                .into_iter()
                .map(|handle| handle.join().map_err(|_| anyhow!("a thread has panicked"))?)
                .collect()
        })
    }

    /// Prints the rates between two snapshots, for one member or for all.
    fn show(
        &self,
        since: Totals,
        now: Totals,
        member: Option<u16>,
        (prefix, suffix): (&str, &str),
        out: Output,
    ) {
        let mib = |bytes: usize| bytes as f64 / 1_048_576.0;
        let time = now.at - since.at;
        let [mib_rate, rate] = [mib(now.bytes - since.bytes), (now.records - since.records) as f64]
            .map(|amount| amount * 1000.0 / time.max(1) as f64);
        let total = mib(now.bytes);
        let records = now.records;

        let json = json!({
            "time": now.at, "consumer": member, "mib": total, "mibPerSecond": mib_rate, "records": records,
            "recordsPerSecond": rate, "fetchMs": time,
        });
        let [from, to] = [since.at, now.at].map(|at| java::date(at, &self.load.date_format));
        out.result(
            &json,
            format!("{prefix}{from}, {to}, {total:.4}, {mib_rate:.4}, {rate:.4}, {records}, {time}{suffix}"),
        );
    }
}

impl Worker<'_> {
    fn run(&self, properties: &Properties) -> anyhow::Result<Totals> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let mut consumer = ShareConsumer::new(properties, &self.test.topic)?;
            let totals = self.read(&mut consumer).await;
            let closed = consumer.close(CLOSE_TIMEOUT).await;
            closed.iter().flatten().for_each(AcknowledgeResult::warn);
            totals.and_then(|totals| closed.map(|_| totals))
        })
    }

    /// Consumes until the members together reach the record count, or `--timeout` expires. Always processes a
    /// whole fetch response.
    async fn read(&self, consumer: &mut ShareConsumer) -> anyhow::Result<Totals> {
        let options = &self.test.load;
        let mut total = self.total.subscribe();
        let mut totals = self.start;
        let mut last_report = self.start;
        let mut last_record = Instant::now();
        loop {
            tokio::select! {
                biased;
                _ = total.wait_for(|total| *total >= options.target_records()) => break,
                () = sleep_until(last_record + Duration::from_millis(options.timeout.into())) => break,
                polled = consumer.poll() => polled?.iter().for_each(AcknowledgeResult::warn),
            }

            let before = totals.records;
            while let Some(consumed) = consumer.next()? {
                consumer.acknowledge(&consumed, AcknowledgeType::Accept);
                totals.records += 1;
                totals.bytes += [consumed.record.key, consumed.record.value]
                    .iter()
                    .flatten()
                    .map(Bytes::len)
                    .sum::<usize>();
            }

            if totals.records > before {
                self.total.send_modify(|total| *total += totals.records - before);
                (last_record, totals.at) = (Instant::now(), java::now());
                if options.show_detailed_stats && totals.at - last_report.at >= options.reporting_interval {
                    let since = std::mem::replace(&mut last_report, totals);
                    let suffix = format!(" for share consumer {}", self.number);
                    self.test.show(since, totals, Some(self.number), ("", &suffix), self.out);
                }
            }
        }

        Ok(Totals { at: java::now(), ..totals })
    }
}
