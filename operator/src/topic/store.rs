//! The watch cache of all `KafkaTopic`s, grouped by cluster.

use super::{
    deletion::final_policies::ObservedDeletions,
    resource::{Sighted, Topic},
    status::digest::StatusDigest,
};
use crate::{fault_injection::Bug, triggers::ClusterKey};
use kube::{core::error_boundary::InvalidObject, runtime::watcher::Event};
use ottla_api::names::qualify;
use std::{
    borrow::Borrow,
    cmp::Ordering,
    collections::{BTreeSet, HashMap, HashSet},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

/// The effect of a watch event on the cache.
#[derive(Debug)]
pub enum News {
    /// No reconciliation is needed.
    Nothing,
    /// A topic of this cluster was created, changed or deleted.
    Topics(ClusterKey),
    /// A list has completed. Topics of these clusters may have been removed.
    Complete(BTreeSet<ClusterKey>),
    /// A resource that this release cannot parse.
    Unreadable(Box<InvalidObject>),
}

/// The cached `KafkaTopic`s.
#[derive(Debug, Default)]
pub struct Topics {
    /// Resources whose delete event has arrived.
    pub deletions: ObservedDeletions,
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

impl Topics {
    /// Applies an event from the watch of `scope`, which is a namespace or `None` for all.
    pub fn take(&mut self, scope: Option<&str>, event: Event<Sighted>) -> News {
        match event {
            Event::Init => {
                self.lists.insert(scope.map(str::to_owned), HashSet::new());
                News::Nothing
            }
            Event::InitApply(object) => self.put(object, Some(scope)),
            Event::Apply(object) => self.put(object, None),
            Event::Delete(object) => self.remove(object),
            Event::InitDone => self.complete(scope),
        }
    }

    fn put(&mut self, object: Sighted, list: Option<Option<&str>>) -> News {
        let parsed = object.into_topic();
        if let Some(listed) = list.and_then(|scope| self.lists.get_mut(&scope.map(str::to_owned))) {
            listed.insert(match &parsed {
                Ok((key, topic)) => mark(&key.namespace, Some(&key.name), &topic.name),
                Err(invalid) => mark_unreadable(&called(invalid)),
            });
        }

        let (key, topic) = match parsed {
            Ok(parsed) => parsed,
            Err(invalid) => return self.put_unreadable(invalid),
        };
        if !self.unreadable.is_empty() {
            self.unreadable.remove(&located(&key, &topic));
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
                && cached.is_designated == topic.0.is_designated
        });

        topics.replace(topic);
        if is_unchanged { News::Nothing } else { News::Topics(key) }
    }

    /// Evicts the cached resource, because its topic name is no longer known.
    fn put_unreadable(&mut self, invalid: Box<InvalidObject>) -> News {
        let location = called(&invalid);
        self.take_out(&location.0, &location.1);
        self.unreadable.insert(location);
        News::Unreadable(invalid)
    }

    fn take_out(&mut self, namespace: &str, name: &str) {
        let qualified = qualify(Some(namespace), name);
        for (key, topics) in &mut self.clusters {
            topics.remove(if key.namespace == namespace { name } else { &qualified });
        }
    }

    fn remove(&mut self, object: Sighted) -> News {
        match object.into_topic() {
            Ok((key, topic)) => {
                let location = located(&key, &topic);
                self.take_out(&location.0, &location.1);
                self.unreadable.remove(&location);

                if !topic.is_rejected() || Bug::AnyClaimLiftsHold.is_injected() {
                    let name = qualify(topic.tenant_namespace(), topic.topic_name());
                    self.deletions.insert(&key, &name, topic.deletion_policy);
                }
                News::Topics(key)
            }
            Err(invalid) => {
                let location = called(&invalid);
                self.take_out(&location.0, &location.1);
                self.unreadable.remove(&location);
                News::Nothing
            }
        }
    }

    /// Removes the resources of `scope` that the completed list did not include.
    fn complete(&mut self, scope: Option<&str>) -> News {
        let listed = self.lists.remove(&scope.map(str::to_owned)).unwrap_or_default();
        let is_watched = |namespace: &str| scope.is_none_or(|scope| scope == namespace);

        let mut keys = BTreeSet::new();
        for (key, topics) in &mut self.clusters {
            let is_in_scope = |entry: &ByName| is_watched(entry.0.location(&key.namespace).0);
            if is_watched(&key.namespace) || topics.iter().any(is_in_scope) {
                keys.insert(key.clone());
            }
            topics.retain(|entry| {
                !is_in_scope(entry) || listed.contains(&mark(&key.namespace, Some(&key.name), &entry.0.name))
            });
        }

        self.unreadable
            .retain(|location| !is_watched(&location.0) || listed.contains(&mark_unreadable(location)));
        self.clusters.retain(|_, topics| !topics.is_empty());
        News::Complete(keys)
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
fn mark(namespace: &str, cluster: Option<&str>, name: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    (namespace, cluster, name).hash(&mut hasher);
    hasher.finish()
}

fn mark_unreadable((namespace, name): &(String, String)) -> u64 {
    mark(namespace, None, name)
}

fn located(cluster: &ClusterKey, topic: &Topic) -> (String, String) {
    let (namespace, name) = topic.location(&cluster.namespace);
    (namespace.to_owned(), name.to_owned())
}

fn called(invalid: &InvalidObject) -> (String, String) {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    (text(&invalid.metadata.namespace), text(&invalid.metadata.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn sighted(name: &str, cluster: &str, generation: i64) -> Sighted {
        serde_json::from_value(json!({
            "metadata": {"name": name, "namespace": "shop", "uid": format!("uid-{name}"), "generation": generation},
            "spec": {"cluster": cluster},
        }))
        .unwrap()
    }

    fn odd(name: &str) -> Sighted {
        serde_json::from_value(json!({"metadata": {"name": name, "namespace": "shop"}, "spec": {}})).unwrap()
    }

    fn demo() -> ClusterKey {
        ClusterKey { namespace: "shop".into(), name: "demo".into() }
    }

    fn names(topics: &Topics) -> BTreeSet<String> {
        topics.of(&demo()).iter().map(|topic| topic.name.to_string()).collect()
    }

    #[test]
    fn a_spec_change_triggers_reconciliation_but_a_status_write_does_not() {
        let mut topics = Topics::default();
        let mut triggers_reconcile =
            |topic| matches!(topics.take(None, Event::Apply(topic)), News::Topics(key) if key == demo());

        assert!(triggers_reconcile(sighted("a", "demo", 1)));
        assert!(!triggers_reconcile(sighted("a", "demo", 1)));
        assert!(triggers_reconcile(sighted("a", "demo", 2)));

        let recreated = json!({"metadata": {"name": "a", "namespace": "shop", "uid": "other", "generation": 2}, "spec": {"cluster": "demo"}});
        assert!(triggers_reconcile(serde_json::from_value(recreated).unwrap()), "the resource was recreated");

        assert!(matches!(topics.take(None, Event::Delete(sighted("a", "demo", 2))), News::Topics(_)));
        assert!(topics.is_empty());
    }

    #[test]
    fn a_relist_removes_missing_resources_only_when_complete() {
        let mut topics = Topics::default();
        for name in ["a", "b", "c"] {
            topics.take(None, Event::Apply(sighted(name, "demo", 1)));
        }

        topics.take(None, Event::Init);
        topics.take(None, Event::InitApply(sighted("a", "demo", 1)));
        topics.take(None, Event::InitApply(sighted("b", "other", 1)));
        assert_eq!(names(&topics).len(), 3, "a partial list removes nothing");

        let News::Complete(keys) = topics.take(None, Event::InitDone) else { panic!("a list is complete") };
        assert!(keys.contains(&demo()) && keys.len() == 2);
        assert_eq!(names(&topics), ["a".to_owned()].into());
    }

    #[test]
    fn relisting_a_namespace_keeps_the_topics_of_others() {
        let mut topics = Topics::default();
        topics.take(Some("shop"), Event::Apply(sighted("a", "demo", 1)));
        topics.take(Some("elsewhere"), Event::Init);
        topics.take(Some("elsewhere"), Event::InitDone);
        assert_eq!(names(&topics).len(), 1);
    }

    #[test]
    fn an_unreadable_resource_is_tracked_until_it_is_fixed_or_deleted() {
        let mut topics = Topics::default();
        topics.take(None, Event::Apply(sighted("a", "demo", 1)));
        assert!(matches!(topics.take(None, Event::Apply(odd("a"))), News::Unreadable(_)));
        assert!(
            topics.has_unreadable("shop") && !topics.has_unreadable("other") && names(&topics).is_empty()
        );

        topics.take(None, Event::Apply(sighted("a", "demo", 2)));
        assert!(!topics.has_unreadable("shop"));

        topics.take(None, Event::Apply(odd("b")));
        topics.take(None, Event::Init);
        topics.take(None, Event::InitApply(odd("b")));
        topics.take(None, Event::InitDone);
        assert!(topics.has_unreadable("shop"));

        topics.take(None, Event::Delete(odd("b")));
        assert!(!topics.has_unreadable("shop"));
    }
}
