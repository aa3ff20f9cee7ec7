//! A partition's name, and the shape in which requests list partitions.

use std::collections::BTreeMap;
use std::fmt;

use ottla_wire::Str;
use serde_json::{Value, json};

/// One partition of a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TopicPartition {
    /// The topic's name.
    pub topic: Str,
    /// The partition's number.
    pub partition: i32,
}

impl TopicPartition {
    /// The partition with this number.
    pub fn new(topic: &Str, partition: i32) -> Self {
        Self { topic: topic.clone(), partition }
    }

    /// An object with `topic` and `partition`, and the fields of `more`.
    pub fn with(&self, mut more: Value) -> Value {
        if let Some(fields) = more.as_object_mut() {
            fields.insert("topic".to_owned(), json!(&*self.topic));
            fields.insert("partition".to_owned(), json!(self.partition));
        }
        more
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// Gathers the entries of partitions under their topics.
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

/// As [`by_topic`], where the entry of a partition is its number.
pub fn numbers_by_topic<'a, T>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
    topic: impl Fn(Str, Vec<i32>) -> T,
) -> Vec<T> {
    by_topic(partitions.into_iter().map(|it| (it, it.partition)), topic)
}
