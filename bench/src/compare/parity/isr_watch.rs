//! Detects unexpected ISR shrinks: replicas that leave an ISR although no fault was injected on their node.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::admin::{ClusterView, NodeAdmin};
use super::outcome::ErrorSummary;

const INTERVAL: Duration = Duration::from_millis(500);

/// Polls a node's metadata until it is dropped.
pub(super) struct IsrWatch(Arc<Mutex<IsrHistory>>);

#[derive(Default)]
pub(super) struct IsrHistory {
    last: ClusterView,
    pub faulty_nodes: Vec<i32>,
    pub shrinks: Option<ErrorSummary>,
}

impl IsrWatch {
    pub fn start(mut admin: NodeAdmin) -> Self {
        let history = Arc::<Mutex<IsrHistory>>::default();

        let shared = Arc::downgrade(&history);
        std::thread::spawn(move || {
            while let Some(history) = shared.upgrade() {
                if let Ok(view) = admin.fetch_metadata() {
                    history.lock().observe(view);
                }
                std::thread::sleep(INTERVAL);
            }
        });
        Self(history)
    }

    pub fn expect_fault(&self, node_id: i32) {
        self.0.lock().faulty_nodes.push(node_id);
    }

    /// Returns the unexpected shrinks since the last call, and clears the list of faulty nodes.
    pub fn take_shrinks(&self) -> Option<ErrorSummary> {
        let mut history = self.0.lock();
        history.faulty_nodes.clear();
        history.shrinks.take()
    }
}

impl IsrHistory {
    pub fn observe(&mut self, view: ClusterView) {
        for (key @ (topic, index), current) in &view.partitions {
            let before = self.last.partitions.get(key).into_iter().flat_map(|previous| &previous.isr);
            let removed =
                before.filter(|node| current.replicas.contains(node) && !current.isr.contains(node));

            for node in removed.filter(|node| !self.faulty_nodes.contains(node)) {
                let example = format!("node {node} left the ISR of {topic}-{index}");
                self.shrinks.get_or_insert(ErrorSummary { count: 0, example }).count += 1;
            }
        }
        self.last = view;
    }
}
