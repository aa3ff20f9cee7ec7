//! Validates the member and epoch of offset commits and fetches.

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_wire::ErrorCode;

use super::{Group, MemberInfo, ModernGroupType};
use crate::group::Str;

impl<K: ModernGroupType> Group<K> {
    /// Validates an offset commit. A stale epoch is accepted for partitions that the member has owned
    /// continuously since that epoch (KIP-1251). `None` in `partitions` is a partition that no member can
    /// own. A non-member may commit while the group is empty.
    ///
    /// # Errors
    /// The error code for all partitions of the request.
    pub fn check_commit(
        &self,
        member_id: &Str,
        epoch: i32,
        mut partitions: impl Iterator<Item = Option<K::Unit>>,
    ) -> Result<(), ErrorCode> {
        if epoch < 0 && self.members.is_empty() {
            return Ok(());
        }

        let member = self.members.get(member_id).ok_or(ErrorCode::UnknownMemberId)?;
        let current = self.current_assignment(member_id);
        let is_owned = |unit: Option<K::Unit>| {
            let since = unit.and_then(|unit| current.assigned.get(&unit).or(current.revoking.get(&unit)));
            since.is_some_and(|since| *since <= epoch) || !is_enforced(Invariant::CommitOwnedPartitionsOnly)
        };

        let is_allowed = epoch == current.epoch || (epoch < current.epoch && partitions.all(is_owned));
        if is_allowed { Ok(()) } else { Err(stale_epoch_error(K::member_info(member))) }
    }

    /// Validates an offset fetch. Requests without a member ID are not checked.
    ///
    /// # Errors
    /// The member is unknown, or its epoch does not match.
    pub fn check_fetch(&self, member_id: Option<&Str>, epoch: i32) -> Result<(), ErrorCode> {
        if member_id.is_none() && epoch < 0 {
            return Ok(());
        }

        let (id, member) =
            member_id.and_then(|id| self.members.get_key_value(id)).ok_or(ErrorCode::UnknownMemberId)?;
        if self.current_assignment(id).epoch == epoch {
            Ok(())
        } else {
            Err(stale_epoch_error(K::member_info(member)))
        }
    }
}

fn stale_epoch_error(member: MemberInfo<'_>) -> ErrorCode {
    if member.is_classic() { ErrorCode::IllegalGeneration } else { ErrorCode::StaleMemberEpoch }
}
