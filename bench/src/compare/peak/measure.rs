//! Runs one peak throughput measurement: creates a topic, warms up, and produces unthrottled with the `flood`
//! subcommand, up to a time and byte limit. The floor is a minimal baseline server.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::report::{Load, Sample};
use super::running::ExternalBroker;
use super::topic::{Topic, check_single_broker};
use super::{Options, SystemUnderTest};
use crate::client::Target;
use crate::compare::floor_process::FloorProcess;
use crate::compare::phase::LoadRun;
use crate::compare::scratch::{ScratchDir, TlsIdentity};
use crate::compare::{BROKER_CPU, BrokerKind, BrokerOptions, GENERATOR_CPU, Node, NodeSlot, READY_TIMEOUT};
use crate::load::MB;
use crate::usage;

const SEGMENT_BYTES: &str = "33554432";
const RETENTION_BYTES: &str = "67108864";
/// The warm-up uses the measurement's time and byte limits divided by this factor.
const WARM_UP_DIVISOR: u32 = 4;
/// If the given broker processes use less than this fraction of the client's CPU time, their PIDs are wrong.
const MIN_CPU_FRACTION: f64 = 0.05;
/// How long to wait for a running broker to free a deleted topic's files.
const DELETION_TIMEOUT: Duration = Duration::from_secs(5);

struct Measurement<'a> {
    options: &'a Options,
    load: Load,
    scratch: ScratchDir,
}

pub(super) fn run(system: SystemUnderTest<'_>, load: Load, options: &Options) -> anyhow::Result<Sample> {
    let measurement = Measurement { options, load, scratch: ScratchDir::create(&options.tmpfs, "peak")? };
    // A tmpfs can be larger than the free memory. The factor covers the warm-up and the record headers.
    let free = measurement.scratch.free_bytes()?.min(usage::available_memory()?) / 1_000_000;
    let needed = 2 * u64::from(options.megabytes);
    let tmpfs = options.tmpfs.display();
    ensure!(free >= needed, "{tmpfs} has room for {free} MB and needs {needed}; lower --megabytes");

    let load_run = match system {
        SystemUnderTest::Ottla(binary) | SystemUnderTest::Copy(binary) => measurement.measure_ottla(binary),
        SystemUnderTest::Floor => measurement.measure_floor(),
        SystemUnderTest::External(running) => measurement.measure_external(running),
    }?;

    let seconds = load_run.outcome.bytes as f64 / MB / load_run.outcome.rate;
    Ok(Sample {
        mb_per_second: load_run.outcome.rate,
        cpu_seconds_per_gib: load_run.cpu_per_gib(),
        broker_cores: load_run.cpu / seconds,
        client_cores: load_run.outcome.cpu / seconds,
        other_cores: load_run.other_cores,
        rss_mb: load_run.peak_rss as f64 / MB,
        seconds,
    })
}

impl Measurement<'_> {
    fn measure_ottla(&self, binary: &Path) -> anyhow::Result<LoadRun> {
        let options = self.options;
        let identity = TlsIdentity::create(&self.scratch)?;
        let ottla = Some(binary.to_owned());
        let broker_options = BrokerOptions { ottla, peers: Default::default(), port: options.port };
        let mut target = identity.target(format!("127.0.0.1:{}", options.port));
        let mut properties =
            vec![("log.retention.check.interval.ms", "1000"), ("log.initial.task.delay.ms", "1000")];
        if options.tls {
            properties.extend(identity.broker_properties());
        } else {
            target.settings.clear();
        }
        properties.extend(options.broker_config.iter().map(|(key, value)| (key.as_str(), value.as_str())));

        // Another broker on this port would be measured in Ottla's place.
        std::net::TcpListener::bind(&target.bootstrap).with_context(|| format!("--port {}", options.port))?;
        let home = self.scratch.path().join("node");
        let mut node = Node::format(
            BrokerKind::Ottla,
            home.clone(),
            &broker_options,
            NodeSlot::STANDALONE,
            &properties,
        )?;

        let output = std::fs::read_to_string(home.join("format.log"))?;
        for warning in output.lines().filter_map(|line| line.strip_prefix("ottla-broker: ")) {
            ensure!(
                !options.broker_config.iter().any(|(key, _)| warning.contains(key)),
                "--broker-config: {warning}"
            );
        }

        node.start(Some(BROKER_CPU))?;
        let deadline = Instant::now() + READY_TIMEOUT;
        while let Err(error) = check_single_broker(&target) {
            node.pid()?;
            ensure!(Instant::now() < deadline, "the broker is not ready after {READY_TIMEOUT:?}: {error:#}");
            std::thread::sleep(Duration::from_millis(20));
        }

        let load_run = self.measure_broker(&target, &[node.pid()?]);
        // The node's exit is reported first, because it explains the client's failure.
        node.pid().and(load_run)
    }

    fn measure_floor(&self) -> anyhow::Result<LoadRun> {
        let port = self.options.port;
        let identity = TlsIdentity::create(&self.scratch)?;
        let mut arguments = vec![
            format!("--directory={}", self.scratch.file("node")),
            format!("--partitions={}", self.load.partitions),
            format!("--segment-bytes={SEGMENT_BYTES}"),
        ];
        arguments.extend(self.retention().map(|bytes| format!("--retention-bytes={bytes}")));

        let mut process = FloorProcess::start(port, &identity, &arguments, Some(BROKER_CPU))?;
        let target = identity.target(format!("127.0.0.1:{port}"));
        let pids = [process.pid()?];

        self.flood(&target, &pids, "load", WARM_UP_DIVISOR).context("warm-up")?;
        self.flood(&target, &pids, "load", 1)
    }

    fn measure_external(&self, external_broker: &ExternalBroker) -> anyhow::Result<LoadRun> {
        let free = self.scratch.free_bytes()?;
        let load_run = self.measure_broker(&external_broker.target(self.options), &external_broker.pids)?;
        ensure!(
            load_run.cpu > load_run.outcome.cpu * MIN_CPU_FRACTION,
            "processes {:?} were idle during the load; pass the broker's own process IDs",
            external_broker.pids
        );

        // Wait for the background deletion, which would otherwise take CPU time from the next measurement.
        let deadline = Instant::now() + DELETION_TIMEOUT;
        while free.saturating_sub(self.scratch.free_bytes()?) > load_run.outcome.bytes / 50 {
            if Instant::now() > deadline {
                eprintln!("  the topic's files still exist {DELETION_TIMEOUT:?} after its deletion");
                break;
            }
            std::thread::sleep(Duration::from_millis(50));
        }

        Ok(load_run)
    }

    fn measure_broker(&self, target: &Target, pids: &[u32]) -> anyhow::Result<LoadRun> {
        let configs = [
            ("segment.bytes", SEGMENT_BYTES),
            ("retention.bytes", self.retention().unwrap_or("-1")),
            ("file.delete.delay.ms", "1000"),
        ];
        let topic = Topic::create(target, self.load.partitions.into(), &configs)?;

        let warm_up = self.flood(target, pids, &topic.name, WARM_UP_DIVISOR).context("warm-up")?;
        let load_run = self.flood(target, pids, &topic.name, 1)?;

        // A broker that drops batches as duplicates would look fast.
        let acknowledged = warm_up.outcome.records + load_run.outcome.records;
        let stored = topic.records()?;
        ensure!(stored == acknowledged, "{acknowledged} records were acknowledged, but {stored} appended");
        Ok(load_run)
    }

    fn flood(&self, target: &Target, pids: &[u32], topic: &str, divisor: u32) -> anyhow::Result<LoadRun> {
        let seconds = f64::from(self.options.seconds) / f64::from(divisor);
        let mut arguments: Vec<_> = ["flood", "--topic-exists", "--ramp=0"].map(str::to_owned).into();
        arguments.extend([
            format!("--bootstrap={}", target.bootstrap),
            format!("--topic={topic}"),
            format!("--partitions={}", self.load.partitions),
            format!("--size={}", self.load.size),
            format!("--batch={}", self.options.batch),
            format!("--seconds={seconds}"),
            format!("--megabytes={}", self.options.megabytes / divisor),
        ]);
        arguments.extend(target.settings.iter().map(|(key, value)| format!("--client={key}={value}")));

        LoadRun::run_with_pids(pids, &arguments, Some(GENERATOR_CPU), self.scratch.path(), seconds + 30.0)
    }

    fn retention(&self) -> Option<&'static str> {
        (!self.options.no_retention).then_some(RETENTION_BYTES)
    }
}
