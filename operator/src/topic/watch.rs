//! The watches of `KafkaTopic`s, which can be stopped and restarted.

use super::resource::WatchedTopic;
use futures::{StreamExt, stream::BoxStream, stream::SelectAll};
use kube::{
    Api, Client,
    runtime::{
        WatchStreamExt,
        watcher::{self, Event, watcher},
    },
};
use std::collections::BTreeSet;

/// The list page size. It is small, because full objects are large until they are converted to their compact
/// form.
const PAGE_SIZE: u32 = 100;

/// One watch for each scope.
pub struct Watches {
    client: Client,
    scopes: Vec<Option<String>>,
    events: SelectAll<BoxStream<'static, ScopedEvent>>,
}

/// A watch event with its scope, which is a namespace or `None` for all.
type ScopedEvent = (Option<String>, Event<WatchedTopic>);

impl Watches {
    /// Creates the watches without starting them.
    pub fn new(client: Client, scopes: Vec<Option<String>>) -> Self {
        Self { client, scopes, events: SelectAll::new() }
    }

    /// The scopes that must be listed before the cache is complete.
    pub fn scopes(&self) -> BTreeSet<Option<String>> {
        self.scopes.iter().cloned().collect()
    }

    /// Starts all watches, each with a full list.
    pub fn start(&mut self) {
        self.events = self.scopes.iter().map(|scope| watch(&self.client, scope.clone())).collect();
    }

    /// Stops all watches.
    pub fn stop(&mut self) {
        self.events = SelectAll::new();
    }

    /// The events of all scopes. Empty while nothing is watched.
    pub fn events(&mut self) -> &mut SelectAll<BoxStream<'static, ScopedEvent>> {
        &mut self.events
    }
}

fn watch(client: &Client, scope: Option<String>) -> BoxStream<'static, ScopedEvent> {
    let api: Api<WatchedTopic> = match &scope {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    };
    let events = watcher(api, watcher::Config::default().page_size(PAGE_SIZE)).default_backoff();

    let with_scope = move |event| match event {
        Ok(event) => Some((scope.clone(), event)),
        Err(error) => {
            tracing::warn!(%error, "watch of KafkaTopics failed; will retry");
            None
        }
    };
    events.filter_map(move |event| std::future::ready(with_scope(event))).boxed()
}
