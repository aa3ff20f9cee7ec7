//! The metadata of all clusters, followed from outside: topics, replicas, configurations and registrations
//! arrive as they are committed, and nobody is asked for them again and again.
//!
//! What answers mean is `ottla_quorum::Observer`'s, whom to ask `route`'s; `follow` is the loop of one
//! cluster. A pass over a cluster begins it, and a cluster that is gone ends it.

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
use ottla_client::Security;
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

/// What no leader has confirmed for so long is not decided by any more.
const STALE: Duration = Duration::from_secs(5);
/// Changes within this time are one call.
const DEBOUNCE: Duration = Duration::from_millis(300);
/// The same where topics were made, deleted or configured, and nothing else: thousands may come one after the
/// other, and ask nothing of their cluster.
const TOPICS_DEBOUNCE: Duration = Duration::from_secs(3);

/// All clusters that are followed.
pub struct Metadata {
    clusters: Mutex<HashMap<ClusterKey, Followed>>,
    calls: Arc<Calls>,
    /// Somebody's image was confirmed.
    heard: Arc<Notify>,
    metrics: Arc<Metrics>,
}

struct Followed {
    cluster: Arc<Cluster>,
    task: AbortHandle,
}

/// Whom to call when a cluster has changed, by the namespace that is watched; `None` is all.
#[derive(Default)]
struct Calls(Mutex<Vec<(Option<String>, Triggers)>>);

/// One cluster, shared with its loop.
struct Cluster {
    key: ClusterKey,
    id: String,
    controllers: Mutex<Vec<String>>,
    /// How they are spoken to.
    security: Security,
    known: Mutex<Option<Known>>,
    /// Its metadata was over the [`budget`] when it was last read.
    is_too_large: AtomicBool,
    calls: Arc<Calls>,
    heard: Arc<Notify>,
    metrics: Arc<Metrics>,
}

/// What a leader has confirmed to be everything.
#[derive(Clone)]
struct Known {
    image: Arc<MetadataImage>,
    voters: Option<VoterSet>,
    /// The leader's address, as `host:port`.
    leader: String,
    at: Instant,
}

impl Metadata {
    /// Follows nobody yet.
    pub fn new(metrics: Arc<Metrics>) -> Self {
        Self { clusters: Mutex::default(), calls: Arc::default(), heard: Arc::default(), metrics }
    }

    /// Follows the cluster with this id from now on, through any of its `controllers` (`host:port`); without
    /// any it is not followed.
    pub fn follow(&self, key: &ClusterKey, id: &str, controllers: Vec<String>, security: Security) {
        if controllers.is_empty() {
            return self.forget(key);
        }
        let mut clusters = self.clusters.lock();
        if let Some(known) = clusters.get(key).filter(|known| known.cluster.id == id) {
            *known.cluster.controllers.lock() = controllers;
            return;
        }
        let cluster = Arc::new(Cluster {
            key: key.clone(),
            id: id.to_owned(),
            controllers: Mutex::new(controllers),
            security,
            known: Mutex::default(),
            is_too_large: AtomicBool::new(false),
            calls: Arc::clone(&self.calls),
            heard: Arc::clone(&self.heard),
            metrics: Arc::clone(&self.metrics),
        });
        let task = tokio::spawn(follow::run(Arc::clone(&cluster))).abort_handle();
        clusters.insert(key.clone(), Followed { cluster, task });
    }

    /// Whether the cluster is being followed, even if no controller has responded yet.
    pub fn is_followed(&self, key: &ClusterKey) -> bool {
        self.clusters.lock().contains_key(key)
    }

    /// Whether the cluster's metadata is unknown because it does not fit into the operator's memory.
    pub fn is_too_large(&self, key: &ClusterKey) -> bool {
        self.clusters.lock().get(key).is_some_and(|it| it.cluster.is_too_large.load(Ordering::Relaxed))
    }

    /// The cluster is gone.
    pub fn forget(&self, key: &ClusterKey) {
        if self.clusters.lock().remove(key).is_some() {
            self.metrics.metadata.forget(&labels(key));
        }
    }

    /// The cluster's metadata; none where it is not known, or may not be what it was any more.
    pub fn image(&self, key: &ClusterKey) -> Option<Arc<MetadataImage>> {
        let clusters = self.clusters.lock();
        let known = clusters.get(key)?.cluster.known.lock();
        known.as_ref().filter(|known| known.is_fresh(Instant::now())).map(|known| Arc::clone(&known.image))
    }

    /// The address (`host:port`) of the controller that last confirmed the metadata, unless that is stale.
    pub fn active_controller(&self, key: &ClusterKey) -> Option<String> {
        let clusters = self.clusters.lock();
        let known = clusters.get(key)?.cluster.known.lock();
        known.as_ref().filter(|known| known.is_fresh(Instant::now())).map(|known| known.leader.clone())
    }

    /// The IDs of the voters, unless the metadata is stale.
    pub fn voters(&self, key: &ClusterKey) -> Option<Vec<i32>> {
        let clusters = self.clusters.lock();
        let known = clusters.get(key)?.cluster.known.lock();
        let voters = known.as_ref().filter(|known| known.is_fresh(Instant::now()))?.voters.as_ref()?;
        Some(voters.iter().map(|it| it.id).collect())
    }

    /// The cluster's metadata once it has everything below the offset `end`.
    pub async fn reached(&self, key: &ClusterKey, end: i64) -> Arc<MetadataImage> {
        loop {
            let heard = self.heard.notified();
            if let Some(image) = self.image(key).filter(|image| image.offset().saturating_add(1) >= end) {
                return image;
            }
            heard.await;
        }
    }

    /// Has the cluster looked at as if its metadata had changed.
    pub fn call(&self, key: &ClusterKey) {
        self.calls.call(key, DEBOUNCE);
    }

    /// The clusters of a namespace (all without one) whose metadata has changed, each a moment after it has.
    pub fn changes(&self, namespace: Option<&str>) -> impl Stream<Item = ClusterKey> + Send + use<> {
        let triggers = Triggers::default();
        self.calls.0.lock().push((namespace.map(str::to_owned), triggers.clone()));
        triggers.calls()
    }
}

#[cfg(test)]
impl Metadata {
    /// A leader has confirmed this.
    pub(crate) fn know(&self, key: &ClusterKey, image: MetadataImage) {
        self.follow(key, "id", vec!["127.0.0.1:1".to_owned()], Security::default());
        let clusters = self.clusters.lock();
        let known = Known { image: Arc::new(image), voters: None, leader: String::new(), at: Instant::now() };
        clusters.values().for_each(|it| *it.cluster.known.lock() = Some(known.clone()));
        self.heard.notify_waiters();
    }

    /// Sets the metadata of one cluster as confirmed by `leader`, without connecting to it.
    pub(crate) fn know_from(&self, key: &ClusterKey, image: MetadataImage, leader: String) {
        self.follow(key, "id", vec![leader.clone()], Security::default());
        let followed = &self.clusters.lock()[key];
        followed.task.abort();
        let known = Known { image: Arc::new(image), voters: None, leader, at: Instant::now() };
        *followed.cluster.known.lock() = Some(known);
    }
}

impl Drop for Followed {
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

    /// Drops the known image if the observer is over the budget. The caller then drops the observer.
    fn give_up_if_too_large(&self, observer: &Observer, limit: Option<u64>) -> bool {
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
        *self.known.lock() = None;
        self.calls.call(&self.key, DEBOUNCE);
        true
    }

    /// What the observer has is everything that is committed.
    fn confirm(&self, observer: &Observer, leader: &str) {
        let image = observer.image();
        let voters = observer.voters();
        let at = Instant::now();
        self.is_too_large.store(false, Ordering::Relaxed);
        let mut known = self.known.lock();
        let news = match &*known {
            Some(known) if known.is_fresh(at) && known.voters.as_ref() == voters => news(&known.image, image),
            _ => Some(DEBOUNCE),
        };
        let partitions = || image.topics.iter().map(|topic| topic.partitions.len()).sum();
        let counted = news.map(|_| (partitions(), lacking(image).count()));
        self.metrics.metadata.confirmed(&labels(&self.key), image.offset(), counted);
        let leader = leader.to_owned();
        *known = Some(Known { image: Arc::new(image.clone()), voters: voters.cloned(), leader, at });
        drop(known);
        self.heard.notify_waiters();
        if let Some(delay) = news {
            self.calls.call(&self.key, delay);
        }
    }

    /// Nobody confirms any more what is known: has the cluster looked at once it counts as unknown.
    fn lost(&self) {
        self.calls.call(&self.key, STALE);
    }
}

impl Known {
    fn is_fresh(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.at) < STALE
    }
}

impl Calls {
    fn call(&self, key: &ClusterKey, after: Duration) {
        let all = self.0.lock();
        let concerned = all.iter().filter(|(scope, _)| scope.as_ref().is_none_or(|it| *it == key.namespace));
        concerned.for_each(|(_, triggers)| triggers.call(key.clone(), after));
    }
}

/// How soon what has changed is to be looked at; none where nothing has. Each image shares what has not
/// changed with the one before. Offsets, which grow all the time, are no news.
fn news(before: &MetadataImage, after: &MetadataImage) -> Option<Duration> {
    let are_same_topics = Arc::ptr_eq(&before.topics, &after.topics);
    let are_same_configs = Arc::ptr_eq(&before.configs, &after.configs);
    let is_same_cluster =
        Arc::ptr_eq(&before.cluster, &after.cluster) && Arc::ptr_eq(&before.features, &after.features);
    if are_same_topics && are_same_configs && is_same_cluster {
        return None;
    }
    let is_soon = !is_same_cluster
        || (!are_same_configs && !of_brokers(before).eq(of_brokers(after)))
        || (!are_same_topics && has_changed_partitions(before, after));
    Some(if is_soon { DEBOUNCE } else { TOPICS_DEBOUNCE })
}

/// Configurations of all but topics.
fn of_brokers(image: &MetadataImage) -> impl Iterator<Item = (&ConfigResource, &Arc<BTreeMap<Str, Str>>)> {
    image.configs.iter().filter(|(resource, _)| resource.resource_type != resource_type::TOPIC)
}

/// Whether leaders or replicas of a topic that was there have changed.
fn has_changed_partitions(before: &MetadataImage, after: &MetadataImage) -> bool {
    let has_changed = |topic: &Arc<TopicImage>| {
        let known = before.topics.by_name(&topic.name).filter(|known| !Arc::ptr_eq(known, topic));
        known.is_some_and(|known| known != topic)
    };
    after.topics.iter().any(has_changed)
}

/// Partitions with a replica that is not in sync, with their topic and index.
pub fn lacking(image: &MetadataImage) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
    let all = image
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(move |(i, it)| (&**topic, *i, &**it)));
    all.filter(|(_, _, it)| it.replicas.iter().any(|replica| !it.isr.contains(replica)))
}

/// The preferred leader of a partition that another one leads, though that one could; not while its replicas
/// change.
pub fn claimant(image: &MetadataImage, partition: &PartitionImage) -> Option<i32> {
    let preferred = partition.preferred_leader().filter(|id| *id != partition.leader)?;
    // Where nobody leads the preferred one cannot, or would.
    let could = partition.leader >= 0 && !partition.is_reassigning() && partition.isr.contains(&preferred);
    (could && image.active_broker(preferred).is_some()).then_some(preferred)
}

fn labels(key: &ClusterKey) -> ClusterLabels {
    ClusterLabels { namespace: key.namespace.clone(), cluster: key.name.clone() }
}
