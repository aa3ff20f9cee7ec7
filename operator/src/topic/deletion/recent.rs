//! Counts the `KafkaTopic`s of one namespace that have disappeared within a minute, for
//! `spec.topicDeletion.maxUnconfirmed`. Those whose topic is kept count too, because they also hint at a
//! mistake. Those whose topic was deleted are counted in the record, so that a restart resets no limit.

use super::{final_policies::FinalPolicy, plan::SETTLE_PERIOD, record::DeletionRecord};
use jiff::Timestamp;
use std::collections::BTreeMap;

const WINDOW_SECONDS: u64 = 60;

/// The resources that disappeared lately, by topic name, until their topic is deleted.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct RecentDeletions {
    /// When each disappeared, in Unix seconds.
    resources: BTreeMap<String, (i64, FinalPolicy)>,
    /// When the last one disappeared.
    latest: i64,
}

impl RecentDeletions {
    /// Records that the resource of a topic has disappeared.
    pub fn insert(&mut self, topic: &str, policy: FinalPolicy, at: Timestamp) {
        if self.latest != at.as_second() {
            self.expire(at);
            self.latest = at.as_second();
        }
        self.resources.insert(topic.to_owned(), (self.latest, policy));
    }

    /// Forgets the resources that disappeared more than a minute ago.
    pub fn expire(&mut self, now: Timestamp) {
        self.resources.retain(|_, (at, _)| is_in_window(*at, now));
    }

    /// Forgets the resources of the topics for which `is_gone` is false.
    pub fn retain(&mut self, is_gone: impl Fn(&str) -> bool) {
        self.resources.retain(|topic, _| is_gone(topic));
    }

    /// Moves the resource of a deleted topic to the record's count. A confirmed deletion counts no longer.
    pub fn settle(&mut self, topic: &str, is_confirmed: bool, record: &mut DeletionRecord, now: Timestamp) {
        record.deleted.retain(|at, _| is_in_window(*at, now));
        if let Some((at, _)) = self.resources.remove(topic)
            && !is_confirmed
        {
            *record.deleted.entry(at).or_default() += 1;
        }
    }

    /// The number of resources whose topics are kept or already deleted, and so are not in `record`.
    pub fn count_besides(&self, record: &DeletionRecord, now: Timestamp) -> usize {
        let kept = self.resources.keys().filter(|topic| !record.topics.contains_key(*topic)).count();
        let deleted = record.deleted.iter().filter(|(at, _)| is_in_window(**at, now));
        deleted.fold(kept, |sum, (_, count)| sum.saturating_add(*count))
    }

    /// Whether a resource that had adopted its topic disappeared together with the last one.
    pub fn ends_with_adopted(&self) -> bool {
        let is_last = |at: i64| self.latest.abs_diff(at) <= SETTLE_PERIOD.as_secs();
        self.resources.values().any(|(at, policy)| *policy == FinalPolicy::Adopted && is_last(*at))
    }
}

/// A time can also be ahead, if the previous leader had another clock.
fn is_in_window(at: i64, now: Timestamp) -> bool {
    now.as_second().abs_diff(at) <= WINDOW_SECONDS
}
