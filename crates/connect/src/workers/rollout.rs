//! Decides which worker to restart next, and summarizes the state of the workers.

use super::pod::WorkerPod;
use jiff::{SignedDuration, Timestamp};
use ottla_api::{
    conditions::{Outcome, State},
    connect::names,
    reasons::connect::{DOWNLOAD_FAILED, ROLLING_RESTART, WORKER_UNHEALTHY, WORKERS_STARTING},
};

/// How long a rolling restart waits for tasks to be assigned. One that never is must not block it.
const TASK_TIMEOUT: SignedDuration = SignedDuration::from_secs(60);

/// The result of asking a worker for `/health`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// Its pod is ready, and it has not been asked yet.
    Unknown,
    Healthy,
    /// The text completes a sentence about the pod.
    Unhealthy(String),
}

#[derive(Clone, Debug)]
pub struct Worker {
    pub pod: WorkerPod,
    pub health: Health,
}

/// The workers that exist, and what they should be.
pub struct Rollout<'a> {
    pub connect: &'a str,
    pub workers: &'a [Worker],
    pub replicas: u16,
    /// The StatefulSet's revision for new pods.
    pub revision: &'a str,
}

impl<'a> Rollout<'a> {
    /// The pods to delete now. `are_tasks_assigned` tells whether every task is on a healthy worker.
    pub fn next_restarts(
        &self,
        storage_digest: &str,
        are_tasks_assigned: bool,
        now: Timestamp,
    ) -> Vec<&'a WorkerPod> {
        let outdated = || self.outdated().filter(|worker| !worker.pod.is_terminating);

        // After a restore, the old workers remember a state that Kafka has lost, and new ones could not join
        // them. A pod that is not ready runs no tasks.
        let urgent = outdated()
            .filter(|worker| worker.pod.storage_digest != storage_digest || worker.pod.ready_since.is_none());
        let urgent: Vec<_> = urgent.map(|worker| &worker.pod).collect();
        if !urgent.is_empty() || !self.is_last_restart_complete() {
            return urgent;
        }

        if let Some(unhealthy) = outdated().find(|worker| worker.health != Health::Healthy) {
            return vec![&unhealthy.pod];
        }

        let last_start = self.workers.iter().filter_map(|worker| worker.pod.ready_since).max();
        let has_waited = last_start.is_none_or(|time| now.duration_since(time).abs() >= TASK_TIMEOUT);
        let next =
            outdated().max_by_key(|worker| worker.pod.ordinal).filter(|_| are_tasks_assigned || has_waited);
        Vec::from_iter(next.map(|worker| &worker.pod))
    }

    /// The state of the workers. `is_overdue` tells whether some have not been healthy for a long time.
    pub fn outcome(&self, is_overdue: bool) -> Outcome {
        let is_serving = self.healthy_count() > 0;
        let download =
            self.desired().find_map(|worker| Some((&worker.pod.name, worker.pod.download_error.as_ref()?)));
        if let Some((pod, error)) = download {
            return Outcome::degraded(
                DOWNLOAD_FAILED,
                format!("pod {pod} cannot start: {error}"),
                is_serving,
            );
        }

        let failed = self.desired().find_map(|worker| Some((&worker.pod.name, worker.pod.failure.as_ref()?)));
        if let Some((pod, failure)) = failed {
            let message = format!("pod {pod} {failure}; see kubectl describe pod {pod}, and its log");
            return Outcome::degraded(WORKER_UNHEALTHY, message, is_serving);
        }

        let state = if is_serving { State::ReadyProgressing } else { State::Progressing };
        let outdated = self.outdated().count();
        match self.first_problem() {
            Some(message) if is_overdue => Outcome::degraded(WORKER_UNHEALTHY, message, is_serving),
            _ if outdated > 0 => {
                let message = format!("{outdated} of {} workers still have to restart", self.replicas);
                Outcome { reason: ROLLING_RESTART, message, state }
            }
            Some(message) => Outcome { reason: WORKERS_STARTING, message, state },
            None => Outcome::ready("all workers are healthy"),
        }
    }

    pub fn healthy_count(&self) -> usize {
        self.desired().filter(|worker| worker.health == Health::Healthy).count()
    }

    fn first_problem(&self) -> Option<String> {
        (0..self.replicas).find_map(|ordinal| {
            let pod = names::pod(self.connect, ordinal);
            match self
                .workers
                .iter()
                .find(|worker| worker.pod.ordinal == ordinal)
                .map(|worker| &worker.health)
            {
                Some(Health::Healthy) => None,
                Some(Health::Unknown) => Some(format!("pod {pod} is starting")),
                Some(Health::Unhealthy(problem)) => Some(format!("pod {pod} {problem}")),
                None => Some(format!(
                    "pod {pod} does not exist; if this lasts, see kubectl describe statefulset {}",
                    names::workers(self.connect)
                )),
            }
        })
    }

    /// Whether all pods exist, none is stopping, and those with the new revision work.
    fn is_last_restart_complete(&self) -> bool {
        let allows_next = |worker: &Worker| match worker.health {
            Health::Healthy => true,
            Health::Unknown => false,
            Health::Unhealthy(_) => worker.pod.revision != self.revision && !worker.pod.is_terminating,
        };
        self.desired().count() == usize::from(self.replicas) && self.workers.iter().all(allows_next)
    }

    /// The workers that the StatefulSet is not about to remove.
    fn desired(&self) -> impl Iterator<Item = &'a Worker> {
        self.workers.iter().filter(|worker| worker.pod.ordinal < self.replicas)
    }

    fn outdated(&self) -> impl Iterator<Item = &'a Worker> {
        self.desired().filter(|worker| worker.pod.revision != self.revision)
    }
}
