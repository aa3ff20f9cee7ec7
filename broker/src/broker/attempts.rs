//! Tracks recent attempts to create the internal topics of streams groups. Without it, every heartbeat of
//! every member would retry the creation.

use std::collections::HashMap;

use ottla_wire::Str;
use parking_lot::Mutex;

/// At this limit, no further topics are attempted until entries expire.
const MAX_TRACKED_TOPICS: usize = 10_000;

/// For each topic: the earliest retry time on the monotonic clock, and the error of the last attempt.
#[derive(Debug, Default)]
pub struct TopicCreationAttempts(Mutex<HashMap<Str, (i64, Option<Str>)>>);

impl TopicCreationAttempts {
    /// Retains the `topics` that are due for an attempt, and blocks other attempts on them before `until`.
    pub fn begin<T>(&self, topics: &mut Vec<T>, name: impl Fn(&T) -> &Str, now: i64, until: i64) {
        let mut attempts = self.0.lock();
        attempts.retain(|_, (due, _)| now < *due);
        topics.retain(|topic| {
            attempts.len() < MAX_TRACKED_TOPICS
                && !attempts.contains_key(name(topic))
                && attempts.insert(name(topic).clone(), (until, None)).is_none()
        });
    }

    /// Records the outcome of an attempt. After a success, the topic may be attempted again at `due`.
    pub fn end(&self, topic: &Str, failure: Option<Str>, due: i64) {
        if let Some(attempt) = self.0.lock().get_mut(topic) {
            *attempt = (if failure.is_some() { attempt.0 } else { due }, failure);
        }
    }

    /// The error of the last attempt, if it failed.
    pub fn failure(&self, topic: &Str) -> Option<Str> {
        self.0.lock().get(topic)?.1.clone()
    }
}
