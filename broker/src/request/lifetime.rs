//! What lasts as long as a connection, and tells when the client has left.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

/// In bytes, for name and version together.
const LONGEST_SOFTWARE: usize = 256;

/// The lifetime of a connection. It ends when the client leaves, but not when this node stops. The active
/// controller takes its end as a sign that a broker may be gone.
#[derive(Debug, Default)]
pub struct Lifetime {
    ended: CancellationToken,
    witnessed: AtomicI64,
    /// The client's port.
    pub port: u16,
    software: OnceLock<(Box<str>, Box<str>)>,
    /// The group that this client must join again before it may commit offsets.
    lost_group: Mutex<Option<Box<str>>>,
}

impl Lifetime {
    /// The lifetime of a connection from this port.
    pub(crate) fn from_port(port: u16) -> Self {
        Self { port, ..Self::default() }
    }

    /// Notes the name and version that the client gives its library (KIP-511), unless they are absurd.
    pub(crate) fn note_software(&self, name: &str, version: &str) {
        if (1..=LONGEST_SOFTWARE).contains(&(name.len() + version.len())) {
            self.software.get_or_init(|| (name.into(), version.into()));
        }
    }

    /// That name and version; empty if the client has not told them.
    pub fn software(&self) -> (&str, &str) {
        self.software.get().map_or(("", ""), |(name, version)| (name, version))
    }

    /// Notes that a restored cluster does not know this client as a member of the group.
    pub(crate) fn note_lost_membership(&self, group: &str) {
        *self.lost_group.lock() = Some(group.into());
    }

    /// Notes that the client joins the group, after which it fetches the committed offsets.
    pub(crate) fn note_join(&self, group: &str) {
        self.lost_group.lock().take_if(|lost| **lost == *group);
    }

    /// Whether the client's positions in the group may be from before a restore.
    pub(crate) fn has_lost_membership(&self, group: &str) -> bool {
        self.lost_group.lock().as_deref() == Some(group)
    }

    /// Notes that the client has left.
    pub(crate) fn end(&self) {
        self.ended.cancel();
    }

    /// Returns when the client has left.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Whether this is the first heartbeat with this broker epoch on the connection.
    pub fn is_first_of(&self, epoch: i64) -> bool {
        self.witnessed.swap(epoch, Ordering::Relaxed) != epoch
    }
}
