//! Provides a cluster for each measurement, and keeps Apache Kafka's running with `--reuse-apache`.
//!
//! The kept cluster waits without a topic. It is not suspended, because its sessions and its quorum would
//! time out.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use super::Options;
use super::deployment::{Deployment, Server};
use super::load::Load;
use super::measure::{self, MAX_WAITING_CORES};
use super::meter::with_usage;
use super::report::{Contender, Sample};
use super::warm_up::WarmUp;

const MAX_SETTLE_SECONDS: u32 = 15;

pub(super) struct Runner<'a> {
    options: &'a Options,
    client: &'a Path,
    kept: Option<KeptCluster>,
}

struct KeptCluster {
    deployment: Deployment,
    warm_ups: BTreeMap<Load, WarmUp>,
}

impl<'a> Runner<'a> {
    pub fn new(options: &'a Options, client: &'a Path) -> Self {
        Self { options, client, kept: None }
    }

    pub fn measure(&mut self, contender: Contender, server: &Server, load: Load) -> anyhow::Result<Sample> {
        if contender == Contender::Apache && self.options.reuse_apache {
            return self.measure_and_keep(server, load);
        }

        let waiting = match &mut self.kept {
            Some(cluster) => cluster.deployment.pids()?,
            None => Vec::new(),
        };
        measure::run(&mut self.start(server)?, load, &mut WarmUp::default(), &waiting, self.options)
    }

    /// After a failure, the cluster is dropped and the next measurement starts a new one.
    fn measure_and_keep(&mut self, server: &Server, load: Load) -> anyhow::Result<Sample> {
        let mut cluster = match self.kept.take() {
            Some(cluster) => cluster,
            None => KeptCluster { deployment: self.start(server)?, warm_ups: BTreeMap::new() },
        };
        if !cluster.warm_ups.contains_key(&load) && self.options.warm_up.is_some() && !self.options.quick {
            self.warm_up_jvms(&mut cluster.deployment, load)?;
        }

        let warm_up = cluster.warm_ups.entry(load).or_default();
        let sample = measure::run(&mut cluster.deployment, load, warm_up, &[], self.options)?;

        cluster.deployment.delete_topic()?;
        settle(&mut cluster.deployment)?;
        self.kept = Some(cluster);
        Ok(sample)
    }

    /// A fixed warm-up suits a native broker, and JVMs that have already compiled the load's code.
    fn warm_up_jvms(&self, deployment: &mut Deployment, load: Load) -> anyhow::Result<()> {
        let until_steady = Options { warm_up: None, peak_mb: None, seconds: 1, ..self.options.clone() };
        measure::run(deployment, load, &mut WarmUp::default(), &[], &until_steady)?;
        deployment.delete_topic()
    }

    fn start(&self, server: &Server) -> anyhow::Result<Deployment> {
        Deployment::start(server, self.client, self.options)
    }
}

/// Gives the JVMs time to finish queued compilations. The next measurement warns if they are still busy.
fn settle(deployment: &mut Deployment) -> anyhow::Result<()> {
    for _ in 0..MAX_SETTLE_SECONDS {
        let ((), usage) = with_usage(deployment, &[], |_| {
            std::thread::sleep(Duration::from_secs(1));
            Ok(())
        })?;
        if usage.node_cores <= MAX_WAITING_CORES {
            break;
        }
    }
    Ok(())
}
