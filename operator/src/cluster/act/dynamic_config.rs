//! Reads the dynamic configuration of running nodes, applies the differences, and waits until they take
//! effect.

use crate::{
    cluster::{
        observe::{KafkaState, Observed, pod},
        plan::dynamic_config::{self, Changes, CurrentConfig, DesiredConfig},
        spec::{Node, ValidatedCluster, configuration},
    },
    context::Context,
    kafka::{Admin, ConfigChange, KafkaError, Pool, configs},
    write::WriteError,
};
use futures::future::join_all;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    cluster::{LiveStatus, Mode},
    ids::NodeId,
    names,
    reasons::{
        Reason,
        cluster::{BROKER_UNREACHED, CONFIGURATION_PENDING, CONFIGURATION_REFUSED},
    },
};
use ottla_client::CallError;
use ottla_quorum::{
    MetadataImage,
    image::{ConfigResource, resource_type},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// A request that times out is retried in the next reconciliation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for a change to reach all brokers.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The result of applying the dynamic configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DynamicConfigOutcome {
    /// The dynamic properties and loggers that the operator has set, or may have set, from the spec.
    pub managed_keys: LiveStatus,
    /// Human-readable descriptions of the changes.
    pub changes: Vec<String>,
    /// The metadata is unavailable, so external configuration changes must be detected by polling.
    pub is_polled: bool,
    /// The reason and message if part of the configuration is not in effect.
    pub not_in_effect: Option<(Reason, String)>,
}

/// Records in the status which properties are about to be set. This must come first, because an unrecorded
/// property would never be reset.
///
/// # Errors
/// The status cannot be written.
pub async fn record_intent(
    object: &mut KafkaCluster,
    cluster: &ValidatedCluster,
    context: &Context,
) -> Result<(), WriteError> {
    let mut status = object.status.clone().unwrap_or_default();
    let managed_keys =
        dynamic_config::merge_managed_keys(&status.live, &DesiredConfig::of(cluster).managed_keys());
    if managed_keys == status.live {
        return Ok(());
    }

    status.live = managed_keys;
    context.writer.status::<KafkaCluster>(&cluster.namespace, &cluster.name, &status).await?;
    object.status = Some(status);
    Ok(())
}

/// The dynamic settings that the status records as applied.
fn recorded_settings(resource: &KafkaCluster) -> LiveStatus {
    resource.status.as_ref().map(|status| status.live.clone()).unwrap_or_default()
}

/// Applies the differences. Sends no requests if the status records no dynamic settings.
pub async fn reconcile(
    cluster: &ValidatedCluster,
    observed: &Observed,
    resource: &KafkaCluster,
    kafka_state: &KafkaState,
    kafka: &Pool,
) -> DynamicConfigOutcome {
    let managed_keys = &recorded_settings(resource);
    let image = kafka_state.image.as_deref();
    if managed_keys.is_empty() || cluster.mode == Mode::Hibernated {
        return DynamicConfigOutcome {
            managed_keys: managed_keys.clone(),
            ..DynamicConfigOutcome::default()
        };
    }

    let ready = |node: &&Node| {
        let name = names::pod(&node.name);
        observed.pods.iter().any(|p| p.name_any() == name && pod::is_ready(p))
    };
    // For dedicated controllers, only log levels are dynamic.
    let affected: Vec<_> =
        cluster.nodes.iter().filter(|n| n.is_broker() || !managed_keys.loggers.is_empty()).collect();
    let node_count = affected.len();
    let nodes: Vec<_> = affected.into_iter().filter(ready).collect();

    let desired = DesiredConfig::for_metadata(cluster, managed_keys, image);
    let mut updater = ConfigUpdater {
        cluster,
        nodes,
        node_count,
        managed_keys,
        desired,
        kafka,
        failures: Failures::default(),
    };
    let current = updater.read_all(image).await;
    let mut changes = dynamic_config::plan(&updater.desired, managed_keys, &current);
    for (resource, resets) in dynamic_config::logger_resets(&updater.desired, managed_keys, &current) {
        changes.entry(resource).or_default().extend(resets);
    }

    let mut descriptions = Vec::new();
    for (resource, changes) in &changes {
        let applied = updater.apply_changes(resource, changes).await;
        descriptions
            .extend((!applied.is_empty()).then(|| dynamic_config::describe_changes(resource, &applied)));
    }

    let pending = if descriptions.is_empty() { Changes::new() } else { updater.await_propagation().await };
    let is_polled = image.is_none() && !managed_keys.config.is_empty();
    DynamicConfigOutcome { is_polled, ..updater.outcome(descriptions, &pending) }
}

struct ConfigUpdater<'a> {
    cluster: &'a ValidatedCluster,
    /// The affected nodes that are ready.
    nodes: Vec<&'a Node>,
    /// The number of affected nodes, ready or not.
    node_count: usize,
    managed_keys: &'a LiveStatus,
    desired: DesiredConfig,
    kafka: &'a Pool,
    failures: Failures,
}

/// The failures so far, each with its error message.
#[derive(Default)]
struct Failures {
    /// Properties that a broker rejected.
    rejected: BTreeMap<(ConfigResource, String), String>,
    unreachable: BTreeMap<NodeId, String>,
}

impl ConfigUpdater<'_> {
    /// Reads each node's current configuration from the metadata if available, and otherwise from the node.
    async fn read_all(&mut self, image: Option<&MetadataImage>) -> BTreeMap<NodeId, CurrentConfig> {
        let results = join_all(self.nodes.iter().map(|node| self.read_node(node, image))).await;

        let mut current = BTreeMap::new();
        for (node, config) in self.nodes.iter().zip(results) {
            match config {
                Ok(config) => drop(current.insert(node.id, config)),
                Err(error) => {
                    tracing::warn!(
                        cluster = self.cluster.name, node = node.id.0, %error,
                        "failed to read a node's dynamic configuration; retrying at the next reconciliation"
                    );
                    self.failures.unreachable.insert(node.id, error.to_string());
                }
            }
        }
        current
    }

    async fn read_node(
        &self,
        node: &Node,
        image: Option<&MetadataImage>,
    ) -> Result<CurrentConfig, KafkaError> {
        let id = node.id.0;
        let mut current = image.map(|image| CurrentConfig::in_image(image, node.id)).unwrap_or_default();
        let admin = self.admin(node);

        if image.is_none() && node.is_broker() && !self.managed_keys.config.is_empty() {
            let both = [ConfigResource::default_broker(), ConfigResource::broker(id)];
            let mut described_configs =
                with_timeout(node, admin.configs(&both, Some(&self.managed_keys.config))).await?;
            let [defaults, overrides] =
                both.map(|resource| described_configs.remove(&resource).unwrap_or_default());
            (current.cluster_wide, current.per_broker) = (defaults, overrides);
        }

        if !self.desired.loggers.is_empty() {
            let described_configs = with_timeout(node, admin.configs(&[configs::loggers(id)], None)).await?;
            current.loggers = described_configs.into_values().next().unwrap_or_default();
        }
        Ok(current)
    }

    /// Applies the changes in one request, or one by one if that is rejected. Returns those that succeeded.
    async fn apply_changes(
        &mut self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
    ) -> Vec<ConfigChange> {
        match self.alter(resource, changes).await {
            Ok(()) => return changes.to_vec(),
            Err(error) if error.is_permanent() && changes.len() > 1 => {}
            Err(error) => return self.record_failure(resource, changes, &error),
        }

        let mut applied = Vec::new();
        for change in changes {
            let one = std::slice::from_ref(change);
            match self.alter(resource, one).await {
                Ok(()) => applied.push(change.clone()),
                Err(error) => drop(self.record_failure(resource, one, &error)),
            }
        }
        applied
    }

    async fn alter(&self, resource: &ConfigResource, changes: &[ConfigChange]) -> Result<(), KafkaError> {
        let node = self.target_node(resource).ok_or(KafkaError::NoBroker)?;
        with_timeout(node, self.admin(node).alter_configs(resource, changes)).await?;
        tracing::info!(
            cluster = self.cluster.name,
            changes = dynamic_config::describe_changes(resource, changes),
            "updated dynamic configuration"
        );
        Ok(())
    }

    fn admin(&self, node: &Node) -> Admin {
        self.kafka.admin(&self.cluster.key(), &node.address(&self.cluster.namespace))
    }

    /// The node to send a request to. Per-broker properties and loggers go to that node, and cluster-wide
    /// defaults to any reachable broker.
    fn target_node(&self, resource: &ConfigResource) -> Option<&Node> {
        let is_target = |node: &&&Node| match resource.name.parse::<i32>() {
            Ok(id) => node.id.0 == id,
            Err(_) => node.is_broker() && !self.failures.unreachable.contains_key(&node.id),
        };
        self.nodes.iter().find(is_target).copied()
    }

    fn record_failure(
        &mut self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
        error: &KafkaError,
    ) -> Vec<ConfigChange> {
        let description = dynamic_config::describe_changes(resource, changes);
        tracing::warn!(
            cluster = self.cluster.name, changes = description, %error,
            "failed to update dynamic configuration; the change may not be in effect. See the \
             KafkaCluster's conditions"
        );

        let is_reset = |key: &String| is_loggers(resource) && !self.desired.loggers.contains_key(key);
        if error.is_permanent() {
            // A logger that never existed does not need to be reset.
            let changes = changes.iter().filter(|(key, _)| !is_reset(key));
            let rejected = changes.map(|(key, _)| ((resource.clone(), key.clone()), error.to_string()));
            let rejected: Vec<_> = rejected.collect();
            self.failures.rejected.extend(rejected);
        } else if let Some(id) = self.target_node(resource).map(|node| node.id) {
            self.failures.unreachable.insert(id, error.to_string());
        }
        Vec::new()
    }

    /// Polls the nodes until the changes are in effect, and returns those that are still pending at the end.
    async fn await_propagation(&mut self) -> Changes {
        let deadline = Instant::now() + PROPAGATION_TIMEOUT;
        loop {
            let current = self.read_all(None).await;
            let mut pending = dynamic_config::plan(&self.desired, self.managed_keys, &current);
            for (resource, changes) in &mut pending {
                changes.retain(|(key, _)| {
                    !self.failures.rejected.contains_key(&(resource.clone(), key.clone()))
                });
            }
            pending.retain(|_, changes| !changes.is_empty());

            if pending.is_empty() || Instant::now() >= deadline || !self.failures.unreachable.is_empty() {
                return pending;
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn outcome(self, changes: Vec<String>, pending: &Changes) -> DynamicConfigOutcome {
        let not_in_effect = self.not_in_effect(pending);
        let is_complete = not_in_effect.is_none() && self.nodes.len() == self.node_count;
        let desired_keys = DesiredConfig::of(self.cluster).managed_keys();
        let managed_keys = if is_complete {
            desired_keys
        } else {
            dynamic_config::merge_managed_keys(self.managed_keys, &desired_keys)
        };
        DynamicConfigOutcome { managed_keys, changes, not_in_effect, is_polled: false }
    }

    fn not_in_effect(&self, pending: &Changes) -> Option<(Reason, String)> {
        let rejected = self.failures.rejected.iter().map(|((resource, key), why)| {
            format!(
                "{}: rejected for {}: {why}",
                self.field(resource, key),
                configs::describe_resource(resource)
            )
        });
        let rejected: BTreeSet<_> = rejected.collect();
        if !rejected.is_empty() {
            return Some((CONFIGURATION_REFUSED, join(rejected)));
        }

        let unreachable = self
            .failures
            .unreachable
            .iter()
            .map(|(id, why)| format!("failed to configure node {id}: {why}; will retry"));
        if !self.failures.unreachable.is_empty() {
            return Some((BROKER_UNREACHED, join(unreachable)));
        }

        if self.nodes.is_empty() {
            return Some((
                CONFIGURATION_PENDING,
                "no node is ready to apply the dynamic configuration yet".to_owned(),
            ));
        }

        let pending =
            pending.iter().map(|(resource, changes)| dynamic_config::describe_changes(resource, changes));
        let pending = join(pending);
        (!pending.is_empty())
            .then(|| (CONFIGURATION_PENDING, format!("configuration not in effect yet: {pending}")))
    }

    fn field(&self, resource: &ConfigResource, key: &str) -> String {
        let node = resource.name.parse::<i32>().ok().and_then(|id| self.nodes.iter().find(|n| n.id.0 == id));
        match node {
            _ if is_loggers(resource) => format!("spec.loggers[{key}]"),
            Some(node) => configuration::field(node, key),
            None => format!("spec.config[{key}]"),
        }
    }
}

fn is_loggers(resource: &ConfigResource) -> bool {
    resource.resource_type == resource_type::BROKER_LOGGER
}

fn join(parts: impl IntoIterator<Item = String>) -> String {
    parts.into_iter().collect::<Vec<_>>().join("; ")
}

async fn with_timeout<T>(
    node: &Node,
    request: impl Future<Output = Result<T, KafkaError>>,
) -> Result<T, KafkaError> {
    let timed_out = |_| CallError::Deadline(node.name.clone());
    timeout(REQUEST_TIMEOUT, request).await.map_err(timed_out)?
}
