//! Chooses the next step of a move. Pure: it uses no log and no clock.

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct MoveProgress {
    /// The copy is a prefix of the original, unless the original was truncated since.
    fits: bool,
    /// The last chunk reached the original's end, so little is left to copy.
    is_close: bool,
    /// The new directory assignment has been requested.
    asked: bool,
    rests: u32,
}

/// The observed state from which the next step is chosen.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Facts {
    /// The original was truncated since the copy was last aligned.
    pub(super) cut: bool,
    /// The copy ends before the original.
    pub(super) behind: bool,
    /// The I/O quota is exceeded.
    pub(super) throttled: bool,
    /// The metadata assigns the partition to the target.
    pub(super) noted: bool,
    /// The original is being cleaned.
    pub(super) cleaned: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    /// Truncate the copy to its common prefix with the original.
    Fit,
    /// Copy one chunk.
    Copy,
    /// Report the new directory to the controller.
    Ask,
    /// Replace the original with the copy.
    Swap,
    Rest(Why),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Why {
    /// The I/O quota is exceeded.
    Throttled,
    /// The metadata has not confirmed the assignment yet.
    Controller,
    /// A running cleaning must finish first.
    Cleaning,
}

/// Maximum backoff while waiting for the controller.
const LONGEST_MS: i64 = 1_000;

impl MoveProgress {
    pub(super) fn next(&self, conditions: &Facts) -> Next {
        if !self.fits || conditions.cut {
            return Next::Fit;
        }
        if conditions.behind && !self.is_close {
            return if conditions.throttled { Next::Rest(Why::Throttled) } else { Next::Copy };
        }

        match (conditions.noted, self.asked) {
            (true, _) if conditions.cleaned => Next::Rest(Why::Cleaning),
            (true, _) => Next::Swap,
            (false, false) => Next::Ask,
            (false, true) if conditions.behind && !conditions.throttled => Next::Copy,
            (false, true) => Next::Rest(Why::Controller),
        }
    }

    /// Records whether the copy is known to be a prefix of the original.
    pub(super) fn fitted(&mut self, is_aligned: bool) {
        self.fits = is_aligned;
        self.is_close &= is_aligned;
    }

    /// Records a copied chunk. Returns whether to continue immediately.
    pub(super) fn copied(&mut self, reached_end: bool) -> bool {
        self.is_close = reached_end;
        !(reached_end && self.asked)
    }

    /// Records that the assignment was requested, and resets the backoff.
    pub(super) fn ask(&mut self) {
        (self.asked, self.rests) = (true, 0);
    }

    /// Returns the backoff in ms, and whether to resend the assignment request.
    pub(super) fn rest(&mut self, reason: Why) -> (i64, bool) {
        if reason != Why::Controller {
            return (50, false);
        }

        let backoff_ms = (10_i64 << self.rests.min(10)).min(LONGEST_MS);
        self.rests = self.rests.saturating_add(1);
        (backoff_ms, backoff_ms == LONGEST_MS)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_move_aligns_copies_assigns_and_swaps() {
        let mut progress = MoveProgress::default();
        let mut conditions = Facts { behind: true, ..Facts::default() };
        assert_eq!(progress.next(&conditions), Next::Fit);

        progress.fitted(true);
        assert_eq!(progress.next(&conditions), Next::Copy);
        assert!(progress.copied(false));
        conditions.throttled = true;
        assert_eq!(progress.next(&conditions), Next::Rest(Why::Throttled));

        conditions = Facts { behind: false, ..Facts::default() };
        assert_eq!(progress.next(&conditions), Next::Ask);
        progress.ask();
        assert_eq!(progress.next(&conditions), Next::Rest(Why::Controller));
        conditions.behind = true;
        assert_eq!(progress.next(&conditions), Next::Copy, "new records are still copied");
        assert!(!progress.copied(true), "the move backs off once it has caught up");

        conditions = Facts { noted: true, cleaned: true, behind: true, ..Facts::default() };
        assert_eq!(progress.next(&conditions), Next::Rest(Why::Cleaning));
        conditions.cleaned = false;
        assert_eq!(progress.next(&conditions), Next::Swap, "the swap copies the remainder");
        progress.copied(false);
        assert_eq!(progress.next(&conditions), Next::Copy, "the remainder exceeded one chunk");
    }

    #[test]
    fn resends_an_unconfirmed_assignment() {
        let mut progress = MoveProgress::default();
        progress.ask();
        let backoffs: Vec<_> = (0..9).map(|_| progress.rest(Why::Controller)).collect();
        assert_eq!(backoffs.first(), Some(&(10, false)));
        assert_eq!(backoffs.last(), Some(&(LONGEST_MS, true)));
    }

    proptest! {
        /// In every state, only an aligned copy is appended to. A swap also needs a confirmed assignment and
        /// no running cleaning.
        #[test]
        fn every_action_meets_its_preconditions(bits in any::<[bool; 8]>()) {
            let [is_aligned, is_close, is_requested, truncated, behind, throttled, confirmed, cleaning] = bits;
            let progress = MoveProgress { fits: is_aligned, is_close, asked: is_requested, rests: 0 };
            let next = progress.next(&Facts { cut: truncated, behind, throttled, noted: confirmed, cleaned: cleaning });
            prop_assert_eq!(next == Next::Fit, !is_aligned || truncated);
            if next == Next::Swap {
                prop_assert!(confirmed && !cleaning && (is_close || !behind));
            }
            if next == Next::Copy {
                prop_assert!(behind && !throttled);
            }
            if next == Next::Ask {
                prop_assert!(!confirmed && !is_requested && (is_close || !behind));
            }
        }
    }
}
