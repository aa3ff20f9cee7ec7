//! Topic partitions, and helpers that group them by topic for requests.

use std::collections::BTreeMap;
use std::fmt;

use ottla_wire::Str;
use serde_json::{Value, json};

/// One partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Str,
    /// The partition index.
    pub partition: i32,
}

impl TopicPartition {
    /// Creates a topic partition.
    pub fn new(topic: &Str, partition: i32) -> Self {
        Self { topic: topic.clone(), partition }
    }

    /// Adds the `topic` and `partition` fields to a JSON object.
    pub fn json_with(&self, mut object: Value) -> Value {
        if let Some(fields) = object.as_object_mut() {
            fields.insert("topic".to_owned(), json!(&*self.topic));
            fields.insert("partition".to_owned(), json!(self.partition));
        }
        object
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Groups per-partition entries by topic.
pub fn by_topic<'a, P, T>(
    entries: impl IntoIterator<Item = (&'a TopicPartition, P)>,
    topic: impl Fn(Str, Vec<P>) -> T,
) -> Vec<T> {
    let mut topics: BTreeMap<&Str, Vec<P>> = BTreeMap::new();
    for (partition, entry) in entries {
        topics.entry(&partition.topic).or_default().push(entry);
    }
    topics.into_iter().map(|(name, entries)| topic(name.clone(), entries)).collect()
}

/// Like [`by_topic`], with the partition indexes as entries.
pub fn indexes_by_topic<'a, T>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
    topic: impl Fn(Str, Vec<i32>) -> T,
) -> Vec<T> {
    by_topic(partitions.into_iter().map(|partition| (partition, partition.partition)), topic)
}
