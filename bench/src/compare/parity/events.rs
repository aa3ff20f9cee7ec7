//! Injects restarts, pauses and reassignments while the clients run, and waits for the cluster to recover.

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, kill_process};

use super::admin::placement;
use super::case::ClusterEvent;
use super::client::jobs::LOAD_TOPIC;
use super::measure::BrokerRun;

/// The node to disrupt. It leads the first partition of both test topics.
const VICTIM: i32 = 1;
const MAX_REASSIGNED_PARTITIONS: u32 = 100;
const PAUSES: i32 = 3;

impl BrokerRun<'_> {
    pub fn trigger_event(&mut self) -> anyhow::Result<()> {
        match self.case.event {
            ClusterEvent::None => {}
            ClusterEvent::Restart => self.restart(Signal::TERM)?,
            ClusterEvent::Kill => self.restart(Signal::KILL)?,
            ClusterEvent::DiskPause { seconds } => self.pause_disk(seconds)?,
            ClusterEvent::Reassignment => self.reassign()?,
            ClusterEvent::BrokerPauses { seconds } => self.pause_leaders(seconds)?,
        }
        self.deployment.wait_until_healthy(self.deadline)
    }

    fn restart(&mut self, signal: Signal) -> anyhow::Result<()> {
        self.signal(VICTIM, signal)?;

        let host = self.deployment.host(VICTIM)?;
        self.deadline.retry(|| host.node.pid().err().context("the node does not stop"))?;
        host.start()
    }

    fn pause_disk(&mut self, seconds: u8) -> anyhow::Result<()> {
        self.isr_watch.expect_fault(VICTIM);
        self.deployment.host(VICTIM)?.disks.last().context("the node has no disk")?.pause(seconds)
    }

    fn reassign(&mut self) -> anyhow::Result<()> {
        let cluster = &self.case.cluster;
        let mut admin = self.deployment.admin(VICTIM)?;
        let target =
            placement(cluster.partitions.min(MAX_REASSIGNED_PARTITIONS), cluster.replicas, cluster.nodes, 1);
        admin.reassign(LOAD_TOPIC, target.clone())?;

        self.deadline.retry(|| {
            let view = admin.fetch_metadata()?;
            let current = view.partitions.iter().filter(|((topic, _), _)| topic == LOAD_TOPIC);
            let moving = current
                .zip(&target)
                .filter(|((_, partition), target)| partition.replicas != **target)
                .count();
            ensure!(moving == 0, "{moving} partitions are still being reassigned");
            Ok(())
        })
    }

    fn pause_leaders(&mut self, seconds: u8) -> anyhow::Result<()> {
        for round in 0..PAUSES {
            let key = (LOAD_TOPIC.to_owned(), round % self.case.cluster.partitions.cast_signed());
            let leader = self
                .deployment
                .admin(1)?
                .fetch_metadata()?
                .partitions
                .get(&key)
                .context("no partition")?
                .leader;

            self.signal(leader, Signal::STOP)?;
            self.deadline.sleep(seconds)?;
            self.signal(leader, Signal::CONT)?;
            self.deadline.sleep(5)?;
            self.deployment.wait_until_healthy(self.deadline)?;
        }
        Ok(())
    }

    fn signal(&mut self, node_id: i32, signal: Signal) -> anyhow::Result<()> {
        self.isr_watch.expect_fault(node_id);
        let pid = self.deployment.host(node_id)?.node.pid()?;
        Ok(kill_process(Pid::from_raw(pid.cast_signed()).context("the node has no process")?, signal)?)
    }
}
