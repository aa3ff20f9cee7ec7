//! The watch cache, with its faults: stale kinds, dropped watches and compaction. Times are milliseconds of
//! the simulation's monotonic clock.

use crate::{
    read::Page,
    rejection::Rejection,
    request::ApiRequest,
    store::{Change, Store},
};
use axum::body::Body;
use futures::{StreamExt, channel::mpsc};
use serde_json::json;
use std::{collections::BTreeMap, convert::Infallible};

/// Serves watches, and reads with `resourceVersion=0`.
#[derive(Default)]
pub struct WatchCache {
    watches: Vec<Watch>,
    /// Kinds whose cache is stuck: at which resource version, and until when.
    stale: BTreeMap<String, (usize, u64)>,
    /// Watches from before this resource version get 410 Gone.
    compacted: usize,
}

impl WatchCache {
    /// Keeps a kind at its current state: its watches get no events, and its cached reads are stale.
    pub fn freeze(&mut self, kind: &str, store: &Store, until: u64) {
        self.stale.entry(kind.to_owned()).or_insert((store.changes.len(), until));
    }

    /// Ends the responses of all watches.
    pub fn drop_watches(&mut self) {
        self.watches.clear();
    }

    /// Makes watchers list again when they reconnect, so that they miss the events in between.
    pub fn compact(&mut self, store: &Store) {
        self.compacted = store.changes.len();
    }

    /// Sends each watch the changes since the last call, and ends those that have timed out.
    pub fn send_events(&mut self, store: &Store, now: u64) {
        self.stale.retain(|_, (_, until)| now < *until);
        self.watches.retain(|watch| now < watch.deadline && !watch.events.is_closed());

        for watch in &mut self.watches {
            if !self.stale.contains_key(&watch.request.key.kind) {
                watch.catch_up(store);
            }
        }
    }

    /// Starts a watch, and returns the stream of its events.
    pub fn watch(&mut self, request: &ApiRequest, now: u64) -> Body {
        let version = request.parameter("resourceVersion").parse().unwrap();
        if version < self.compacted {
            let gone = Rejection(410, "Expired", "too old resource version".to_owned());
            return format!("{}\n", json!({"type": "ERROR", "object": gone.status()})).into();
        }

        let (events, receiver) = mpsc::unbounded();
        let deadline = now + request.parameter("timeoutSeconds").parse().unwrap_or(1800) * 1000;
        self.watches.push(Watch { request: request.clone(), version, deadline, events });
        Body::from_stream(receiver.map(Ok::<_, Infallible>))
    }

    /// Answers a `GET` that is no watch. Only one that accepts any resource version can be stale.
    pub fn read(&self, store: &Store, request: &ApiRequest) -> Result<Page, Rejection> {
        match self.stale.get(&request.key.kind) {
            Some((version, _)) if request.parameter("resourceVersion") == "0" => {
                store.read_at(request, *version)
            }
            _ => store.read(request),
        }
    }
}

struct Watch {
    request: ApiRequest,
    /// The resource version up to which events were sent.
    version: usize,
    deadline: u64,
    events: mpsc::UnboundedSender<String>,
}

impl Watch {
    fn catch_up(&mut self, store: &Store) {
        for change in &store.changes[self.version..] {
            if change.after.key.kind == self.request.key.kind {
                self.send(change);
            }
        }
        self.version = store.changes.len();
    }

    fn send(&self, change: &Change) {
        let was_selected = change.before.as_ref().is_some_and(|object| self.request.selects(object));
        let type_ = match (was_selected, !change.is_removed && self.request.selects(&change.after)) {
            (false, false) => return,
            (false, true) => "ADDED",
            (true, true) => "MODIFIED",
            (true, false) => "DELETED",
        };

        let object = self.request.render(&change.after);
        drop(self.events.unbounded_send(format!("{{\"type\":\"{type_}\",\"object\":{object}}}\n")));
    }
}
