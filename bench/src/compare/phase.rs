//! Runs one load generator process against a cluster, and measures the brokers' resource usage.

use std::fs::File;
use std::path::Path;
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::Context as _;

use super::cluster::Cluster;
use super::node::child_command;
use crate::load::LoadOutcome;
use crate::usage::{self, MemoryPeak};

/// The outcome of a load and the resources used during it.
#[derive(Debug, Clone)]
pub(super) struct LoadRun {
    pub(super) outcome: LoadOutcome,
    /// CPU-seconds of all brokers.
    pub(super) cpu: f64,
    /// The peak of the brokers' combined RSS, in bytes.
    pub(super) peak_rss: u64,
    /// The average number of cores used by processes other than the brokers and the generator.
    pub(super) other_cores: f64,
}

impl LoadRun {
    /// Runs this binary with `arguments`, adding the cluster's addresses unless they include `--bootstrap`.
    /// Its output is written to a temporary file in `output_dir`.
    pub(super) fn run(
        cluster: &mut Cluster,
        arguments: &[String],
        cpu: Option<usize>,
        output_dir: &Path,
        timeout_seconds: f64,
    ) -> anyhow::Result<Self> {
        let mut arguments = arguments.to_vec();
        if !arguments.iter().any(|argument| argument.starts_with("--bootstrap")) {
            arguments.extend(["--bootstrap".to_owned(), cluster.bootstrap()]);
        }

        let load_run = Self::run_with_pids(&cluster.pids()?, &arguments, cpu, output_dir, timeout_seconds);
        cluster.pids().and(load_run)
    }

    /// Like `run`, for arbitrary broker processes. `arguments` must include their address.
    pub(super) fn run_with_pids(
        pids: &[u32],
        arguments: &[String],
        cpu: Option<usize>,
        output_dir: &Path,
        timeout_seconds: f64,
    ) -> anyhow::Result<Self> {
        let mut command = vec![std::env::current_exe()?.display().to_string()];
        command.extend_from_slice(arguments);
        let memory = MemoryPeak::start(pids.to_vec());
        let since = Instant::now();
        let broker_cpu = usage::total_cpu_seconds(pids)?;
        let host_cpu = usage::host_cpu_seconds()?;

        let output_file = output_dir.join(format!("load-{}.json", std::process::id()));
        let child = child_command(&command, cpu)?.stdout(File::create(&output_file)?).spawn()?;
        let exit = wait_for_exit(child, Duration::try_from_secs_f64(timeout_seconds)?);
        let peak_rss = memory.finish();
        exit.with_context(|| command.join(" "))?;
        let broker_cpu = usage::total_cpu_seconds(pids)? - broker_cpu;
        let host_cpu = usage::host_cpu_seconds()? - host_cpu;

        let outcome: LoadOutcome = serde_json::from_slice(&std::fs::read(&output_file)?)?;
        let _ = std::fs::remove_file(&output_file);
        let other_cores = (host_cpu - broker_cpu - outcome.cpu).max(0.0) / since.elapsed().as_secs_f64();
        Ok(Self { outcome, cpu: broker_cpu, peak_rss, other_cores })
    }

    /// CPU-seconds of all brokers for each GiB.
    pub(super) fn cpu_per_gib(&self) -> f64 {
        self.cpu / (self.outcome.bytes.max(1) as f64 / super::GIB)
    }
}

/// Waits for a child process to exit, and kills it after `timeout`.
///
/// # Errors
///
/// Fails if the process exits unsuccessfully or times out.
pub fn wait_for_exit(mut child: Child, timeout: Duration) -> anyhow::Result<()> {
    let deadline = Instant::now() + timeout;
    loop {
        match child.try_wait()? {
            Some(status) if status.success() => return Ok(()),
            Some(status) => anyhow::bail!("{status}"),
            None if Instant::now() > deadline => {
                let _ = child.kill();
                let _ = child.wait();
                anyhow::bail!("not finished after {} s", timeout.as_secs());
            }
            None => std::thread::sleep(Duration::from_millis(20)),
        }
    }
}
