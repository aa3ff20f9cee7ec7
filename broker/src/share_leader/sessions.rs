//! Share sessions track the partitions that a member fetches from this broker or has acquired records in. A
//! session ends when the member closes it or disconnects, which releases its records.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::{self, Millis};
use ottla_wire::{ErrorCode, Str};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::SharePartitionManager;
use super::session_partitions::ShareSessionPartitions;
use crate::request::ConnectionState;
use crate::timer::duration_until;

/// The epoch that opens a session.
pub const OPENING_EPOCH: i32 = 0;
/// The epoch that closes it.
pub const CLOSING_EPOCH: i32 = -1;

/// Batches the expiry of locks whose deadlines are close together.
const MIN_EXPIRY_INTERVAL: Duration = Duration::from_millis(500);

/// The sessions on this broker, by group and member.
#[derive(Debug)]
pub struct ShareSessionCache {
    max_sessions: usize,
    all: Mutex<HashMap<(Str, Str), Arc<ShareSession>>>,
    closed: Notify,
}

/// One member's session.
#[derive(Debug)]
pub struct ShareSession {
    /// The group's id.
    pub group: Str,
    /// The member's id.
    pub member: Str,
    /// Canceled when the session is closed or replaced.
    pub ended: CancellationToken,
    /// The epoch of the next request.
    epoch: Mutex<i32>,
    /// The partitions that the member fetches or has acquired records in.
    pub partitions: Mutex<ShareSessionPartitions>,
}

impl ShareSessionCache {
    pub(super) fn new(max_sessions: usize) -> Self {
        Self { max_sessions, all: Mutex::default(), closed: Notify::new() }
    }

    /// Waits until there are fewer sessions than the limit.
    pub async fn wait_for_capacity(&self) {
        loop {
            // Created before the check, so that no wakeup is lost.
            let closed = self.closed.notified();
            if self.all.lock().len() < self.max_sessions {
                return;
            }
            closed.await;
        }
    }

    /// Finds the session of a request that does not open one.
    ///
    /// # Errors
    /// The session does not exist, or expects another epoch.
    pub fn resume(&self, group: &Str, member: &Str, epoch: i32) -> Result<Arc<ShareSession>, ErrorCode> {
        let session = self.all.lock().get(&(group.clone(), member.clone())).cloned();
        let session = session.ok_or(ErrorCode::ShareSessionNotFound)?;

        if epoch != CLOSING_EPOCH {
            let mut expected = session.epoch.lock();
            if *expected != epoch {
                return Err(ErrorCode::InvalidShareSessionEpoch);
            }
            *expected = epoch.checked_add(1).unwrap_or(1);
        }
        Ok(session)
    }
}

impl SharePartitionManager {
    /// Opens a session that lasts as long as `connection`. The member keeps the records acquired in its
    /// previous session.
    ///
    /// # Errors
    /// There are `group.share.max.share.sessions` already.
    pub fn open(
        self: &Arc<Self>,
        group: Str,
        member: Str,
        connection: Arc<ConnectionState>,
    ) -> Result<Arc<ShareSession>, ErrorCode> {
        let key = (group.clone(), member.clone());
        let (ended, partitions) = Default::default();
        let session = Arc::new(ShareSession { group, member, ended, epoch: Mutex::new(1), partitions });

        let mut all = self.sessions.all.lock();
        if all.len() >= self.sessions.max_sessions && !all.contains_key(&key) {
            return Err(ErrorCode::ShareSessionLimitReached);
        }

        if let Some(previous) = all.insert(key, Arc::clone(&session)) {
            previous.ended.cancel();
            let inherited = previous.partitions.lock().take_all();
            session.partitions.lock().inherit(inherited);
        }

        let manager = Arc::clone(self);
        let watched = Arc::clone(&session);
        tokio::spawn(async move {
            tokio::select! {
              () = watched.ended.cancelled() => {}
              () = connection.ended() => manager.close(&watched),
              () = manager.expire_locks(&watched) => {}
            }
        });
        Ok(session)
    }

    /// Expires acquisition locks even if no member is fetching, because the last delivery's expiry may
    /// produce a DLQ record.
    async fn expire_locks(&self, session: &ShareSession) {
        loop {
            let settings = self.delivery_settings(&session.group);
            let all = session.partitions.lock().with_locks();
            // A lock acquired now cannot expire sooner than this, even if the group's configs change.
            let latest =
                clock::monotonic_ms() + i64::from(self.config.group.share.lock_ms.1.0.min(settings.lock_ms));
            let next = all.into_iter().filter_map(|hosted| hosted.expire(&settings)).fold(latest, i64::min);
            tokio::time::sleep(duration_until(Millis(next)).max(MIN_EXPIRY_INTERVAL)).await;
        }
    }

    /// Closes all sessions, when the broker stops or share groups are disabled.
    pub fn close_all(&self) {
        let all: Vec<_> = self.sessions.all.lock().values().cloned().collect();
        for session in all.iter() {
            self.close(session);
        }
    }

    /// Ends a session, and releases its records.
    pub fn close(&self, session: &Arc<ShareSession>) {
        let key = (session.group.clone(), session.member.clone());
        let mut all = self.sessions.all.lock();
        if all.get(&key).is_some_and(|current| Arc::ptr_eq(current, session)) {
            all.remove(&key);
            self.sessions.closed.notify_waiters();
        }
        drop(all);

        session.ended.cancel();
        let share_partitions = session.partitions.lock().take_all();
        let settings = self.delivery_settings(&session.group);
        share_partitions
            .iter()
            .filter(|(_, hosted)| hosted.is_valid())
            .for_each(|(_, hosted)| hosted.release(&session.member, &settings));
    }
}
