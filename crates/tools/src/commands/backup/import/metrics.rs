//! The import agent's Prometheus metrics.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use ottla_backup::import::ImportedPoint;
use ottla_common::clock;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;

const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

#[derive(Clone, Default)]
pub(super) struct ImportMetrics {
    newest_point: Gauge,
    /// The monotonic time of the newest complete point. The clock starts with the process.
    completed_at_ms: Gauge,
    point_age: Gauge,
    lag_offsets: Gauge,
    lagging_partitions: Gauge,
    store_problems: Gauge,
    copied_bytes: Counter,
    expired_offsets: Counter,
    diverged_offsets: Counter,
}

impl ImportMetrics {
    pub(super) fn record(&self, imported: &ImportedPoint) {
        if imported.problem.is_none() {
            self.newest_point.set(imported.point.id.time.0 / 1000);
            self.completed_at_ms.set(clock::monotonic_ms());
        }
        self.lag_offsets.set(imported.lag_offsets.try_into().unwrap_or(i64::MAX));
        self.lagging_partitions.set(imported.lagging_partitions.try_into().unwrap_or(i64::MAX));
        self.copied_bytes.inc_by(imported.copied_bytes);
        for range in &imported.expired {
            self.expired_offsets.inc_by(range.count());
        }
        for diverged in &imported.diverged {
            self.diverged_offsets.inc_by(diverged.range.count());
        }
    }

    pub(super) fn set_store_problems(&self, count: usize) {
        self.store_problems.set(count.try_into().unwrap_or(i64::MAX));
    }

    /// Serves `/metrics` until the process exits.
    pub(super) async fn serve(&self, address: SocketAddr) -> anyhow::Result<()> {
        let listener = TcpListener::bind(address).await;
        let listener = listener.with_context(|| format!("failed to listen on {address} for metrics"))?;

        self.completed_at_ms.set(clock::monotonic_ms());
        let metrics = self.clone();
        let registry = Arc::new(self.registry());
        let respond = move || std::future::ready(([(CONTENT_TYPE, OPEN_METRICS)], metrics.encode(&registry)));
        tokio::spawn(axum::serve(listener, Router::new().route("/metrics", get(respond))).into_future());
        Ok(())
    }

    fn encode(&self, registry: &Registry) -> String {
        self.point_age.set((clock::monotonic_ms() - self.completed_at_ms.get()) / 1000);
        let mut text = String::new();
        // Writing to a string cannot fail.
        let _ = prometheus_client::encoding::text::encode(&mut text, registry);
        text
    }

    fn registry(&self) -> Registry {
        let gauges = [
            (
                "ottla_import_newest_point_timestamp_seconds",
                "Time of this agent's newest complete restore point; 0 before the first",
                &self.newest_point,
            ),
            (
                "ottla_import_newest_point_age_seconds",
                "Time since this agent's newest complete restore point, or since its start",
                &self.point_age,
            ),
            (
                "ottla_import_lag_offsets",
                "Offsets that the newest point lacks, in the partitions whose leaders responded",
                &self.lag_offsets,
            ),
            (
                "ottla_import_lagging_partitions",
                "Partitions that are behind in the newest point",
                &self.lagging_partitions,
            ),
            (
                "ottla_import_store_problems",
                "Problems with the store: damaged objects, or a failing garbage collection or audit",
                &self.store_problems,
            ),
        ];
        let counters = [
            (
                "ottla_import_copied_bytes",
                "Size of the batches that this agent has copied",
                &self.copied_bytes,
            ),
            (
                "ottla_import_expired_offsets",
                "Offsets that the source deleted before this agent read them, except in repartition topics",
                &self.expired_offsets,
            ),
            (
                "ottla_import_diverged_offsets",
                "Offsets that the source lost after this agent had copied them, as in an unclean election",
                &self.diverged_offsets,
            ),
        ];

        let mut registry = Registry::default();
        for (name, help, gauge) in gauges {
            registry.register(name, help, gauge.clone());
        }
        for (name, help, counter) in counters {
            registry.register(name, help, counter.clone());
        }
        registry
    }
}
