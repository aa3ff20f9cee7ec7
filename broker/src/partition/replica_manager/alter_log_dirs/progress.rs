//! Chooses the next step of a move between log directories, in which a copy (Kafka's future replica) catches
//! up with the original log and replaces it. Pure: it uses no log and no clock.

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MoveProgress {
    /// The copy is a prefix of the original, unless the original was truncated since.
    is_aligned: bool,
    /// The last chunk reached the original's end, so little is left to copy.
    is_nearly_caught_up: bool,
    /// The new directory assignment has been requested.
    is_requested: bool,
    backoffs: u32,
}

/// The observed state from which the next step is chosen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MoveConditions {
    /// The original was truncated since the copy was last aligned.
    pub(super) truncated: bool,
    /// The copy ends before the original.
    pub(super) behind: bool,
    /// The I/O quota is exceeded.
    pub(super) throttled: bool,
    /// The metadata assigns the partition to the target.
    pub(super) confirmed: bool,
    /// The original is being cleaned.
    pub(super) cleaning: bool,
    /// The original has a gap that may be a loss. A copy would hide it inside a segment.
    pub(super) has_unverified_gap: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MoveAction {
    /// Truncate the copy to its common prefix with the original.
    Align,
    /// Copy one chunk.
    Copy,
    /// Report the new directory to the controller.
    Assign,
    /// Replace the original with the copy.
    Swap,
    Wait(WaitReason),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitReason {
    /// The I/O quota is exceeded.
    Throttled,
    /// The metadata has not confirmed the assignment yet.
    Controller,
    /// A running cleaning must finish first.
    Cleaning,
    /// A leader must first confirm or fill the original's gap.
    UnverifiedGap,
}

/// Maximum backoff while waiting for the controller.
const MAX_BACKOFF_MS: i64 = 1_000;

impl MoveProgress {
    pub(super) fn next(&self, conditions: &MoveConditions) -> MoveAction {
        if !self.is_aligned || conditions.truncated {
            return MoveAction::Align;
        }
        if conditions.has_unverified_gap {
            return MoveAction::Wait(WaitReason::UnverifiedGap);
        }
        if conditions.behind && !self.is_nearly_caught_up {
            return if conditions.throttled {
                MoveAction::Wait(WaitReason::Throttled)
            } else {
                MoveAction::Copy
            };
        }

        match (conditions.confirmed, self.is_requested) {
            (true, _) if conditions.cleaning => MoveAction::Wait(WaitReason::Cleaning),
            (true, _) => MoveAction::Swap,
            (false, false) => MoveAction::Assign,
            (false, true) if conditions.behind && !conditions.throttled => MoveAction::Copy,
            (false, true) => MoveAction::Wait(WaitReason::Controller),
        }
    }

    /// Records whether the copy is known to be a prefix of the original.
    pub(super) fn set_aligned(&mut self, is_aligned: bool) {
        self.is_aligned = is_aligned;
        self.is_nearly_caught_up &= is_aligned;
    }

    /// Records a copied chunk. Returns whether to continue immediately.
    pub(super) fn record_chunk(&mut self, reached_end: bool) -> bool {
        self.is_nearly_caught_up = reached_end;
        !(reached_end && self.is_requested)
    }

    /// Records that the assignment was requested, and resets the backoff.
    pub(super) fn mark_requested(&mut self) {
        (self.is_requested, self.backoffs) = (true, 0);
    }

    /// Returns the backoff in ms, and whether to resend the assignment request.
    pub(super) fn next_backoff(&mut self, reason: WaitReason) -> (i64, bool) {
        if reason != WaitReason::Controller {
            return (50, false);
        }

        let backoff_ms = (10_i64 << self.backoffs.min(10)).min(MAX_BACKOFF_MS);
        self.backoffs = self.backoffs.saturating_add(1);
        (backoff_ms, backoff_ms == MAX_BACKOFF_MS)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_move_aligns_copies_assigns_and_swaps() {
        let mut progress = MoveProgress::default();
        let mut conditions = MoveConditions { behind: true, ..MoveConditions::default() };
        assert_eq!(progress.next(&conditions), MoveAction::Align);

        progress.set_aligned(true);
        let with_gap = MoveConditions { has_unverified_gap: true, ..conditions };
        assert_eq!(progress.next(&with_gap), MoveAction::Wait(WaitReason::UnverifiedGap));
        assert_eq!(progress.next(&conditions), MoveAction::Copy);
        assert!(progress.record_chunk(false));
        conditions.throttled = true;
        assert_eq!(progress.next(&conditions), MoveAction::Wait(WaitReason::Throttled));

        conditions = MoveConditions { behind: false, ..MoveConditions::default() };
        assert_eq!(progress.next(&conditions), MoveAction::Assign);
        progress.mark_requested();
        assert_eq!(progress.next(&conditions), MoveAction::Wait(WaitReason::Controller));
        conditions.behind = true;
        assert_eq!(progress.next(&conditions), MoveAction::Copy, "new records are still copied");
        assert!(!progress.record_chunk(true), "the move backs off once it has caught up");

        conditions =
            MoveConditions { confirmed: true, cleaning: true, behind: true, ..MoveConditions::default() };
        assert_eq!(progress.next(&conditions), MoveAction::Wait(WaitReason::Cleaning));
        conditions.cleaning = false;
        assert_eq!(progress.next(&conditions), MoveAction::Swap, "the swap copies the remainder");
        progress.record_chunk(false);
        assert_eq!(progress.next(&conditions), MoveAction::Copy, "the remainder exceeded one chunk");
    }

    #[test]
    fn resends_an_unconfirmed_assignment() {
        let mut progress = MoveProgress::default();
        progress.mark_requested();
        let backoffs: Vec<_> = (0..9).map(|_| progress.next_backoff(WaitReason::Controller)).collect();
        assert_eq!(backoffs.first(), Some(&(10, false)));
        assert_eq!(backoffs.last(), Some(&(MAX_BACKOFF_MS, true)));
    }

    proptest! {
        /// In every state, only an aligned copy is appended to. A swap also needs a confirmed assignment and
        /// no running cleaning.
        #[test]
        fn every_action_meets_its_preconditions(bits in any::<[bool; 9]>()) {
            let [is_aligned, is_nearly_caught_up, is_requested, truncated, behind, throttled, confirmed, cleaning, has_unverified_gap] = bits;
            let progress = MoveProgress { is_aligned, is_nearly_caught_up, is_requested, backoffs: 0 };
            let next = progress.next(&MoveConditions { truncated, behind, throttled, confirmed, cleaning, has_unverified_gap });
            prop_assert_eq!(next == MoveAction::Align, !is_aligned || truncated);
            if has_unverified_gap {
                prop_assert!(matches!(next, MoveAction::Align | MoveAction::Wait(_)));
            }
            if next == MoveAction::Swap {
                prop_assert!(confirmed && !cleaning && (is_nearly_caught_up || !behind));
            }
            if next == MoveAction::Copy {
                prop_assert!(behind && !throttled);
            }
            if next == MoveAction::Assign {
                prop_assert!(!confirmed && !is_requested && (is_nearly_caught_up || !behind));
            }
        }
    }
}
