//! Follows each cluster's metadata log as an observer. Topics, replicas, configs and broker registrations
//! arrive as they are committed, so the operator does not poll for them.
//!
//! `ottla_quorum::Observer` interprets the responses, `route` selects the controller, and `follow` is the
//! fetch loop. A cluster's reconciliation starts its loop, and deleting the cluster stops it.

#[cfg(test)]
mod apache_controllers;
mod budget;
mod follow;
mod route;
mod tiering;

pub use tiering::{REMOTE_STORAGE, is_tiered, tiered_topics};
#[cfg(test)]
mod tests;

use crate::{
    telemetry::{ClusterLabels, Metrics},
    triggers::{ClusterKey, Triggers},
};
use futures::Stream;
use ottla_client::ConnectionSecurity;
use ottla_quorum::{
    MetadataImage, Observer, VoterSet,
    image::{ConfigResource, PartitionImage, TopicImage, resource_type},
};
use ottla_wire::Str;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{sync::Notify, task::AbortHandle, time::Instant};

/// An image that no leader has confirmed for this long is not used.
const STALE_AFTER: Duration = Duration::from_secs(5);
/// Changes within this time trigger a single reconciliation.
const DEBOUNCE: Duration = Duration::from_millis(300);
/// The debounce time if topics were only created, deleted or reconfigured. Such changes can come by the
/// thousands and need no action on the cluster.
const TOPICS_DEBOUNCE: Duration = Duration::from_secs(3);

/// The metadata images of all followed clusters.
pub struct Metadata {
    clusters: Mutex<HashMap<ClusterKey, Follower>>,
    subscribers: Arc<Subscribers>,
    /// Notified whenever any cluster's image is confirmed.
    image_confirmed: Arc<Notify>,
    metrics: Arc<Metrics>,
}

struct Follower {
    cluster: Arc<Cluster>,
    task: AbortHandle,
}

/// The subscribers to metadata changes, each with its watched namespace (`None` for all).
#[derive(Default)]
struct Subscribers(Mutex<Vec<(Option<String>, Triggers)>>);

/// The state of one cluster, shared with its fetch loop.
struct Cluster {
    key: ClusterKey,
    id: String,
    controllers: Mutex<Vec<String>>,
    /// The security settings for connections to the controllers.
    security: ConnectionSecurity,
    confirmed: Mutex<Option<ConfirmedImage>>,
    /// Its metadata was over the [`budget`] when it was last read.
    is_too_large: AtomicBool,
    subscribers: Arc<Subscribers>,
    image_confirmed: Arc<Notify>,
    metrics: Arc<Metrics>,
}

/// An image that the leader has confirmed as up to date.
#[derive(Clone)]
struct ConfirmedImage {
    image: Arc<MetadataImage>,
    voters: Option<VoterSet>,
    /// The leader's address, as `host:port`.
    leader: String,
    at: Instant,
}

impl Metadata {
    /// Creates an instance that follows no cluster yet.
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self {
            clusters: Mutex::default(),
            subscribers: Arc::default(),
            image_confirmed: Arc::default(),
            metrics,
        }
    }

    /// Starts following the cluster with this ID through any of its `controllers` (`host:port`). An empty
    /// list stops following it.
    pub fn follow(&self, key: &ClusterKey, id: &str, controllers: Vec<String>, security: ConnectionSecurity) {
        if controllers.is_empty() {
            return self.unfollow(key);
        }

        let mut clusters = self.clusters.lock();
        if let Some(follower) = clusters.get(key).filter(|follower| follower.cluster.id == id) {
            *follower.cluster.controllers.lock() = controllers;
            return;
        }

        let cluster = Arc::new(Cluster {
            key: key.clone(),
            id: id.to_owned(),
            controllers: Mutex::new(controllers),
            security,
            confirmed: Mutex::default(),
            is_too_large: AtomicBool::new(false),
            subscribers: Arc::clone(&self.subscribers),
            image_confirmed: Arc::clone(&self.image_confirmed),
            metrics: Arc::clone(&self.metrics),
        });
        let task = tokio::spawn(follow::run(Arc::clone(&cluster))).abort_handle();
        clusters.insert(key.clone(), Follower { cluster, task });
    }

    /// Whether the cluster is being followed, even if no controller has responded yet.
    pub fn is_followed(&self, key: &ClusterKey) -> bool {
        self.clusters.lock().contains_key(key)
    }

    /// Whether the cluster's metadata is unknown because it does not fit into the operator's memory.
    pub fn is_too_large(&self, key: &ClusterKey) -> bool {
        self.clusters
            .lock()
            .get(key)
            .is_some_and(|follower| follower.cluster.is_too_large.load(Ordering::Relaxed))
    }

    /// Stops following a cluster and removes its metadata metrics.
    pub fn unfollow(&self, key: &ClusterKey) {
        if self.clusters.lock().remove(key).is_some() {
            self.metrics.metadata.remove(&labels(key));
        }
    }

    /// The cluster's metadata image. `None` if it is unknown or stale.
    pub fn image(&self, key: &ClusterKey) -> Option<Arc<MetadataImage>> {
        let clusters = self.clusters.lock();
        let confirmed = clusters.get(key)?.cluster.confirmed.lock();
        confirmed
            .as_ref()
            .filter(|confirmed| confirmed.is_fresh(Instant::now()))
            .map(|confirmed| Arc::clone(&confirmed.image))
    }

    /// The address (`host:port`) of the controller that last confirmed the metadata, unless that is stale.
    pub fn active_controller(&self, key: &ClusterKey) -> Option<String> {
        let clusters = self.clusters.lock();
        let confirmed = clusters.get(key)?.cluster.confirmed.lock();
        confirmed
            .as_ref()
            .filter(|confirmed| confirmed.is_fresh(Instant::now()))
            .map(|confirmed| confirmed.leader.clone())
    }

    /// The IDs of the voters, unless the metadata is stale.
    pub fn voters(&self, key: &ClusterKey) -> Option<Vec<i32>> {
        let clusters = self.clusters.lock();
        let confirmed = clusters.get(key)?.cluster.confirmed.lock();
        let voters =
            confirmed.as_ref().filter(|confirmed| confirmed.is_fresh(Instant::now()))?.voters.as_ref()?;
        Some(voters.iter().map(|voter| voter.id).collect())
    }

    /// Waits until the image contains all records below the offset `end`, and returns it.
    pub async fn wait_for_offset(&self, key: &ClusterKey, end: i64) -> Arc<MetadataImage> {
        loop {
            let notified = self.image_confirmed.notified();
            if let Some(image) = self.image(key).filter(|image| has_reached(image, end)) {
                return image;
            }
            notified.await;
        }
    }

    /// Triggers a reconciliation of the cluster, as if its metadata had changed.
    pub fn trigger_reconcile(&self, key: &ClusterKey) {
        self.subscribers.notify(key, DEBOUNCE);
    }

    /// A debounced stream of the clusters in `namespace` (`None` for all) whose metadata has changed.
    pub fn changes(&self, namespace: Option<&str>) -> impl Stream<Item = ClusterKey> + Send + use<> {
        let triggers = Triggers::default();
        self.subscribers.0.lock().push((namespace.map(str::to_owned), triggers.clone()));
        triggers.into_stream()
    }
}

#[cfg(test)]
impl Metadata {
    /// Sets `image` as the confirmed metadata of all followed clusters.
    pub(crate) fn set_image(&self, key: &ClusterKey, image: MetadataImage) {
        self.follow(key, "id", vec!["127.0.0.1:1".to_owned()], ConnectionSecurity::default());
        let clusters = self.clusters.lock();
        let confirmed = ConfirmedImage {
            image: Arc::new(image),
            voters: None,
            leader: String::new(),
            at: Instant::now(),
        };
        clusters.values().for_each(|follower| *follower.cluster.confirmed.lock() = Some(confirmed.clone()));
        self.image_confirmed.notify_waiters();
    }

    /// Sets the metadata of one cluster as confirmed by `leader`, without connecting to it.
    pub(crate) fn set_image_from(&self, key: &ClusterKey, image: MetadataImage, leader: String) {
        self.follow(key, "id", vec![leader.clone()], ConnectionSecurity::default());
        let follower = &self.clusters.lock()[key];
        follower.task.abort();
        let confirmed = ConfirmedImage { image: Arc::new(image), voters: None, leader, at: Instant::now() };
        *follower.cluster.confirmed.lock() = Some(confirmed);
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Cluster {
    fn controllers(&self) -> Vec<String> {
        self.controllers.lock().clone()
    }

    fn count_fetch(&self) {
        self.metrics.metadata.fetched();
    }

    /// Drops the published image if the observer exceeds the memory limit. The caller then drops the
    /// observer.
    fn discard_if_too_large(&self, observer: &Observer, limit: Option<u64>) -> bool {
        if !budget::is_exceeded(observer, limit) {
            return false;
        }

        let cluster = &self.key.name;
        let namespace = &self.key.namespace;
        tracing::error!(
            cluster,
            namespace,
            "too many topics and partitions for the operator's memory limit, so it cannot read this \
             cluster's metadata or reconcile its KafkaTopics and KafkaUsers. Raise the Helm value \
             resources.limits.memory"
        );

        self.is_too_large.store(true, Ordering::Relaxed);
        *self.confirmed.lock() = None;
        self.subscribers.notify(&self.key, DEBOUNCE);
        true
    }

    /// Publishes the observer's image, which contains all committed records.
    fn confirm(&self, observer: &Observer, leader: &str) {
        let image = observer.image();
        let voters = observer.voters();
        let at = Instant::now();
        self.is_too_large.store(false, Ordering::Relaxed);

        let mut confirmed = self.confirmed.lock();
        let debounce = match &*confirmed {
            Some(confirmed) if confirmed.is_fresh(at) && confirmed.voters.as_ref() == voters => {
                reconcile_delay(&confirmed.image, image)
            }
            _ => Some(DEBOUNCE),
        };

        let partitions = || image.topics.iter().map(|topic| topic.partitions.len()).sum();
        let counts = debounce.map(|_| (partitions(), under_replicated_partitions(image).count()));
        self.metrics.metadata.confirmed(&labels(&self.key), image.offset(), counts);

        let leader = leader.to_owned();
        *confirmed =
            Some(ConfirmedImage { image: Arc::new(image.clone()), voters: voters.cloned(), leader, at });
        drop(confirmed);

        self.image_confirmed.notify_waiters();
        if let Some(delay) = debounce {
            self.subscribers.notify(&self.key, delay);
        }
    }

    /// Called when contact with the leader is lost. Schedules a reconciliation for when the image becomes
    /// stale.
    fn on_leader_lost(&self) {
        self.subscribers.notify(&self.key, STALE_AFTER);
    }
}

impl ConfirmedImage {
    fn is_fresh(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < STALE_AFTER
    }
}

impl Subscribers {
    fn notify(&self, key: &ClusterKey, after: Duration) {
        let all = self.0.lock();
        let matching = all
            .iter()
            .filter(|(scope, _)| scope.as_ref().is_none_or(|namespace| *namespace == key.namespace));
        matching.for_each(|(_, triggers)| triggers.schedule(key.clone(), after));
    }
}

/// The delay before reconciling after a change, or `None` if nothing relevant changed. An advancing offset is
/// not relevant. Successive images share their unchanged parts, so comparing pointers is enough.
fn reconcile_delay(before: &MetadataImage, after: &MetadataImage) -> Option<Duration> {
    let are_same_topics = Arc::ptr_eq(&before.topics, &after.topics);
    let are_same_configs = Arc::ptr_eq(&before.configs, &after.configs);
    let is_same_cluster =
        Arc::ptr_eq(&before.cluster, &after.cluster) && Arc::ptr_eq(&before.features, &after.features);
    if are_same_topics && are_same_configs && is_same_cluster {
        return None;
    }

    let is_urgent = !is_same_cluster
        || (!are_same_configs && !non_topic_configs(before).eq(non_topic_configs(after)))
        || (!are_same_topics && has_changed_partitions(before, after));
    Some(if is_urgent { DEBOUNCE } else { TOPICS_DEBOUNCE })
}

/// Whether the topic was restored, at any time.
pub fn is_from_backup(topic: &TopicImage) -> bool {
    topic.partitions.values().any(|partition| partition.leader_epoch >= ottla_quorum::MIN_RESTORED_EPOCH)
}

/// The configs of all resources except topics.
fn non_topic_configs(
    image: &MetadataImage,
) -> impl Iterator<Item = (&ConfigResource, &Arc<BTreeMap<Str, Str>>)> {
    image.configs.iter().filter(|(resource, _)| resource.resource_type != resource_type::TOPIC)
}

/// Whether the leaders or replicas of an existing topic have changed.
fn has_changed_partitions(before: &MetadataImage, after: &MetadataImage) -> bool {
    let has_changed = |topic: &Arc<TopicImage>| {
        let previous = before.topics.by_name(&topic.name).filter(|previous| !Arc::ptr_eq(previous, topic));
        previous.is_some_and(|previous| previous != topic)
    };
    after.topics.iter().any(has_changed)
}

/// Whether the image contains all records below the offset `end`, such as a high watermark.
pub fn has_reached(image: &MetadataImage, end: i64) -> bool {
    image.offset().saturating_add(1) >= end
}

/// The replicas that a partition can elect by default: the ISR and the eligible leader replicas, or else the
/// last known leader.
pub fn electable_replicas(partition: &PartitionImage) -> Vec<i32> {
    let isr_and_elr = [partition.isr.as_slice(), partition.elr.as_slice()].concat();
    if isr_and_elr.is_empty() { partition.last_known_elr.clone() } else { isr_and_elr }
}

/// The under-replicated partitions, each with its topic and index.
pub fn under_replicated_partitions(
    image: &MetadataImage,
) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
    let all = image
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |(i, partition)| (&**topic, *i, &**partition)));
    all.filter(|(_, _, partition)| partition.replicas.iter().any(|replica| !partition.isr.contains(replica)))
}

/// The partition's preferred leader, if it is eligible but another broker leads. `None` during a
/// reassignment.
pub fn electable_preferred_leader(image: &MetadataImage, partition: &PartitionImage) -> Option<i32> {
    let preferred = partition.preferred_leader().filter(|id| *id != partition.leader)?;
    // If there is no leader, the preferred replica is ineligible, or it would have been elected.
    let is_eligible =
        partition.leader >= 0 && !partition.is_reassigning() && partition.isr.contains(&preferred);
    (is_eligible && image.active_broker(preferred).is_some()).then_some(preferred)
}

fn labels(key: &ClusterKey) -> ClusterLabels {
    ClusterLabels { namespace: key.namespace.clone(), cluster: key.name.clone() }
}
