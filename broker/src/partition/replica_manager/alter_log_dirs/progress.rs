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
    pub(super) fn next(&self, facts: &Facts) -> Next {
        if !self.fits || facts.cut {
            return Next::Fit;
        }
        if facts.behind && !self.is_close {
            return if facts.throttled { Next::Rest(Why::Throttled) } else { Next::Copy };
        }

        match (facts.noted, self.asked) {
            (true, _) if facts.cleaned => Next::Rest(Why::Cleaning),
            (true, _) => Next::Swap,
            (false, false) => Next::Ask,
            (false, true) if facts.behind && !facts.throttled => Next::Copy,
            (false, true) => Next::Rest(Why::Controller),
        }
    }

    /// Records whether the copy is known to be a prefix of the original.
    pub(super) fn fitted(&mut self, fits: bool) {
        self.fits = fits;
        self.is_close &= fits;
    }

    /// Records a copied chunk. Returns whether to continue immediately.
    pub(super) fn copied(&mut self, reached: bool) -> bool {
        self.is_close = reached;
        !(reached && self.asked)
    }

    /// Records that the assignment was requested, and resets the backoff.
    pub(super) fn ask(&mut self) {
        (self.asked, self.rests) = (true, 0);
    }

    /// Returns the backoff in ms, and whether to resend the assignment request.
    pub(super) fn rest(&mut self, why: Why) -> (i64, bool) {
        if why != Why::Controller {
            return (50, false);
        }

        let rest = (10_i64 << self.rests.min(10)).min(LONGEST_MS);
        self.rests = self.rests.saturating_add(1);
        (rest, rest == LONGEST_MS)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_move_fits_copies_asks_and_swaps() {
        let mut progress = MoveProgress::default();
        let mut facts = Facts { behind: true, ..Facts::default() };
        assert_eq!(progress.next(&facts), Next::Fit);

        progress.fitted(true);
        assert_eq!(progress.next(&facts), Next::Copy);
        assert!(progress.copied(false));
        facts.throttled = true;
        assert_eq!(progress.next(&facts), Next::Rest(Why::Throttled));

        facts = Facts { behind: false, ..Facts::default() };
        assert_eq!(progress.next(&facts), Next::Ask);
        progress.ask();
        assert_eq!(progress.next(&facts), Next::Rest(Why::Controller));
        facts.behind = true;
        assert_eq!(progress.next(&facts), Next::Copy, "what comes meanwhile");
        assert!(!progress.copied(true), "and then it rests");

        facts = Facts { noted: true, cleaned: true, behind: true, ..Facts::default() };
        assert_eq!(progress.next(&facts), Next::Rest(Why::Cleaning));
        facts.cleaned = false;
        assert_eq!(progress.next(&facts), Next::Swap, "the last of it goes with the swap");
        progress.copied(false);
        assert_eq!(progress.next(&facts), Next::Copy, "it was too much");
    }

    #[test]
    fn the_controller_is_asked_again_when_it_is_silent() {
        let mut progress = MoveProgress::default();
        progress.ask();
        let rests: Vec<_> = (0..9).map(|_| progress.rest(Why::Controller)).collect();
        assert_eq!(rests.first(), Some(&(10, false)));
        assert_eq!(rests.last(), Some(&(LONGEST_MS, true)));
    }

    proptest! {
        /// In every state, only an aligned copy is appended to. A swap also needs a confirmed assignment and
        /// no running cleaning.
        #[test]
        fn nothing_is_swapped_that_may_not_be(bits in any::<[bool; 8]>()) {
            let [fits, is_close, asked, cut, behind, throttled, noted, cleaned] = bits;
            let progress = MoveProgress { fits, is_close, asked, rests: 0 };
            let next = progress.next(&Facts { cut, behind, throttled, noted, cleaned });
            prop_assert_eq!(next == Next::Fit, !fits || cut);
            if next == Next::Swap {
                prop_assert!(noted && !cleaned && (is_close || !behind));
            }
            if next == Next::Copy {
                prop_assert!(behind && !throttled);
            }
            if next == Next::Ask {
                prop_assert!(!noted && !asked && (is_close || !behind));
            }
        }
    }
}
