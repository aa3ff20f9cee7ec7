//! Transactions that have ended. Each holds back the last stable offset until its marker is replicated.

use crate::types::Offset;
use std::collections::VecDeque;
use std::sync::Arc;

/// The transactions that hold back the last stable offset, at one moment.
#[derive(Debug)]
pub(crate) struct UnstableOffsets {
    pub(super) first_open: Option<Offset>,
    pub(super) unreplicated: UnreplicatedTxns,
}

impl UnstableOffsets {
    /// First offset of an open transaction, or of one whose marker is not below the high watermark.
    pub(crate) fn first(&self, high_watermark: Offset) -> Option<Offset> {
        self.first_open.into_iter().chain(self.unreplicated.first_offset(high_watermark)).min()
    }
}

/// The first offset and marker offset of each completed transaction, both in increasing order. A transaction
/// is dropped when another one encloses it, because the enclosing one holds the last stable offset lower, and
/// for longer.
#[derive(Clone, Debug, Default)]
pub(super) struct UnreplicatedTxns(Arc<VecDeque<(Offset, Offset)>>);

impl UnreplicatedTxns {
    /// Adds a transaction whose marker is the newest.
    pub(super) fn push(&mut self, first: Offset, marker: Offset) {
        let txns = Arc::make_mut(&mut self.0);
        txns.truncate(txns.partition_point(|(earlier, _)| *earlier < first));
        txns.push_back((first, marker));
    }

    /// The lowest first offset among the transactions whose marker is at or above the high watermark.
    pub(super) fn first_offset(&self, high_watermark: Offset) -> Option<Offset> {
        self.0.get(self.replicated_count(high_watermark)).map(|(first, _)| *first)
    }

    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &(Offset, Offset)> {
        self.0.iter()
    }

    pub(super) fn last_marker(&self) -> Option<Offset> {
        self.0.back().map(|(_, marker)| *marker)
    }

    /// Drops the transactions whose marker is below the high watermark.
    pub(super) fn prune_replicated(&mut self, high_watermark: Offset) {
        let replicated = self.replicated_count(high_watermark);
        if replicated > 0 {
            // Views share the old list. A recovery may have put millions of entries into it.
            self.0 = Arc::new(self.0.iter().skip(replicated).copied().collect());
        }
    }

    fn replicated_count(&self, high_watermark: Offset) -> usize {
        self.0.partition_point(|(_, marker)| *marker < high_watermark)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_offset_is_the_minimum_over_unreplicated_transactions() {
        let all = [(5, 8), (7, 10), (2, 12), (11, 14), (13, 20), (15, 21), (12, 22)];
        let mut txns = UnreplicatedTxns::default();
        for (first, marker) in all {
            txns.push(Offset(first), Offset(marker));
        }

        for at in 0..25 {
            let expected = all.iter().filter(|(_, marker)| *marker >= at).map(|(first, _)| *first).min();
            assert_eq!(txns.first_offset(Offset(at)), expected.map(Offset), "{at}");
            txns.prune_replicated(Offset(at));
            assert_eq!(txns.first_offset(Offset::ZERO), expected.map(Offset), "{at}");
        }
    }
}
