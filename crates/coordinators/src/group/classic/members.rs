//! The members of a classic group, with indexes and counters.
//!
//! Invariants:
//! - The leader, if any, is a member.
//! - Every instance ID maps to a member with that instance ID.
//! - The counters `awaiting_join` and `protocol_counts` match the members.

use std::collections::BTreeMap;

use super::{Member, Protocol, RequestToken};
use crate::group::Str;

/// The members by ID, the leader, the IDs of static members, and how many members support each protocol.
#[derive(Debug, Clone, Default)]
pub struct ClassicMembers {
    members: BTreeMap<Str, Member>,
    leader: Option<Str>,
    static_ids: BTreeMap<Str, Str>,
    protocol_counts: BTreeMap<Str, usize>,
    awaiting_join: usize,
}

impl ClassicMembers {
    /// The number of members.
    pub fn len(&self) -> usize {
        self.members.len()
    }

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Whether `id` is a member.
    pub fn contains(&self, id: &Str) -> bool {
        self.members.contains_key(id)
    }

    /// Looks up a member by ID.
    pub fn get(&self, id: &Str) -> Option<&Member> {
        self.members.get(id)
    }

    /// All members, by ID.
    pub fn iter(&self) -> impl Iterator<Item = &Member> {
        self.members.values()
    }

    /// The IDs of all members.
    pub fn ids(&self) -> Vec<Str> {
        self.members.keys().cloned().collect()
    }

    /// The leader's ID.
    pub fn leader(&self) -> Option<&Str> {
        self.leader.as_ref()
    }

    /// Whether `id` is the group leader.
    pub fn is_leader(&self, id: &Str) -> bool {
        self.leader.as_ref() == Some(id)
    }

    /// The ID of the static member with this instance ID.
    pub fn static_member(&self, instance_id: &Str) -> Option<&Str> {
        self.static_ids.get(instance_id)
    }

    /// The number of members with a pending JoinGroup.
    pub fn awaiting_join(&self) -> usize {
        self.awaiting_join
    }

    /// The longest rebalance timeout of the members, in milliseconds.
    pub fn rebalance_timeout_ms(&self) -> i32 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0)
    }

    /// Adds a member. The first one becomes the leader.
    pub fn add(&mut self, member: Member) {
        debug_assert!(!self.contains(&member.id), "a member is added once");

        if let Some(instance_id) = &member.instance_id {
            self.static_ids.insert(instance_id.clone(), member.id.clone());
        }
        self.add_to_counts(&member);
        self.leader.get_or_insert_with(|| member.id.clone());
        self.members.insert(member.id.clone(), member);
    }

    /// Restores the leader from a loaded record.
    pub fn restore_leader(&mut self, id: Option<Str>) {
        if let Some(id) = id.filter(|id| self.contains(id)) {
            self.leader = Some(id);
        }
    }

    /// Removes a member. If it was the leader, another member becomes the leader.
    pub fn remove(&mut self, id: &Str) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.remove_from_counts(&member);

        if let Some(instance_id) = &member.instance_id
            && self.static_ids.get(instance_id) == Some(id)
        {
            self.static_ids.remove(instance_id);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Changes a static member's ID. Returns the tokens of the old ID's pending JoinGroup and SyncGroup
    /// requests.
    pub fn replace_static(
        &mut self,
        old_id: &Str,
        new_id: &Str,
    ) -> (Option<RequestToken>, Option<RequestToken>) {
        let Some(mut member) = self.members.remove(old_id) else {
            return (None, None);
        };

        self.remove_from_counts(&member);
        let pending_requests = (member.awaiting_join.take(), member.awaiting_sync.take());
        member.id = new_id.clone();
        member.is_new = false;

        if let Some(instance_id) = &member.instance_id {
            self.static_ids.insert(instance_id.clone(), new_id.clone());
        }
        if self.is_leader(old_id) {
            self.leader = Some(new_id.clone());
        }

        self.add_to_counts(&member);
        self.members.insert(new_id.clone(), member);
        pending_requests
    }

    /// Modifies a member and updates the counters.
    pub fn update<R>(&mut self, id: &Str, change: impl FnOnce(&mut Member) -> R) -> Option<R> {
        let mut member = self.members.remove(id)?;
        self.remove_from_counts(&member);
        let result = change(&mut member);
        self.add_to_counts(&member);
        self.members.insert(id.clone(), member);
        Some(result)
    }

    /// Removes and returns the token of the member's pending JoinGroup.
    pub fn take_join(&mut self, id: &Str) -> Option<RequestToken> {
        let token = self.members.get_mut(id)?.awaiting_join.take()?;
        self.awaiting_join -= 1;
        Some(token)
    }

    /// Removes and returns the token of the member's pending SyncGroup.
    pub fn take_sync(&mut self, id: &Str) -> Option<RequestToken> {
        self.members.get_mut(id)?.awaiting_sync.take()
    }

    /// Ensures that the leader is a member that has joined, electing a new leader if needed. Returns `false`
    /// if no member has joined.
    pub fn elect_joined_leader(&mut self) -> bool {
        let joined = |id: &Str| self.members.get(id).is_some_and(Member::is_awaiting_join);
        if self.leader.as_ref().is_some_and(joined) {
            return true;
        }

        let elected =
            self.members.values().find(|member| member.is_awaiting_join()).map(|member| member.id.clone());
        let has_candidate = elected.is_some();
        if has_candidate {
            self.leader = elected;
        }
        has_candidate
    }

    /// Whether at least one of `names` is supported by every member.
    pub fn supports_any<'a>(&self, mut names: impl Iterator<Item = &'a Str>) -> bool {
        names.any(|name| self.supported_by_all(name))
    }

    /// The protocol with the most votes. Each member votes for the first protocol in its list that all
    /// members support. Ties are broken by name, so that the result is deterministic.
    pub fn select_protocol(&self) -> Option<Str> {
        let mut votes: BTreeMap<&Str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let vote = member.protocols.iter().find(|protocol| self.supported_by_all(&protocol.name));
            if let Some(protocol) = vote {
                *votes.entry(&protocol.name).or_default() += 1;
            }
        }

        let max_votes = votes.values().max().copied()?;
        votes.into_iter().find(|(_, count)| *count == max_votes).map(|(name, _)| name.clone())
    }

    fn supported_by_all(&self, name: &Str) -> bool {
        self.protocol_counts.get(name).copied().unwrap_or(0) == self.members.len()
    }

    fn add_to_counts(&mut self, member: &Member) {
        self.awaiting_join += usize::from(member.is_awaiting_join());
        for Protocol { name, .. } in &member.protocols {
            *self.protocol_counts.entry(name.clone()).or_default() += 1;
        }
    }

    fn remove_from_counts(&mut self, member: &Member) {
        self.awaiting_join -= usize::from(member.is_awaiting_join());
        for Protocol { name, .. } in &member.protocols {
            if let Some(count) = self.protocol_counts.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    self.protocol_counts.remove(name);
                }
            }
        }
    }
}
