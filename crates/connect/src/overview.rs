//! A summary of every `KafkaConnect` and its connectors, for the metrics and the web UI. Only the operator
//! instance with the Lease has one.

use crate::workers::admission::ConnectKey;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use ottla_api::{
    KafkaConnect, KafkaConnector,
    conditions::{self, ConditionType},
    connect::RunState,
};
use parking_lot::Mutex;
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use serde::Serialize;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// The summaries. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Overview(Arc<Mutex<BTreeMap<ConnectKey, Arc<ConnectSummary>>>>);

/// A `KafkaConnect` and the `KafkaConnector`s that name it.
#[derive(Clone, Debug, Serialize)]
pub struct ConnectSummary {
    namespace: String,
    name: String,
    /// `None` if the `KafkaConnect` does not exist.
    workers: Option<WorkersSummary>,
    connectors: Vec<ConnectorSummary>,
}

#[derive(Clone, Debug, Serialize)]
struct WorkersSummary {
    /// The namespace and name of the `KafkaCluster`.
    #[serde(skip)]
    cluster: (String, String),
    desired: i64,
    healthy: i64,
    health: HealthSummary,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct ConnectorSummary {
    name: String,
    class: String,
    state: Option<RunState>,
    tasks: i64,
    running_tasks: i64,
    restarts: i64,
    lag: Option<i64>,
    health: HealthSummary,
}

#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct HealthSummary {
    is_ready: bool,
    is_progressing: bool,
    is_degraded: bool,
    /// A message can quote a tenant's data, so it is left out.
    reason: String,
}

impl Overview {
    /// The `KafkaConnect`s of a `KafkaCluster`.
    pub fn of_cluster(&self, namespace: &str, name: &str) -> Vec<ConnectSummary> {
        let is_of_cluster =
            |workers: &WorkersSummary| workers.cluster.0 == namespace && workers.cluster.1 == name;
        let matching =
            self.all().into_iter().filter(|summary| summary.workers.as_ref().is_some_and(is_of_cluster));
        matching.map(Arc::unwrap_or_clone).collect()
    }

    /// Replaces the summary of the `KafkaConnect` with this namespace and name.
    pub fn set<'a>(
        &self,
        namespace: &str,
        name: &str,
        connect: Option<&KafkaConnect>,
        connectors: impl Iterator<Item = &'a KafkaConnector>,
    ) {
        let key = ConnectKey { namespace: namespace.to_owned(), name: name.to_owned() };
        let summary = ConnectSummary {
            namespace: key.namespace.clone(),
            name: key.name.clone(),
            workers: connect.map(WorkersSummary::of),
            connectors: connectors.map(ConnectorSummary::of).collect(),
        };
        self.0.lock().insert(key, Arc::new(summary));
    }

    pub(crate) fn remove(&self, key: &ConnectKey) {
        self.0.lock().remove(key);
    }

    fn all(&self) -> Vec<Arc<ConnectSummary>> {
        self.0.lock().values().cloned().collect()
    }
}

impl ConnectSummary {
    /// Whether the `KafkaConnect` has the condition `Degraded`.
    pub fn is_degraded(&self) -> bool {
        self.workers.as_ref().is_some_and(|workers| workers.health.is_degraded)
    }

    /// The number of its connectors that have the condition `Degraded`.
    pub fn degraded_connectors(&self) -> usize {
        self.connectors.iter().filter(|connector| connector.health.is_degraded).count()
    }
}

impl WorkersSummary {
    fn of(connect: &KafkaConnect) -> Self {
        let status = connect.status.clone().unwrap_or_default();
        let (healthy, desired) = counts(status.ready_workers.as_deref());
        let cluster = (connect.cluster_namespace(), connect.spec.cluster.clone());
        Self { cluster, desired, healthy, health: HealthSummary::of(&status.conditions) }
    }
}

impl ConnectorSummary {
    fn of(connector: &KafkaConnector) -> Self {
        let status = connector.status.clone().unwrap_or_default();
        let (running_tasks, tasks) = counts(status.running_tasks.as_deref());
        Self {
            name: connector.name_any(),
            class: connector.spec.class.clone(),
            state: status.state,
            tasks,
            running_tasks,
            restarts: status.restarts.map_or(0, |restarts| restarts.count),
            lag: status.lag,
            health: HealthSummary::of(&status.conditions),
        }
    }
}

impl HealthSummary {
    fn of(all: &[Condition]) -> Self {
        Self {
            is_ready: conditions::is_ready(all),
            is_progressing: conditions::is_true(ConditionType::Progressing, all),
            is_degraded: conditions::is_true(ConditionType::Degraded, all),
            reason: conditions::find(ConditionType::Ready, all)
                .map(|ready| ready.reason.clone())
                .unwrap_or_default(),
        }
    }

    fn series(&self, labels: &Labels) -> [(Labels, i64); 3] {
        let all =
            [("Ready", self.is_ready), ("Progressing", self.is_progressing), ("Degraded", self.is_degraded)];
        all.map(|(condition, is_true)| (with_label(labels, "condition", condition), i64::from(is_true)))
    }
}

/// Parses a text such as `2/3`.
fn counts(text: Option<&str>) -> (i64, i64) {
    let (part, all) = text.and_then(|text| text.split_once('/')).unwrap_or_default();
    (part.parse().unwrap_or_default(), all.parse().unwrap_or_default())
}

type Labels = Vec<(&'static str, String)>;

fn with_label(labels: &Labels, key: &'static str, value: &str) -> Labels {
    labels.iter().cloned().chain([(key, value.to_owned())]).collect()
}

impl Collector for Overview {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let all = self.all();
        let mut workers = Vec::new();
        let mut connectors = Vec::new();
        for summary in &all {
            let labels = vec![("namespace", summary.namespace.clone()), ("connect", summary.name.clone())];
            let labeled =
                summary.connectors.iter().map(|it| (with_label(&labels, "connector", &it.name), it));
            connectors.extend(labeled);
            workers.extend(summary.workers.as_ref().map(|it| (labels, it)));
        }

        encode_workers(&mut encoder, &workers)?;
        encode_connectors(&mut encoder, &connectors)
    }
}

fn encode_workers(encoder: &mut DescriptorEncoder<'_>, all: &[(Labels, &WorkersSummary)]) -> fmt::Result {
    let conditions = all.iter().flat_map(|(labels, workers)| workers.health.series(labels));
    gauges(encoder, "connect_condition", "1 if this condition of the KafkaConnect is True", conditions)?;

    let desired = all.iter().map(|(labels, workers)| (labels.clone(), workers.desired));
    gauges(encoder, "connect_workers", "Kafka Connect workers that should run", desired)?;

    let healthy = all.iter().map(|(labels, workers)| (labels.clone(), workers.healthy));
    gauges(encoder, "connect_workers_healthy", "Kafka Connect workers that are healthy", healthy)
}

fn encode_connectors(
    encoder: &mut DescriptorEncoder<'_>,
    all: &[(Labels, &ConnectorSummary)],
) -> fmt::Result {
    let conditions = all.iter().flat_map(|(labels, connector)| connector.health.series(labels));
    gauges(encoder, "connector_condition", "1 if this condition of the KafkaConnector is True", conditions)?;

    let tasks = all.iter().map(|(labels, connector)| (labels.clone(), connector.tasks));
    gauges(encoder, "connector_tasks", "Tasks of the connector", tasks)?;

    let running = all.iter().map(|(labels, connector)| (labels.clone(), connector.running_tasks));
    gauges(
        encoder,
        "connector_tasks_running",
        "Tasks of the connector that run on a healthy worker",
        running,
    )?;

    let lags = all.iter().filter_map(|(labels, connector)| Some((labels.clone(), connector.lag?)));
    gauges(encoder, "connector_lag", "Records that the sink has not committed yet, rounded", lags)?;

    let help = "Automatic restarts of the connector or its tasks after failures";
    let mut family = encoder.encode_descriptor("connector_restarts", help, None, MetricType::Counter)?;
    for (labels, connector) in all {
        ConstCounter::new(connector.restarts.unsigned_abs()).encode(family.encode_family(labels)?)?;
    }
    Ok(())
}

fn gauges(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    all: impl Iterator<Item = (Labels, i64)>,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for (labels, value) in all {
        ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}
