//! Reads the dynamic configuration of running nodes, applies the differences, and waits until they take
//! effect.

use crate::{
    cluster::{
        observe::{KafkaState, Observed, pod},
        plan::dynamic_config::{self, Changes, Present, Wanted},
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
const DEADLINE: Duration = Duration::from_secs(3);
/// How long to wait for a change to reach all brokers.
const SETTLING: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);

/// Condition reason: the configuration is not in effect yet.
pub const PENDING: &str = "ConfigurationPending";
/// Condition reason: a ready broker is unreachable.
pub const UNREACHED: &str = "BrokerUnreached";

/// The result of applying the dynamic configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Configured {
    /// The dynamic properties and loggers that the operator has set, or may have set, from the spec.
    pub record: LiveStatus,
    /// Human-readable descriptions of the changes.
    pub news: Vec<String>,
    /// The metadata is unavailable, so external configuration changes must be detected by polling.
    pub is_polled: bool,
    /// The reason and message if part of the configuration is not in effect.
    pub lacks: Option<(&'static str, String)>,
}

/// Records in the status which properties are about to be set. This must come first, because an unrecorded
/// property would never be reset.
///
/// # Errors
/// The status cannot be written.
pub async fn note(
    object: &mut KafkaCluster,
    cluster: &ValidatedCluster,
    context: &Context,
) -> Result<(), WriteError> {
    let mut status = object.status.clone().unwrap_or_default();
    let record = dynamic_config::both(&status.live, &Wanted::of(cluster).record());
    if record == status.live {
        return Ok(());
    }

    status.live = record;
    context.writer.status::<KafkaCluster>(&cluster.namespace, &cluster.name, &status).await?;
    object.status = Some(status);
    Ok(())
}

/// The dynamic settings that the status records as applied.
fn live(resource: &KafkaCluster) -> LiveStatus {
    resource.status.as_ref().map(|status| status.live.clone()).unwrap_or_default()
}

/// Applies the differences. Sends no requests if the status records no dynamic settings.
pub async fn carry_out(
    cluster: &ValidatedCluster,
    observed: &Observed,
    resource: &KafkaCluster,
    kafka_state: &KafkaState,
    kafka: &Pool,
) -> Configured {
    let record = &live(resource);
    let image = kafka_state.image.as_deref();
    if record.is_empty() || cluster.mode == Mode::Paused {
        return Configured { record: record.clone(), ..Configured::default() };
    }

    let ready = |node: &&Node| {
        let name = names::pod(&node.name);
        observed.pods.iter().any(|p| p.name_any() == name && pod::is_ready(p))
    };
    // For dedicated controllers, only log levels are dynamic.
    let affected: Vec<_> =
        cluster.nodes.iter().filter(|n| n.is_broker() || !record.loggers.is_empty()).collect();
    let node_count = affected.len();
    let nodes: Vec<_> = affected.into_iter().filter(ready).collect();

    let wanted = Wanted::of(cluster);
    let mut updater =
        Push { cluster, nodes, all: node_count, record, wanted, kafka, failed: Failed::default() };
    let present = updater.look(image).await;
    let mut changes = dynamic_config::plan(&updater.wanted, record, &present);
    for (resource, resets) in dynamic_config::given_back(&updater.wanted, record, &present) {
        changes.entry(resource).or_default().extend(resets);
    }

    let mut descriptions = Vec::new();
    for (resource, changes) in &changes {
        let applied = updater.change(resource, changes).await;
        descriptions.extend((!applied.is_empty()).then(|| dynamic_config::told(resource, &applied)));
    }

    let pending = if descriptions.is_empty() { Changes::new() } else { updater.settle().await };
    let is_polled = image.is_none() && !record.config.is_empty();
    Configured { is_polled, ..updater.outcome(descriptions, &pending) }
}

struct Push<'a> {
    cluster: &'a ValidatedCluster,
    /// The affected nodes that are ready.
    nodes: Vec<&'a Node>,
    /// The number of affected nodes, ready or not.
    all: usize,
    record: &'a LiveStatus,
    wanted: Wanted,
    kafka: &'a Pool,
    failed: Failed,
}

/// The failures so far, each with its error message.
#[derive(Default)]
struct Failed {
    /// Properties that a broker rejected.
    refused: BTreeMap<(ConfigResource, String), String>,
    unreached: BTreeMap<NodeId, String>,
}

impl Push<'_> {
    /// Reads each node's current configuration from the metadata if available, and otherwise from the node.
    async fn look(&mut self, image: Option<&MetadataImage>) -> BTreeMap<NodeId, Present> {
        let all = join_all(self.nodes.iter().map(|node| self.look_at(node, image))).await;

        let mut present = BTreeMap::new();
        for (node, found) in self.nodes.iter().zip(all) {
            match found {
                Ok(found) => drop(present.insert(node.id, found)),
                Err(error) => {
                    tracing::warn!(
                        cluster = self.cluster.name, node = node.id.0, %error,
                        "failed to read a node's dynamic configuration; retrying at the next reconciliation"
                    );
                    self.failed.unreached.insert(node.id, error.to_string());
                }
            }
        }
        present
    }

    async fn look_at(&self, node: &Node, image: Option<&MetadataImage>) -> Result<Present, KafkaError> {
        let id = node.id.0;
        let mut present = image.map(|image| Present::in_image(image, node.id)).unwrap_or_default();
        let admin = self.admin(node);

        if image.is_none() && node.is_broker() && !self.record.config.is_empty() {
            let both = [ConfigResource::default_broker(), ConfigResource::broker(id)];
            let mut found = in_time(node, admin.configs(&both, Some(&self.record.config))).await?;
            let [all, own] = both.map(|resource| found.remove(&resource).unwrap_or_default());
            (present.all, present.own) = (all, own);
        }

        if !self.wanted.loggers.is_empty() {
            let found = in_time(node, admin.configs(&[configs::loggers(id)], None)).await?;
            present.loggers = found.into_values().next().unwrap_or_default();
        }
        Ok(present)
    }

    /// Applies the changes in one request, or one by one if that is rejected. Returns those that succeeded.
    async fn change(&mut self, resource: &ConfigResource, changes: &[ConfigChange]) -> Vec<ConfigChange> {
        match self.alter(resource, changes).await {
            Ok(()) => return changes.to_vec(),
            Err(error) if error.is_final() && changes.len() > 1 => {}
            Err(error) => return self.fail(resource, changes, &error),
        }

        let mut applied = Vec::new();
        for change in changes {
            let one = std::slice::from_ref(change);
            match self.alter(resource, one).await {
                Ok(()) => applied.push(change.clone()),
                Err(error) => drop(self.fail(resource, one, &error)),
            }
        }
        applied
    }

    async fn alter(&self, resource: &ConfigResource, changes: &[ConfigChange]) -> Result<(), KafkaError> {
        let node = self.whom(resource).ok_or(KafkaError::NoBroker)?;
        in_time(node, self.admin(node).alter_configs(resource, changes)).await?;
        tracing::info!(
            cluster = self.cluster.name,
            changes = dynamic_config::told(resource, changes),
            "updated dynamic configuration"
        );
        Ok(())
    }

    fn admin(&self, node: &Node) -> Admin {
        self.kafka.admin(&self.cluster.key(), &node.address(&self.cluster.namespace))
    }

    /// The node to send a request to. Per-broker properties and loggers go to that node, and cluster-wide
    /// defaults to any reachable broker.
    fn whom(&self, resource: &ConfigResource) -> Option<&Node> {
        let is_target = |node: &&&Node| match resource.name.parse::<i32>() {
            Ok(id) => node.id.0 == id,
            Err(_) => node.is_broker() && !self.failed.unreached.contains_key(&node.id),
        };
        self.nodes.iter().find(is_target).copied()
    }

    fn fail(
        &mut self,
        resource: &ConfigResource,
        changes: &[ConfigChange],
        error: &KafkaError,
    ) -> Vec<ConfigChange> {
        let description = dynamic_config::told(resource, changes);
        tracing::warn!(
            cluster = self.cluster.name, changes = description, %error,
            "failed to update dynamic configuration; the change may not be in effect. See the \
             KafkaCluster's conditions"
        );

        let is_reset = |key: &String| is_loggers(resource) && !self.wanted.loggers.contains_key(key);
        if error.is_final() {
            // A logger that never existed does not need to be reset.
            let changes = changes.iter().filter(|(key, _)| !is_reset(key));
            let rejected = changes.map(|(key, _)| ((resource.clone(), key.clone()), error.to_string()));
            let rejected: Vec<_> = rejected.collect();
            self.failed.refused.extend(rejected);
        } else if let Some(id) = self.whom(resource).map(|node| node.id) {
            self.failed.unreached.insert(id, error.to_string());
        }
        Vec::new()
    }

    /// Polls the nodes until the changes are in effect, and returns those that are still pending at the end.
    async fn settle(&mut self) -> Changes {
        let deadline = Instant::now() + SETTLING;
        loop {
            let present = self.look(None).await;
            let mut pending = dynamic_config::plan(&self.wanted, self.record, &present);
            for (resource, changes) in &mut pending {
                changes
                    .retain(|(key, _)| !self.failed.refused.contains_key(&(resource.clone(), key.clone())));
            }
            pending.retain(|_, changes| !changes.is_empty());

            if pending.is_empty() || Instant::now() >= deadline || !self.failed.unreached.is_empty() {
                return pending;
            }
            sleep(PAUSE).await;
        }
    }

    fn outcome(self, changes: Vec<String>, pending: &Changes) -> Configured {
        let not_in_effect = self.lacks(pending);
        let is_complete = not_in_effect.is_none() && self.nodes.len() == self.all;
        let wanted = self.wanted.record();
        let record = if is_complete { wanted } else { dynamic_config::both(self.record, &wanted) };
        Configured { record, news: changes, lacks: not_in_effect, is_polled: false }
    }

    fn lacks(&self, pending: &Changes) -> Option<(&'static str, String)> {
        let rejected = self.failed.refused.iter().map(|((resource, key), why)| {
            format!("{}: rejected for {}: {why}", self.field(resource, key), configs::words(resource))
        });
        let rejected: BTreeSet<_> = rejected.collect();
        if !rejected.is_empty() {
            return Some(("ConfigurationRefused", join(rejected)));
        }

        let unreachable = self
            .failed
            .unreached
            .iter()
            .map(|(id, why)| format!("failed to configure node {id}: {why}; will retry"));
        if !self.failed.unreached.is_empty() {
            return Some((UNREACHED, join(unreachable)));
        }

        if self.nodes.is_empty() {
            return Some((PENDING, "no node is ready to apply the dynamic configuration yet".to_owned()));
        }

        let pending = pending.iter().map(|(resource, changes)| dynamic_config::told(resource, changes));
        let pending = join(pending);
        (!pending.is_empty()).then(|| (PENDING, format!("configuration not in effect yet: {pending}")))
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

async fn in_time<T>(
    node: &Node,
    request: impl Future<Output = Result<T, KafkaError>>,
) -> Result<T, KafkaError> {
    let timed_out = |_| CallError::Deadline(node.name.clone());
    timeout(DEADLINE, request).await.map_err(timed_out)?
}
