//! Helpers for the tiered storage and backup benchmarks: an object store, test data and a report.

pub(super) mod backlog;
mod discard;
pub(super) mod endpoint;
mod minio;
pub(super) mod partition;
pub(super) mod reader;
pub(super) mod report;
pub(super) mod server;

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use ottla_wire::messages::MetadataRequest;

use super::Cluster;
use crate::connection::Connection;

/// The topic whose remote segments consumers read.
pub(super) const HISTORY_TOPIC: &str = "history";
const BUCKET: &str = "kafka";
const USER: &str = "ottla";
const SECRET: &str = "ottla-secret";
/// The limit for one step, such as an upload or a read.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

/// Polls until `condition` returns true. The poll interval is 2% of the elapsed time and at least 5 ms, which
/// bounds both the timing error and the load on the broker.
pub(super) fn wait_for(
    description: &str,
    mut condition: impl FnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    let start = Instant::now();
    while !condition().with_context(|| format!("waiting for {description}"))? {
        ensure!(start.elapsed() < STEP_TIMEOUT, "timed out waiting for {description}");
        std::thread::sleep((start.elapsed() / 50).max(Duration::from_millis(5)));
    }
    Ok(())
}

pub(super) fn join<T>(client: std::thread::ScopedJoinHandle<'_, anyhow::Result<T>>) -> anyhow::Result<T> {
    client.join().map_err(|_| anyhow!("a client's thread panicked"))?
}

pub(super) fn wait_for_brokers(cluster: &mut Cluster) -> anyhow::Result<()> {
    let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    wait_for("the brokers", || {
        let nodes = cluster.pids()?.len();
        let response = Connection::open(cluster.first_address()?, "bench")
            .and_then(|mut connection| connection.call(&request, 9));
        Ok(response.is_ok_and(|metadata| metadata.brokers.len() == nodes))
    })
}

pub(super) fn as_str_pairs(properties: &[(String, String)]) -> Vec<(&str, &str)> {
    properties.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
}
