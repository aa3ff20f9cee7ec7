//! The watch cache of all `KafkaTopic`s, grouped by cluster.

use super::{
    deletion::final_policies::{FinalPolicy, ObservedDeletions},
    resource::{Topic, WatchedTopic},
    status::digest::StatusDigest,
};
use crate::{fault_injection::Bug, triggers::ClusterKey};
use kube::{core::error_boundary::InvalidObject, runtime::watcher::Event};
use ottla_api::names::qualify;
use parking_lot::Mutex;
use std::{
    borrow::Borrow,
    cmp::Ordering,
    collections::{BTreeSet, HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

/// The effect of a watch event on the cache.
#[derive(Debug)]
pub enum StoreChange {
    /// No reconciliation is needed.
    Nothing,
    /// A topic of this cluster was created, changed or deleted.
    Topics(ClusterKey),
    /// A list has completed. Topics of these clusters may have been removed.
    Relisted(BTreeSet<ClusterKey>),
    /// A resource that this release cannot parse.
    Unreadable(Box<InvalidObject>),
}

/// The cache, which the controller writes and the web UI reads.
pub type SharedTopicStore = Arc<Mutex<TopicStore>>;

/// The cached `KafkaTopic`s.
#[derive(Debug, Default)]
pub struct TopicStore {
    /// Resources whose delete event has arrived.
    pub deletions: ObservedDeletions,
    /// Every watched namespace has been listed.
    pub is_complete: bool,
    clusters: HashMap<ClusterKey, BTreeSet<ByName>>,
    /// Namespace and name of the resources that cannot be parsed.
    unreadable: BTreeSet<(String, String)>,
    /// For each scope with a list in progress, the hashes of the resources listed so far.
    lists: HashMap<Option<String>, HashSet<u64>>,
}

/// Orders topics by resource name, so that a set can look them up by name.
#[derive(Debug)]
struct ByName(Arc<Topic>);

impl Borrow<str> for ByName {
    fn borrow(&self) -> &str {
        &self.0.name
    }
}

impl PartialEq for ByName {
    fn eq(&self, other: &Self) -> bool {
        self.0.name == other.0.name
    }
}

impl Eq for ByName {}

impl PartialOrd for ByName {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ByName {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.name.cmp(&other.0.name)
    }
}

impl TopicStore {
    /// Applies an event from the watch of `scope`, which is a namespace or `None` for all.
    pub fn apply_event(&mut self, scope: Option<&str>, event: Event<WatchedTopic>) -> StoreChange {
        match event {
            Event::Init => {
                self.lists.insert(scope.map(str::to_owned), HashSet::new());
                StoreChange::Nothing
            }
            Event::InitApply(object) => self.put(object, Some(scope)),
            Event::Apply(object) => self.put(object, None),
            Event::Delete(object) => self.remove(object),
            Event::InitDone => self.finish_list(scope),
        }
    }

    fn put(&mut self, object: WatchedTopic, list: Option<Option<&str>>) -> StoreChange {
        let parsed = object.into_topic();
        if let Some(listed) = list.and_then(|scope| self.lists.get_mut(&scope.map(str::to_owned))) {
            listed.insert(match &parsed {
                Ok((key, topic)) => list_hash(&key.namespace, Some(&key.name), &topic.name),
                Err(invalid) => unreadable_list_hash(&invalid_location(invalid)),
            });
        }

        let (key, topic) = match parsed {
            Ok(parsed) => parsed,
            Err(invalid) => return self.put_unreadable(invalid),
        };
        if !self.unreadable.is_empty() {
            self.unreadable.remove(&topic_location(&key, &topic));
        }
        self.deletions.remove(&key, &qualify(topic.tenant_namespace(), topic.topic_name()));

        let topics = match self.clusters.get_mut(&key) {
            Some(topics) => topics,
            None => self.clusters.entry(key.clone()).or_default(),
        };
        let topic = ByName(Arc::new(topic));
        let is_unchanged = topics.get(&*topic.0.name).is_some_and(|ByName(cached)| {
            cached.uid == topic.0.uid
                && cached.generation == topic.0.generation
                && cached.has_owner_annotation == topic.0.has_owner_annotation
                && cached.exported_at_ms == topic.0.exported_at_ms
        });

        topics.replace(topic);
        if is_unchanged { StoreChange::Nothing } else { StoreChange::Topics(key) }
    }

    /// Evicts the cached resource, because its topic name is no longer known.
    fn put_unreadable(&mut self, invalid: Box<InvalidObject>) -> StoreChange {
        let location = invalid_location(&invalid);
        self.evict(&location.0, &location.1);
        self.unreadable.insert(location);
        StoreChange::Unreadable(invalid)
    }

    fn evict(&mut self, namespace: &str, name: &str) {
        let qualified = qualify(Some(namespace), name);
        for (key, topics) in &mut self.clusters {
            topics.remove(if key.namespace == namespace { name } else { &qualified });
        }
    }

    fn remove(&mut self, object: WatchedTopic) -> StoreChange {
        match object.into_topic() {
            Ok((key, topic)) => {
                let location = topic_location(&key, &topic);
                self.evict(&location.0, &location.1);
                self.unreadable.remove(&location);

                if !topic.is_rejected() || Bug::AnyKafkaTopicUnblocksDeletion.is_injected() {
                    let name = qualify(topic.tenant_namespace(), topic.topic_name());
                    self.deletions.insert(&key, &name, FinalPolicy::of(&topic));
                }
                StoreChange::Topics(key)
            }
            Err(invalid) => {
                let location = invalid_location(&invalid);
                self.evict(&location.0, &location.1);
                self.unreadable.remove(&location);
                StoreChange::Nothing
            }
        }
    }

    /// Removes the resources of `scope` that the completed list did not include.
    fn finish_list(&mut self, scope: Option<&str>) -> StoreChange {
        let listed = self.lists.remove(&scope.map(str::to_owned)).unwrap_or_default();
        let is_watched = |namespace: &str| scope.is_none_or(|scope| scope == namespace);

        let mut keys = BTreeSet::new();
        for (key, topics) in &mut self.clusters {
            let is_in_scope = |entry: &ByName| is_watched(entry.0.location(&key.namespace).0);
            if is_watched(&key.namespace) || topics.iter().any(is_in_scope) {
                keys.insert(key.clone());
            }
            topics.retain(|entry| {
                !is_in_scope(entry)
                    || listed.contains(&list_hash(&key.namespace, Some(&key.name), &entry.0.name))
            });
        }

        self.unreadable
            .retain(|location| !is_watched(&location.0) || listed.contains(&unreadable_list_hash(location)));
        self.clusters.retain(|_, topics| !topics.is_empty());
        StoreChange::Relisted(keys)
    }

    /// The topics of one cluster, sorted by name.
    pub fn of(&self, key: &ClusterKey) -> Vec<Arc<Topic>> {
        let topics = self.clusters.get(key).into_iter().flatten();
        topics.map(|topic| Arc::clone(&topic.0)).collect()
    }

    /// Whether the namespace has resources that cannot be parsed. Such a resource might name any topic.
    pub fn has_unreadable(&self, namespace: &str) -> bool {
        self.unreadable.iter().any(|(other, _)| other == namespace)
    }

    /// The clusters that the cached topics refer to.
    pub fn keys(&self) -> impl Iterator<Item = &ClusterKey> {
        self.clusters.keys()
    }

    /// The number of topics across all clusters.
    pub fn len(&self) -> usize {
        self.clusters.values().map(BTreeSet::len).sum()
    }

    /// Whether the cache has no topics.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of topics of one cluster.
    pub fn count(&self, key: &ClusterKey) -> usize {
        self.clusters.get(key).map_or(0, BTreeSet::len)
    }

    /// Records a status that was just written, before the watch delivers it.
    pub fn set_status_digest(
        &mut self,
        key: &ClusterKey,
        name: &str,
        uid: &str,
        status_digest: StatusDigest,
    ) {
        let Some(topics) = self.clusters.get_mut(key) else { return };
        if let Some(ByName(mut topic)) = topics.take(name) {
            if *topic.uid == *uid {
                Arc::make_mut(&mut topic).status_digest = status_digest;
            }
            topics.insert(ByName(topic));
        }
    }
}

/// Identifies a resource compactly while a list is in progress.
fn list_hash(namespace: &str, cluster: Option<&str>, name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (namespace, cluster, name).hash(&mut hasher);
    hasher.finish()
}

fn unreadable_list_hash((namespace, name): &(String, String)) -> u64 {
    list_hash(namespace, None, name)
}

fn topic_location(cluster: &ClusterKey, topic: &Topic) -> (String, String) {
    let (namespace, name) = topic.location(&cluster.namespace);
    (namespace.to_owned(), name.to_owned())
}

fn invalid_location(invalid: &InvalidObject) -> (String, String) {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    (text(&invalid.metadata.namespace), text(&invalid.metadata.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn watched_topic(name: &str, cluster: &str, generation: i64) -> WatchedTopic {
        serde_json::from_value(json!({
            "metadata": {"name": name, "namespace": "shop", "uid": format!("uid-{name}"), "generation": generation},
            "spec": {"cluster": cluster},
        }))
        .unwrap()
    }

    fn invalid_topic(name: &str) -> WatchedTopic {
        serde_json::from_value(json!({"metadata": {"name": name, "namespace": "shop"}, "spec": {}})).unwrap()
    }

    fn demo() -> ClusterKey {
        ClusterKey { namespace: "shop".into(), name: "demo".into() }
    }

    fn names(topics: &TopicStore) -> BTreeSet<String> {
        topics.of(&demo()).iter().map(|topic| topic.name.to_string()).collect()
    }

    #[test]
    fn a_spec_change_triggers_reconciliation_but_a_status_write_does_not() {
        let mut topics = TopicStore::default();
        let mut triggers_reconcile = |topic| matches!(topics.apply_event(None, Event::Apply(topic)), StoreChange::Topics(key) if key == demo());

        assert!(triggers_reconcile(watched_topic("a", "demo", 1)));
        assert!(!triggers_reconcile(watched_topic("a", "demo", 1)));
        assert!(triggers_reconcile(watched_topic("a", "demo", 2)));

        let metadata = json!({"name": "a", "namespace": "shop", "uid": "uid-a", "generation": 2,
            "annotations": {"ottla.dev/exported-at": "2026-01-01T00:00:00Z"}});
        let exported = json!({"metadata": metadata, "spec": {"cluster": "demo"}});
        assert!(triggers_reconcile(serde_json::from_value(exported).unwrap()));
        assert!(triggers_reconcile(watched_topic("a", "demo", 2)), "the annotation is removed");

        let recreated = json!({"metadata": {"name": "a", "namespace": "shop", "uid": "other", "generation": 2}, "spec": {"cluster": "demo"}});
        assert!(triggers_reconcile(serde_json::from_value(recreated).unwrap()), "the resource was recreated");

        assert!(matches!(
            topics.apply_event(None, Event::Delete(watched_topic("a", "demo", 2))),
            StoreChange::Topics(_)
        ));
        assert!(topics.is_empty());
    }

    #[test]
    fn a_relist_removes_missing_resources_only_when_complete() {
        let mut topics = TopicStore::default();
        for name in ["a", "b", "c"] {
            topics.apply_event(None, Event::Apply(watched_topic(name, "demo", 1)));
        }

        topics.apply_event(None, Event::Init);
        topics.apply_event(None, Event::InitApply(watched_topic("a", "demo", 1)));
        topics.apply_event(None, Event::InitApply(watched_topic("b", "other", 1)));
        assert_eq!(names(&topics).len(), 3, "a partial list removes nothing");

        let StoreChange::Relisted(keys) = topics.apply_event(None, Event::InitDone) else {
            panic!("a list is complete")
        };
        assert!(keys.contains(&demo()) && keys.len() == 2);
        assert_eq!(names(&topics), ["a".to_owned()].into());
    }

    #[test]
    fn relisting_a_namespace_keeps_the_topics_of_others() {
        let mut topics = TopicStore::default();
        topics.apply_event(Some("shop"), Event::Apply(watched_topic("a", "demo", 1)));
        topics.apply_event(Some("elsewhere"), Event::Init);
        topics.apply_event(Some("elsewhere"), Event::InitDone);
        assert_eq!(names(&topics).len(), 1);
    }

    #[test]
    fn an_unreadable_resource_is_tracked_until_it_is_fixed_or_deleted() {
        let mut topics = TopicStore::default();
        topics.apply_event(None, Event::Apply(watched_topic("a", "demo", 1)));
        assert!(matches!(
            topics.apply_event(None, Event::Apply(invalid_topic("a"))),
            StoreChange::Unreadable(_)
        ));
        assert!(
            topics.has_unreadable("shop") && !topics.has_unreadable("other") && names(&topics).is_empty()
        );

        topics.apply_event(None, Event::Apply(watched_topic("a", "demo", 2)));
        assert!(!topics.has_unreadable("shop"));

        topics.apply_event(None, Event::Apply(invalid_topic("b")));
        topics.apply_event(None, Event::Init);
        topics.apply_event(None, Event::InitApply(invalid_topic("b")));
        topics.apply_event(None, Event::InitDone);
        assert!(topics.has_unreadable("shop"));

        topics.apply_event(None, Event::Delete(invalid_topic("b")));
        assert!(!topics.has_unreadable("shop"));
    }
}
