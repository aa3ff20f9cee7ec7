//! Tracks the health and the plugins of the workers. Each worker is probed in the background, so that one
//! that hangs delays nothing.

use crate::{
    host::Host,
    rest::{
        RestClient, RestError, RestRequest,
        responses::{self, Plugin},
    },
    workers::{
        pod::WorkerPod,
        rollout::{Health, Worker},
    },
};
use jiff::Timestamp;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

const HEALTHY_INTERVAL: Duration = Duration::from_secs(9);
/// A rolling restart waits for a starting worker.
const UNHEALTHY_INTERVAL: Duration = Duration::from_millis(1500);
/// A worker that hangs for this long is restarted. Its `KafkaConnect` reports it a minute earlier.
const HANG_TIMEOUT: Duration = Duration::from_secs(360);

/// One run of a worker: its pod's UID, and when its port opened.
type WorkerId = (String, Timestamp);

#[derive(Default)]
pub struct WorkerMonitor(BTreeMap<WorkerId, WorkerRecord>);

struct WorkerRecord {
    health: Health,
    /// They do not change while the worker runs.
    plugins: Option<BTreeSet<Plugin>>,
    /// `None` while a probe is in flight.
    next_probe: Option<Instant>,
    stall: Option<(Stall, Instant)>,
}

/// How a worker with an open port fails its health check.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stall {
    /// It reports that its main thread does not respond.
    MainThread,
    /// It does not answer, which a NetworkPolicy can also cause.
    Silence,
}

/// A health check to run.
pub struct Probe {
    id: WorkerId,
    pub pod: String,
    previous: Health,
    needs_plugins: bool,
}

pub struct ProbeResult {
    id: WorkerId,
    health: Health,
    plugins: Option<BTreeSet<Plugin>>,
    stall: Option<Stall>,
    began_at: Instant,
    pub is_change: bool,
}

impl WorkerMonitor {
    /// Forgets the workers that are gone, and returns the probes that are due.
    pub fn due_probes<'a>(&mut self, pods: impl Iterator<Item = &'a WorkerPod>, now: Instant) -> Vec<Probe> {
        let mut previous = std::mem::take(&mut self.0);
        let mut probes = Vec::new();
        for (pod, id) in pods.filter_map(|pod| Some((pod, id_of(pod)?))) {
            let new = || WorkerRecord {
                health: Health::Unknown,
                plugins: None,
                next_probe: Some(now),
                stall: None,
            };
            let mut record = previous.remove(&id).unwrap_or_else(new);

            if record.next_probe.take_if(|at| *at <= now).is_some() {
                let needs_plugins = record.plugins.is_none();
                probes.push(Probe {
                    id: id.clone(),
                    pod: pod.name.clone(),
                    previous: record.health.clone(),
                    needs_plugins,
                });
            }
            self.0.insert(id, record);
        }
        probes
    }

    pub fn record(&mut self, result: ProbeResult) {
        let Some(record) = self.0.get_mut(&result.id) else { return };
        record.health = result.health;
        record.plugins = result.plugins.or(record.plugins.take());
        record.stall =
            result.stall.map(|stall| (stall, record.stall.map_or(result.began_at, |(_, since)| since)));

        let interval = if record.health == Health::Healthy { HEALTHY_INTERVAL } else { UNHEALTHY_INTERVAL };
        record.next_probe = Some(result.began_at + interval);
    }

    /// The health check also fails while Kafka is down, so that time must not count.
    pub fn forget_stalls(&mut self) {
        self.0.values_mut().for_each(|record| record.stall = None);
    }

    /// Whether the worker has hung for so long that only a restart helps. Its liveness probe does not notice.
    pub fn is_hanging(&self, pod: &WorkerPod, now: Instant) -> bool {
        let is_reachable = self.0.values().any(|record| record.health == Health::Healthy);
        let stall = id_of(pod).and_then(|id| self.0.get(&id)?.stall);
        stall.is_some_and(|(stall, since)| {
            now >= since + HANG_TIMEOUT && (stall == Stall::MainThread || is_reachable)
        })
    }

    /// The workers, by ordinal.
    pub fn workers<'a>(&self, pods: impl Iterator<Item = &'a WorkerPod>) -> Vec<Worker> {
        let worker = |pod: &WorkerPod| {
            let health = match id_of(pod) {
                Some(id) => self.0.get(&id).map_or(Health::Unknown, |record| record.health.clone()),
                None if pod.is_terminating => Health::Unhealthy("is stopping".to_owned()),
                None => Health::Unhealthy("is not ready".to_owned()),
            };
            Worker { pod: pod.clone(), health }
        };

        let mut workers: Vec<_> = pods.map(worker).collect();
        workers.sort_by_key(|worker| worker.pod.ordinal);
        workers
    }

    /// The plugins that all healthy workers have. A task can be assigned to any of them.
    pub fn common_plugins(&self) -> BTreeSet<Plugin> {
        let healthy = self.0.values().filter(|record| record.health == Health::Healthy);
        healthy
            .filter_map(|record| record.plugins.clone())
            .reduce(|common, more| &common & &more)
            .unwrap_or_default()
    }
}

impl Probe {
    pub async fn run(self, host: &dyn Host, client: &RestClient) -> ProbeResult {
        let began_at = Instant::now();
        let check = async {
            host.send(client, &RestRequest::health()).await?.into_success()?;
            if !self.needs_plugins {
                return Ok(None);
            }
            responses::plugins(&host.send(client, &RestRequest::plugins()).await?.into_success()?).map(Some)
        };

        let result = check.await;
        let stall = match result {
            Err(RestError::Status(500, _)) => Some(Stall::MainThread),
            Err(RestError::Timeout) => Some(Stall::Silence),
            _ => None,
        };
        let (health, plugins) = match result {
            Ok(plugins) => (Health::Healthy, plugins),
            Err(error) => (Health::Unhealthy(describe(&error)), None),
        };
        ProbeResult { id: self.id, is_change: health != self.previous, health, plugins, stall, began_at }
    }
}

fn id_of(pod: &WorkerPod) -> Option<WorkerId> {
    Some((pod.uid.clone(), pod.ready_since?))
}

fn describe(error: &RestError) -> String {
    match error {
        // The port opens before the API exists.
        RestError::Status(404, _) => "is starting, or its image has a Kafka Connect before 4.0".to_owned(),
        RestError::Status(503, _) => "is starting, or cannot reach Kafka".to_owned(),
        RestError::Status(..) => "fails its health check: it hangs, or cannot reach Kafka".to_owned(),
        error => format!("does not answer its health check: {error}"),
    }
}
