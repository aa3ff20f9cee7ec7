//! Which topics this broker has lately tried to create for streams groups. Every heartbeat of every member
//! would try again otherwise.

use std::collections::HashMap;

use ottla_wire::Str;
use parking_lot::Mutex;

/// More topics are not tried before others are due again.
const MOST: usize = 10_000;

/// For each topic: when it may be tried again, on the monotonic clock, and why the last attempt has failed.
#[derive(Debug, Default)]
pub struct Attempts(Mutex<HashMap<Str, (i64, Option<Str>)>>);

impl Attempts {
    /// Leaves in `topics` those that are to be tried now. Nobody else tries them before `until`.
    pub fn begin<T>(&self, topics: &mut Vec<T>, name: impl Fn(&T) -> &Str, now: i64, until: i64) {
        let mut all = self.0.lock();
        all.retain(|_, (due, _)| now < *due);
        topics.retain(|topic| {
            all.len() < MOST
                && !all.contains_key(name(topic))
                && all.insert(name(topic).clone(), (until, None)).is_none()
        });
    }

    /// Notes why an attempt has failed. After one that has not, the topic may be tried again at `due`.
    pub fn end(&self, topic: &Str, failure: Option<Str>, due: i64) {
        if let Some(attempt) = self.0.lock().get_mut(topic) {
            *attempt = (if failure.is_some() { attempt.0 } else { due }, failure);
        }
    }

    /// Why the last attempt has failed.
    pub fn failure(&self, topic: &Str) -> Option<Str> {
        self.0.lock().get(topic)?.1.clone()
    }
}
