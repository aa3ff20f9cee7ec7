//! Runs the steps of a parity case against either Apache Kafka or Ottla.
//!
//! Two clients run: the main load, and the bystander, a low-rate client on another topic whose latency shows
//! the impact on unrelated traffic.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::Options;
use super::case::{ClientLibrary, ClusterEvent, DeliveryGuarantee, ParityCase};
use super::client::jobs::{LOAD_TOPIC, bystander_job, load_job};
use super::client::{ClientLauncher, ClientProcess};
use super::connections::ExtraConnections;
use super::deadline::RunDeadline;
use super::deployment::ParityDeployment;
use super::isr_watch::IsrWatch;
use super::machine::LoopDisk;
use super::outcome::{BrokerOutcome, ErrorSummary, ParityMetric};
use super::tally::{ClientStats, ExpectedGuarantees};
use crate::compare::BrokerKind;

/// Records per second.
const BYSTANDER_RATE: f64 = 100.0;
/// The maximum bytes and records of the peak step, so that the backlog can be read within the time limit.
const PEAK_VOLUME: (u32, u32) = (400_000_000, 1_000_000);
/// Rate limits, in bytes and records per second.
const WARM_UP_RATE: (u32, u32) = (10_000_000, 20_000);
const EVENT_RATE: (u32, u32) = (5_000_000, 5_000);
/// Consumers that receive nothing for this long will not catch up. librdkafka reconnects within 10 s.
const CONSUMER_STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The inputs shared by the Apache Kafka run and the Ottla run of a case.
#[derive(Clone, Copy)]
pub(super) struct AttemptContext<'a> {
    pub case: &'a ParityCase,
    pub options: &'a Options,
    pub clients: &'a ClientLauncher,
    pub logs: &'a Path,
}

pub(super) struct BrokerRun<'a> {
    pub case: &'a ParityCase,
    options: &'a Options,
    pub deadline: RunDeadline,
    /// Apache Kafka's peak throughput in MB/s. If that is unknown, the peak measured in this run.
    reference_peak: Option<f64>,
    may_have_lost_records: bool,
    outcome: BrokerOutcome,
    pub load: ClientProcess,
    bystander: ClientProcess,
    connections: ExtraConnections,
    pub isr_watch: IsrWatch,
    pub deployment: ParityDeployment,
}

impl AttemptContext<'_> {
    /// An error means that this machine cannot run the case. A broker's failure is part of the outcome.
    pub fn measure(
        self,
        kind: BrokerKind,
        reference_peak: Option<f64>,
        deadline: RunDeadline,
    ) -> anyhow::Result<BrokerOutcome> {
        let Self { case, options, clients, .. } = self;
        let start = Instant::now();
        let logs = self.logs.join(format!("{kind:?}").to_lowercase());
        std::fs::create_dir_all(&logs)?;

        let mut deployment = ParityDeployment::start(case, kind, options, &logs)?;
        deployment.limit_dirty_pages()?;
        if let Err(error) = deployment.create_topics(deadline) {
            return Ok(BrokerOutcome {
                failure: Some(format!("start: {error:#}")),
                ..BrokerOutcome::default()
            });
        }

        let load = load_job(case, &deployment.client_properties(case.library));
        let bystander = bystander_job(&deployment.client_properties(ClientLibrary::Librdkafka));
        let mut run = BrokerRun {
            case,
            options,
            deadline,
            reference_peak,
            may_have_lost_records: false,
            outcome: BrokerOutcome::default(),
            load: ClientProcess::start(clients, case.library, load, &logs)?,
            bystander: ClientProcess::start(clients, ClientLibrary::Librdkafka, bystander, &logs)?,
            connections: ExtraConnections::default(),
            isr_watch: IsrWatch::start(deployment.admin(case.cluster.nodes.into())?),
            deployment,
        };

        run.record_step("start", start);
        run.outcome.failure = run.all_steps().err().map(|error| format!("{error:#}"));
        if let Err(error) = run.deployment.check_running() {
            run.outcome
                .violations
                .insert("crash".to_owned(), ErrorSummary { count: 1, example: error.to_string() });
        }
        Ok(run.outcome)
    }
}

impl BrokerRun<'_> {
    fn all_steps(&mut self) -> anyhow::Result<()> {
        let measures_throughput = !matches!(self.case.event, ClusterEvent::BrokerPauses { .. });

        self.step("connect", Self::connect)?;
        if measures_throughput {
            self.step("warm-up", Self::warm_up)?;
        }
        self.deployment.throttle()?;

        if measures_throughput {
            self.step("peak", Self::measure_peak)?;
            self.step("half load", Self::measure_half_load)?;
        }
        if self.case.event != ClusterEvent::None {
            self.step("event", Self::run_cluster_event)?;
        }
        self.step("backlog", Self::measure_backlog_read)?;
        self.step("check", Self::check_records)
    }

    /// Runs a step and records its errors under its name. An Ottla error is tolerated only if Apache Kafka
    /// had the same kind of error in the same step.
    fn step(&mut self, name: &str, action: fn(&mut Self) -> anyhow::Result<()>) -> anyhow::Result<()> {
        let start = Instant::now();
        self.load.stats().take_window();
        self.bystander.stats().take_window();

        let result = action(self).with_context(|| name.to_owned());

        for (role, client) in [("load", &self.load), ("bystander", &self.bystander)] {
            for (operation, problem) in std::mem::take(&mut client.stats().errors) {
                self.outcome.problems.insert(format!("{operation} errors ({role}, {name})"), problem);
            }
        }
        self.record_problem(format!("ISR shrinks ({name})"), self.isr_watch.take_shrinks());
        self.record_step(name, start);
        result
    }

    fn connect(&mut self) -> anyhow::Result<()> {
        // Reading the empty topic ends when every leader serves its partitions.
        self.load.read_topic()?;
        self.wait_until(|run| run.load.stats().is_done)?;

        self.bystander.produce_at(BYSTANDER_RATE)?;
        self.wait_until(|run| run.bystander.stats().window.deliveries.count > 0)?;

        self.connections =
            ExtraConnections::open(self.deployment.admin(1)?, self.case.cluster.connections, self.deadline)?;
        Ok(())
    }

    fn warm_up(&mut self) -> anyhow::Result<()> {
        self.connections.fetch_and_pause()?;

        self.load.produce_at(self.record_limit(WARM_UP_RATE).into())?;
        self.deadline.sleep(self.options.warm_up)?;
        self.finish_load()
    }

    /// Measures peak throughput up to the last delivery, because buffering would inflate the result of a
    /// short run.
    fn measure_peak(&mut self) -> anyhow::Result<()> {
        let start = Instant::now();
        let duration = Duration::from_secs(self.options.seconds.into());
        self.load.produce_unthrottled(self.record_limit(PEAK_VOLUME))?;
        self.wait_until(|run| run.load.stats().is_done || start.elapsed() >= duration)?;
        let finished = self.finish_load();

        let deliveries = self.load.stats().take_window().deliveries;
        let records = deliveries.count / u64::from(self.case.consumers.groups);
        let peak = (records > 0).then(|| self.mb_per_s(records, start.elapsed()));
        self.record(ParityMetric::Peak, peak);
        self.reference_peak = self.reference_peak.or(peak);
        finished?;
        ensure!(peak.is_some(), "no record reached the consumers");

        let failures = self.connections.resume(self.deadline)?;
        self.record_problem("failed connections".to_owned(), failures);
        Ok(())
    }

    fn measure_half_load(&mut self) -> anyhow::Result<()> {
        // Flush the peak step's dirty pages, which would penalize the broker that wrote more.
        self.deployment.disks().try_for_each(LoopDisk::sync)?;
        self.bystander_p99()?;
        self.load.stats().take_window();

        self.load.produce_for(self.options.seconds, self.half_rate())?;
        self.wait_for_consumers(|run| &run.load)?;

        let bystander = self.bystander_p99()?;
        let load = self.load.stats().take_window();
        self.record(ParityMetric::ProduceP99, load.acks.p99_ms());
        self.record(ParityMetric::EndToEndP99, load.deliveries.p99_ms());
        self.record(ParityMetric::BystanderP99, bystander);
        Ok(())
    }

    fn run_cluster_event(&mut self) -> anyhow::Result<()> {
        self.load.produce_at(self.half_rate().min(self.record_limit(EVENT_RATE).into()))?;
        self.deadline.sleep(1)?;
        self.may_have_lost_records = self.case.allows_loss();
        self.trigger_event()?;
        self.deadline.sleep(1)?;

        self.finish_load()?;
        self.bystander_p99()?;

        let acks = self.load.stats().take_window().acks;
        let outage = match self.case.event {
            // Requests to the paused broker always wait for the full pause, so measure the longest gap
            // between acknowledgments instead of the maximum latency.
            ClusterEvent::BrokerPauses { .. } => Some(acks.longest_gap.as_secs_f64() * 1000.0),
            _ => acks.max_ms(),
        };
        self.record(ParityMetric::Outage, outage);
        Ok(())
    }

    fn measure_backlog_read(&mut self) -> anyhow::Result<()> {
        if self.case.consumers.cold_backlog {
            self.deployment.disks().try_for_each(|disk| disk.evict(LOAD_TOPIC))?;
            self.bystander_p99()?;
        }

        let start = Instant::now();
        self.load.read_topic()?;
        let finished = self.wait_until(|run| run.load.stats().is_done);

        let reads = self.load.stats().take_window().reads;
        // Without the peak step, the backlog is so small that connection setup would dominate the result.
        if self.reference_peak.is_some() {
            self.record(
                ParityMetric::Backlog,
                reads.last.map(|last| self.mb_per_s(reads.count, last - start)),
            );
            let bystander = self.bystander_p99()?;
            self.record(ParityMetric::BystanderBacklogP99, bystander);
        }
        finished
    }

    fn check_records(&mut self) -> anyhow::Result<()> {
        self.bystander.stop()?;
        self.wait_for_consumers(|run| &run.bystander)?;
        self.bystander.read_topic()?;
        self.wait_until(|run| run.bystander.stats().is_done)?;

        let guarantees = ExpectedGuarantees {
            no_loss: !self.case.allows_loss(),
            idempotent: self.case.producers.guarantee >= DeliveryGuarantee::Idempotent,
            read_committed: self.case.consumers.read_committed,
        };
        self.check_client("load", |run| &run.load, guarantees)?;
        self.check_client("bystander", |run| &run.bystander, ExpectedGuarantees::ALL)
    }

    fn check_client(
        &mut self,
        role: &str,
        client: fn(&Self) -> &ClientProcess,
        guarantees: ExpectedGuarantees,
    ) -> anyhow::Result<()> {
        client(self).stats().expect_all_log_records();
        self.wait_for_consumers(client)?;

        let violations = client(self).stats().take_violations(guarantees);
        self.outcome
            .violations
            .extend(violations.into_iter().map(|(kind, problem)| (format!("{kind} ({role})"), problem)));
        Ok(())
    }

    /// The bystander's end-to-end p99 latency since the last call, including in-flight records.
    fn bystander_p99(&mut self) -> anyhow::Result<Option<f64>> {
        self.bystander.stop()?;
        self.wait_for_consumers(|run| &run.bystander)?;
        let window = self.bystander.stats().take_window();

        self.bystander.produce_at(BYSTANDER_RATE)?;
        Ok(window.deliveries.p99_ms())
    }

    fn finish_load(&mut self) -> anyhow::Result<()> {
        self.load.stop()?;
        self.wait_for_consumers(|run| &run.load)
    }

    /// Waits until the consumers catch up or stall. A stall does not abort the run, so that the final check
    /// can report the cause.
    fn wait_for_consumers(&mut self, client: fn(&Self) -> &ClientProcess) -> anyhow::Result<()> {
        self.wait_until(|run| client(run).stats().is_done).context("the producers did not finish")?;

        let start = Instant::now();
        let is_stalled = |stats: &ClientStats| {
            stats.window.deliveries.last.unwrap_or(start).max(start).elapsed() > CONSUMER_STALL_TIMEOUT
        };
        self.wait_until(|run| {
            let stats = client(run).stats();
            stats.groups_caught_up() || is_stalled(&stats)
        })
        .context("the consumers did not catch up")?;

        let mut stats = client(self).stats();
        if !stats.groups_caught_up() && !self.may_have_lost_records {
            stats.add_error(
                "delivery".to_owned(),
                format!("a group received nothing for {CONSUMER_STALL_TIMEOUT:?}"),
            );
        }
        Ok(())
    }

    fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        while !condition(self) {
            self.deadline.check()?;
            self.deployment.check_running()?;
            self.load.check_running()?;
            self.bystander.check_running()?;
            std::thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    /// Half the reference peak throughput, in records per second.
    fn half_rate(&self) -> f64 {
        let record_bytes = f64::from(self.case.producers.record_bytes);
        self.reference_peak.map_or(BYSTANDER_RATE, |peak| peak * 1e6 / 2.0 / record_bytes)
    }

    fn record_limit(&self, (bytes, records): (u32, u32)) -> u32 {
        (bytes / self.case.producers.record_bytes).min(records)
    }

    fn mb_per_s(&self, records: u64, time: Duration) -> f64 {
        records as f64 * f64::from(self.case.producers.record_bytes) / 1e6 / time.as_secs_f64().max(0.001)
    }

    fn record(&mut self, metric: ParityMetric, value: Option<f64>) {
        self.outcome.metrics.extend(value.map(|value| (metric, value)));
    }

    fn record_problem(&mut self, kind: String, problem: Option<ErrorSummary>) {
        self.outcome.problems.extend(problem.map(|problem| (kind, problem)));
    }

    fn record_step(&mut self, name: &str, start: Instant) {
        self.outcome.steps.push((name.to_owned(), start.elapsed().as_secs_f64()));
    }
}
