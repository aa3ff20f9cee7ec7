//! Per-connection state, and notification when the client disconnects.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use ottla_common::clock::Millis;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::audited_commits::AuditedCommits;

/// The limit for the client software name and version together.
const MAX_SOFTWARE_BYTES: usize = 256;
/// A former member that still commits after this time without rejoining is assumed to assign partitions
/// manually.
const REJOIN_MS: i64 = 30_000;

#[derive(Debug)]
struct LostMembership {
    group: Box<str>,
    /// The first rejected commit. The rejoin period starts here, because an idle client may commit much
    /// later.
    first_rejection: Option<Millis>,
}

/// The state that request handlers keep per connection. It signals when the client disconnects, but not when
/// this node stops. The active controller treats that signal as a hint that a broker may have failed.
#[derive(Debug, Default)]
pub struct ConnectionState {
    ended: CancellationToken,
    last_heartbeat_epoch: AtomicI64,
    is_node: AtomicBool,
    /// The client's port.
    pub port: u16,
    software: OnceLock<(Box<str>, Box<str>)>,
    /// The group that this client must join again before it may commit offsets.
    lost_group: Mutex<Option<LostMembership>>,
    pub(crate) audited_commits: Mutex<AuditedCommits>,
}

impl ConnectionState {
    /// Creates the state of a connection from this client port.
    pub(crate) fn from_port(port: u16) -> Self {
        Self { port, ..Self::default() }
    }

    /// Records the client software name and version (KIP-511), unless they are empty or too long.
    pub(crate) fn record_software(&self, name: &str, version: &str) {
        if (1..=MAX_SOFTWARE_BYTES).contains(&(name.len() + version.len())) {
            self.software.get_or_init(|| (name.into(), version.into()));
        }
    }

    /// The client software name and version, or empty strings if the client has not sent them.
    pub fn software(&self) -> (&str, &str) {
        self.software.get().map_or(("", ""), |(name, version)| (name, version))
    }

    /// Records that this client lost its membership in the group because the cluster was restored from a
    /// backup.
    pub(crate) fn record_lost_membership(&self, group: &str) {
        *self.lost_group.lock() = Some(LostMembership { group: group.into(), first_rejection: None });
    }

    /// Records that the client joins the group, after which it fetches the committed offsets.
    pub(crate) fn record_join(&self, group: &str) {
        self.lost_group.lock().take_if(|lost| *lost.group == *group);
    }

    /// Records a commit without a generation. Returns whether its offsets may predate a restore.
    pub(crate) fn rejects_commit(&self, group: &str, now: Millis) -> bool {
        self.lost_group.lock().as_mut().is_some_and(|lost| {
            *lost.group == *group && now.since(*lost.first_rejection.get_or_insert(now)) < REJOIN_MS
        })
    }

    /// Records that the client is another node, so that it need not compete with clients for memory.
    pub(crate) fn mark_as_node(&self) {
        self.is_node.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_node(&self) -> bool {
        self.is_node.load(Ordering::Relaxed)
    }

    /// Signals that the client has disconnected.
    pub(crate) fn end(&self) {
        self.ended.cancel();
    }

    /// Waits until the client disconnects.
    pub async fn ended(&self) {
        self.ended.cancelled().await;
    }

    /// Whether this is the first heartbeat with this broker epoch on the connection.
    pub fn is_first_heartbeat(&self, epoch: i64) -> bool {
        self.last_heartbeat_epoch.swap(epoch, Ordering::Relaxed) != epoch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_former_member_that_never_joins_can_commit_again() {
        let state = ConnectionState::default();
        state.record_lost_membership("g");
        assert!(!state.rejects_commit("other", Millis(0)));

        let first = Millis(10 * REJOIN_MS);
        for (ms, expected) in [(0, true), (REJOIN_MS - 1, true), (REJOIN_MS, false)] {
            assert_eq!(state.rejects_commit("g", first.plus(ms)), expected, "after {ms} ms");
        }
    }
}
