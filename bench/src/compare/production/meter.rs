//! Measures what the nodes and the rest of the machine use during a step.

use std::time::Instant;

use super::deployment::Deployment;
use crate::load::MB;
use crate::usage::{MemoryPeak, host_idle_seconds, jit_cpu_seconds, total_cpu_seconds};

/// A JVM is still warming up while its JIT compilers use more than this fraction of its CPU time.
const MAX_JIT_SHARE: f64 = 0.05;

/// Cores are averages over the step.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Usage {
    pub seconds: f64,
    pub node_cores: f64,
    /// The JIT compilers' part of `node_cores`.
    pub jit_cores: f64,
    pub waiting_cores: f64,
    pub idle_cores: f64,
    pub peak_rss_mb: f64,
}

/// Cumulative CPU-seconds.
struct Counters {
    at: Instant,
    nodes: f64,
    jit: f64,
    waiting: f64,
    idle: f64,
}

impl Usage {
    pub fn cpu_seconds(&self) -> f64 {
        self.node_cores * self.seconds
    }

    pub fn is_compiling(&self) -> bool {
        self.jit_cores > MAX_JIT_SHARE * self.node_cores
    }
}

impl Counters {
    fn read(deployment: &mut Deployment, waiting: &[u32]) -> anyhow::Result<Self> {
        let pids = deployment.pids()?;
        Ok(Self {
            at: Instant::now(),
            nodes: total_cpu_seconds(&pids)?,
            waiting: total_cpu_seconds(waiting)?,
            idle: host_idle_seconds()?,
            jit: pids.into_iter().map(jit_cpu_seconds).sum::<anyhow::Result<f64>>()?,
        })
    }
}

/// Runs `step`. `waiting` has the processes of another cluster that is running without load.
pub(super) fn with_usage<T>(
    deployment: &mut Deployment,
    waiting: &[u32],
    step: impl FnOnce(&Deployment) -> anyhow::Result<T>,
) -> anyhow::Result<(T, Usage)> {
    let before = Counters::read(deployment, waiting)?;
    let memory = MemoryPeak::start(deployment.pids()?);
    let result = step(deployment);
    let after = Counters::read(deployment, waiting);
    let peak_rss_mb = memory.finish() as f64 / MB;

    // A node's exit is reported first, because it explains a client's failure.
    let after = after?;
    let seconds = (after.at - before.at).as_secs_f64();
    let usage = Usage {
        seconds,
        node_cores: (after.nodes - before.nodes) / seconds,
        // The counter falls when the JVM stops an idle compiler thread.
        jit_cores: (after.jit - before.jit).max(0.0) / seconds,
        waiting_cores: (after.waiting - before.waiting) / seconds,
        idle_cores: (after.idle - before.idle) / seconds,
        peak_rss_mb,
    };
    Ok((result?, usage))
}
