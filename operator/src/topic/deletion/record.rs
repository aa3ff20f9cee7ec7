//! The record of topics that are deleted together with their resources, stored in ConfigMaps in the cluster's
//! namespace. The operator never deletes a topic that is not recorded. Each tenant namespace has its own
//! record.
//!
//! A small record is one ConfigMap. A large one is sharded by topic name across [`SHARD_COUNT`] more, because
//! Kubernetes limits an object to 1 MiB, and so that adding a topic rewrites only one shard.

use k8s_openapi::api::core::v1::ConfigMap;
use ottla_api::ids::Uuid;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const CLUSTER: &str = "cluster";
const CRD: &str = "definition";
const NAMESPACE: &str = "namespace";
const TOPICS: &str = "topics";
const AWAITING_CONFIRMATION: &str = "held";
const DELETED: &str = "deleted";
const SHARDS: &str = "parts";

/// Number of ConfigMaps in a sharded record, in addition to the first.
pub const SHARD_COUNT: usize = 16;
/// A record with more topics is sharded.
const MAX_UNSHARDED_TOPICS: usize = 500;

/// The recorded topics of one cluster, or of one of its tenant namespaces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeletionRecord {
    /// UID of the `KafkaCluster` under which the topics were recorded. Every ConfigMap has it, because a
    /// restore brings them back one at a time. `None` if it is unknown or they disagree.
    pub cluster_uid: Option<String>,
    /// UID of the `KafkaTopic` CRD under which the topics were recorded.
    pub crd_uid: Option<String>,
    /// UID of the tenant's namespace that has the resources. The cluster's own record has none.
    pub namespace_uid: Option<String>,
    /// Names and IDs of the topics that are deleted with their resources.
    pub topics: BTreeMap<String, Uuid>,
    /// Topics whose deletion is blocked until a user confirms it, for example after a mass deletion of
    /// resources.
    pub awaiting_confirmation: BTreeSet<String>,
    /// The number of topics lately deleted without confirmation, by the Unix second in which their resources
    /// disappeared.
    pub deleted: BTreeMap<i64, usize>,
    /// Whether the record is sharded. It stays sharded even if it shrinks.
    pub is_sharded: bool,
}

/// Data of a ConfigMap.
pub type Data = BTreeMap<String, String>;

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Topics(BTreeMap<String, String>);

impl DeletionRecord {
    /// Whether the first ConfigMap refers to shards.
    pub fn has_shards(first: &ConfigMap) -> bool {
        first.data.as_ref().is_some_and(|data| data.contains_key(SHARDS))
    }

    /// Parses a record from its ConfigMaps, starting with the first. Malformed entries are skipped, so their
    /// topics are never deleted.
    pub fn read<'a>(maps: impl IntoIterator<Item = &'a ConfigMap>) -> Self {
        let mut record = Self::default();
        for (index, map) in maps.into_iter().enumerate() {
            if index == 0 {
                record.is_sharded = Self::has_shards(map);
                record.crd_uid = map.data.as_ref().and_then(|data| data.get(CRD)).cloned();
                record.namespace_uid = map.data.as_ref().and_then(|data| data.get(NAMESPACE)).cloned();
                record.cluster_uid = cluster_of(map);
                let deleted = map.data.as_ref().and_then(|data| data.get(DELETED));
                record.deleted = deleted.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
            } else if record.cluster_uid != cluster_of(map) {
                record.cluster_uid = None;
            }
            record.add(map);
        }

        record
    }

    fn add(&mut self, map: &ConfigMap) {
        let text = |key| map.data.as_ref().and_then(|data| data.get(key));
        let topics =
            text(TOPICS).and_then(|t| serde_json::from_str(t).ok()).unwrap_or(Topics(BTreeMap::new()));
        self.topics.extend(topics.0.into_iter().filter_map(|(name, id)| Some((name, id.parse().ok()?))));

        let unconfirmed: Option<BTreeSet<String>> =
            text(AWAITING_CONFIRMATION).and_then(|t| serde_json::from_str(t).ok());
        self.awaiting_confirmation.extend(unconfirmed.unwrap_or_default());
    }

    /// Serializes the record into the data of each ConfigMap. The topics are one JSON string instead of a key
    /// each, because the API server tracks every key in `managedFields`.
    pub fn data(&self) -> Vec<Data> {
        let deleted = serde_json::to_string(&self.deleted).ok().filter(|_| !self.deleted.is_empty());
        let header = [(CRD, &self.crd_uid), (NAMESPACE, &self.namespace_uid), (DELETED, &deleted)];
        let header = header.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value.clone()?)));
        if !self.is_sharded && self.topics.len() <= MAX_UNSHARDED_TOPICS {
            return vec![header.chain(self.shard_entries(None)).collect()];
        }

        let shard_count = (SHARDS.to_owned(), SHARD_COUNT.to_string());
        let first = header.chain([shard_count]).chain(self.cluster_entry()).collect();
        std::iter::once(first)
            .chain((0..SHARD_COUNT).map(|shard| self.shard_entries(Some(shard)).collect()))
            .collect()
    }

    /// The ConfigMap entries for one shard, or for the whole record if `shard` is `None`.
    fn shard_entries(&self, shard: Option<usize>) -> impl Iterator<Item = (String, String)> + use<> {
        let is_in_shard = |name: &&String| shard.is_none_or(|shard| shard_of(name) == shard);
        let topics = self.topics.iter().filter(|(name, _)| is_in_shard(name));
        let topics = Topics(topics.map(|(name, id)| (name.clone(), id.to_string())).collect());
        let topics = serde_json::to_string(&topics).expect("a map of strings is JSON");

        let unconfirmed: Vec<_> = self.awaiting_confirmation.iter().filter(is_in_shard).collect();
        let unconfirmed = (!unconfirmed.is_empty()).then(|| {
            (
                AWAITING_CONFIRMATION.to_owned(),
                serde_json::to_string(&unconfirmed).expect("a list of strings is JSON"),
            )
        });

        unconfirmed.into_iter().chain([(TOPICS.to_owned(), topics)]).chain(self.cluster_entry())
    }

    fn cluster_entry(&self) -> Option<(String, String)> {
        self.cluster_uid.clone().map(|uid| (CLUSTER.to_owned(), uid))
    }
}

/// Earlier releases wrote the cluster's UID only in the owner reference.
fn cluster_of(map: &ConfigMap) -> Option<String> {
    let owner =
        || map.metadata.owner_references.iter().flatten().find(|reference| reference.kind == "KafkaCluster");
    let recorded = map.data.as_ref().and_then(|data| data.get(CLUSTER));
    recorded.or_else(|| owner().map(|reference| &reference.uid)).cloned()
}

/// The shard that stores a topic. The hash (FNV-1a) must never change.
fn shard_of(name: &str) -> usize {
    let hash =
        name.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    usize::try_from(hash).unwrap_or_default() % SHARD_COUNT
}

#[cfg(test)]
mod tests {
    use super::*;

    fn maps(record: &DeletionRecord) -> Vec<ConfigMap> {
        let map = |data| ConfigMap { data: Some(data), ..ConfigMap::default() };
        record.data().into_iter().map(map).collect()
    }

    fn record_with_topics(count: usize) -> DeletionRecord {
        let topic =
            |i: usize| (format!("topic-{i:05}"), Uuid::from_bytes([u8::try_from(i % 251).unwrap(); 16]));
        DeletionRecord {
            cluster_uid: Some("cluster-uid".into()),
            crd_uid: Some("uid".into()),
            namespace_uid: Some("namespace-uid".into()),
            topics: (0..count).map(topic).collect(),
            awaiting_confirmation: BTreeSet::from(["topic-00000".into()]),
            deleted: BTreeMap::from([(1_800_000_000, 2)]),
            is_sharded: false,
        }
    }

    #[test]
    fn round_trips_through_config_maps() {
        let record = record_with_topics(2);
        assert_eq!(maps(&record).len(), 1);
        assert_eq!(DeletionRecord::read(&maps(&record)), record);
    }

    #[test]
    fn a_large_record_is_sharded_evenly_and_stays_sharded() {
        let mut record = record_with_topics(10_000);
        let parsed = DeletionRecord::read(&maps(&record));
        assert_eq!(parsed, DeletionRecord { is_sharded: true, ..record.clone() });
        let longest = maps(&record)[1..].iter().map(|map| map.data.as_ref().unwrap()["topics"].len()).max();
        assert!(longest < Some(10_000 * 43 / SHARD_COUNT * 3 / 2), "{longest:?}");

        record = DeletionRecord { topics: BTreeMap::new(), ..parsed };
        assert_eq!(maps(&record).len(), SHARD_COUNT + 1, "the shards are rewritten as empty");
        assert!(
            DeletionRecord::has_shards(&maps(&record)[0])
                && !DeletionRecord::has_shards(&maps(&record_with_topics(1))[0])
        );
    }

    #[test]
    fn adding_a_topic_rewrites_only_one_shard() {
        let before = record_with_topics(2_000);
        let mut after = record_with_topics(2_000);
        after.topics.insert("another".into(), Uuid::from_bytes([1; 16]));

        let changed =
            before.data().iter().zip(after.data()).filter(|(before, after)| *before != after).count();
        assert_eq!(changed, 1);
    }

    #[test]
    fn a_shard_restored_from_another_cluster_makes_the_cluster_unknown() {
        let mut all = maps(&record_with_topics(2_000));
        all[7] = maps(&DeletionRecord { cluster_uid: Some("other".into()), ..record_with_topics(2_000) })[7]
            .clone();
        assert_eq!(DeletionRecord::read(&all).cluster_uid, None);
    }

    #[test]
    fn malformed_data_yields_an_empty_record() {
        let data = BTreeMap::from([("topics".to_owned(), "{\"a\": 1".to_owned())]);
        let map = ConfigMap { data: Some(data), ..ConfigMap::default() };
        assert_eq!(DeletionRecord::read([&map]), DeletionRecord::default());
        assert_eq!(DeletionRecord::read([]), DeletionRecord::default());
    }
}
