//! Limits how much a stall counts toward a node's timeouts. A node stalls while it waits for the disk or is
//! not scheduled.
//!
//! A stalled node receives no messages. If the whole stall counted, leaders and followers would time each
//! other out, and an election would expire before its votes were counted. If none of it counted, a heavily
//! overloaded host would need ten election timeouts to start an election.

/// A stall shorter than this, in ms, counts in full, because it delays no message for long.
const SHORT_STALL_MS: i64 = 100;
/// A longer stall counts as at most this many ms.
const MAX_COUNTED_MS: i64 = 250;

/// The part of a stall that does not count, in ms. The caller subtracts the sum of these from the
/// monotonic time that it passes to the node.
pub fn ignored_stall_ms(ms: i64) -> i64 {
    if ms < SHORT_STALL_MS { 0 } else { ms.saturating_sub(MAX_COUNTED_MS).max(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_for_at_most_250_ms() {
        assert_eq!([0, 99, 250, 251, 4_000].map(ignored_stall_ms), [0, 0, 0, 1, 3_750]);
        assert_eq!(ignored_stall_ms(i64::MAX), i64::MAX - MAX_COUNTED_MS);
    }
}
