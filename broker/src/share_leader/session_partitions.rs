//! The partitions of one share session. A fetch reads only the *active* ones (decision 32).
//!
//! A partition is idle once the group has processed all its records. Only a change of its log or its leader
//! makes it active again, and the session subscribes to both.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_coordinators::group::modern::TopicPartition;
use ottla_coordinators::share_state::DeliverySettings;
use ottla_wire::{ErrorCode, Str};

use super::hosted::{HostedSharePartition, isolation};
use crate::partition::{ChangeFeed, Isolation, Subscription, Waiter};

/// The partitions that may have changed, each with its state or the error that prevents reading it.
pub type ActivePartitions = Vec<(TopicPartition, Result<Arc<HostedSharePartition>, ErrorCode>)>;

/// The active and idle partitions of a share session.
#[derive(Debug, Default)]
pub struct ShareSessionPartitions {
    active: BTreeMap<TopicPartition, Slot>,
    /// Each with the ID of its subscription.
    idle: BTreeMap<TopicPartition, (u64, Slot)>,
    subscriptions: BTreeMap<u64, (TopicPartition, Arc<Subscription>)>,
    next_id: u64,
    feed: Arc<ChangeFeed>,
    /// The isolation level and the ACL version under which partitions became idle.
    reader: Option<(Isolation, usize)>,
}

#[derive(Debug, Default)]
struct Slot {
    hosted: Option<Arc<HostedSharePartition>>,
    /// False for a forgotten partition, which stays in the session while the member holds locks in it.
    is_fetched: bool,
    /// The error code of the last response that included this partition.
    last_error: Option<ErrorCode>,
}

impl ShareSessionPartitions {
    /// Applies a request's added and forgotten partitions. Returns the number of fetched partitions that are
    /// not `known`.
    pub fn update(
        &mut self,
        member: &Str,
        added: &[TopicPartition],
        forgotten: &[TopicPartition],
        known: impl Fn(&TopicPartition) -> bool,
    ) -> usize {
        for key in added.iter().filter(|key| !self.idle.contains_key(key)) {
            self.active.entry(*key).or_default().is_fetched = true;
        }
        for key in forgotten {
            self.activate(*key);
            if let Some(slot) = self.active.get_mut(key) {
                (slot.is_fetched, slot.last_error) = (false, None);
            }
        }

        self.active.retain(|_, slot| {
            slot.is_fetched || slot.hosted.as_ref().is_some_and(|hosted| hosted.is_held_by(member))
        });
        self.active.iter().filter(|(key, slot)| slot.hosted.is_none() && !known(key)).count()
    }

    /// Activates the partitions that have changed, and registers `waiter` for further changes.
    pub fn refresh(&mut self, settings: &DeliverySettings, acl_version: usize, waiter: Option<&Arc<Waiter>>) {
        let reader = (isolation(settings), acl_version);
        if self.reader.replace(reader) != Some(reader) {
            self.activate_all();
        }

        let (since, changed) = self.feed.take();
        for id in changed {
            if let Some((key, _)) = self.subscriptions.get(&id) {
                self.activate(*key);
            }
        }

        if let Some(waiter) = waiter.filter(|waiter| !self.feed.watch(Arc::downgrade(waiter), since)) {
            waiter.wake();
        }
    }

    /// The active partitions that are fetched. `find` receives the session's cached state, if it is still
    /// valid.
    pub fn active(
        &mut self,
        mut find: impl FnMut(
            TopicPartition,
            Option<Arc<HostedSharePartition>>,
        ) -> Result<Arc<HostedSharePartition>, ErrorCode>,
    ) -> ActivePartitions {
        let resolve = |(key, slot): (&TopicPartition, &mut Slot)| {
            let load_error =
                slot.hosted.take_if(|hosted| !hosted.is_valid()).and_then(|hosted| hosted.load_error());
            let resolved = load_error.map_or_else(|| find(*key, slot.hosted.clone()), Err);
            // A member that temporarily cannot read keeps its acquired records.
            slot.hosted = resolved.as_ref().ok().cloned().or(slot.hosted.take());
            (*key, resolved)
        };
        self.active.iter_mut().filter(|(_, slot)| slot.is_fetched).map(resolve).collect()
    }

    /// Whether the session fetches partitions that [`Self::active`] leaves out.
    pub fn has_idle(&self) -> bool {
        !self.idle.is_empty()
    }

    /// Whether `error` differs from the partition's error code in the last response.
    pub fn error_changed(&self, key: &TopicPartition, error: ErrorCode) -> bool {
        self.active.get(key).is_some_and(|slot| slot.last_error != Some(error))
    }

    /// Records the error code sent for a partition.
    pub fn record_response(&mut self, key: &TopicPartition, error: ErrorCode) {
        self.activate(*key);
        if let Some(slot) = self.active.get_mut(key) {
            slot.last_error = Some(error);
        }
    }

    /// Skips the partition until it changes, if the group has finished with all its records.
    pub fn try_idle(&mut self, key: TopicPartition, settings: &DeliverySettings) {
        let slot =
            self.active.get(&key).filter(|slot| slot.is_fetched && slot.last_error == Some(ErrorCode::None));
        let Some(hosted) =
            slot.and_then(|slot| slot.hosted.as_ref()).filter(|hosted| hosted.is_drained(settings))
        else {
            return;
        };

        self.next_id += 1;
        let subscription = hosted.partition.subscribe(&self.feed, self.next_id, isolation(settings));
        // Checked again, because a change just before the subscription is not reported.
        if self.reader.is_some_and(|(current, _)| current == isolation(settings))
            && hosted.is_drained(settings)
        {
            self.subscriptions.insert(self.next_id, (key, subscription));
            self.idle.extend(self.active.remove(&key).map(|slot| (key, (self.next_id, slot))));
        }
    }

    /// The partitions in which the member may hold records.
    pub(super) fn with_locks(&self) -> Vec<Arc<HostedSharePartition>> {
        self.active.values().filter_map(|slot| slot.hosted.clone()).collect()
    }

    /// Empties the session.
    pub(super) fn take_all(&mut self) -> Vec<(TopicPartition, Arc<HostedSharePartition>)> {
        self.activate_all();
        std::mem::take(&mut self.active)
            .into_iter()
            .filter_map(|(key, slot)| Some((key, slot.hosted?)))
            .collect()
    }

    /// Inherits the partitions of the member's previous session, without fetching them.
    pub(super) fn inherit(&mut self, previous: Vec<(TopicPartition, Arc<HostedSharePartition>)>) {
        let slot = |(key, hosted)| (key, Slot { hosted: Some(hosted), ..Slot::default() });
        self.active.extend(previous.into_iter().map(slot));
    }

    fn activate(&mut self, key: TopicPartition) {
        if let Some((id, slot)) = self.idle.remove(&key) {
            self.subscriptions.remove(&id);
            self.active.insert(key, slot);
        }
    }

    fn activate_all(&mut self) {
        self.subscriptions.clear();
        self.active.extend(std::mem::take(&mut self.idle).into_iter().map(|(key, (_, slot))| (key, slot)));
    }
}
