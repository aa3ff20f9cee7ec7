//! Applies a member's acknowledgments to the records that it has acquired.

use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_wire::ErrorCode;

use super::partition::{Delivery, state_after_reject, state_after_release};
use super::{DeliverySettings, DeliveryState, OffsetRange, RecordState, SharePartition};
use crate::group::Str;

/// The acknowledgment type of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Acknowledgement {
    /// There is no record at this offset.
    Gap,
    /// The record was processed.
    Accept,
    /// The record should be redelivered.
    Release,
    /// The record cannot be processed, and should not be redelivered.
    Reject,
    /// The record is still being processed, so its lock is renewed (KIP-1222).
    Renew,
}

impl Acknowledgement {
    /// Converts from the code in Kafka's protocol.
    pub fn from_code(code: i8) -> Option<Self> {
        [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew]
            .get(usize::try_from(code).ok()?)
            .copied()
    }
}

impl SharePartition {
    /// Applies the acknowledgments atomically. They must be sorted and must not overlap. Offsets below the
    /// start offset are ignored.
    ///
    /// # Errors
    /// A record is not acquired by this member, or was never acquired.
    pub fn acknowledge(
        &mut self,
        member: &Str,
        acknowledgements: &[OffsetRange<Acknowledgement>],
        settings: &DeliverySettings,
        now: i64,
    ) -> Result<(), ErrorCode> {
        let mut validated = Vec::new();
        for span in acknowledgements.iter().filter(|span| span.last >= self.start) {
            if span.last >= self.end() && self.end() > self.start {
                return Err(ErrorCode::InvalidRequest);
            }

            for piece in self.records.subranges(span.first.max(self.start), span.last) {
                let is_acquired_by_member = |delivery: &&Delivery| {
                    delivery.lock.as_ref().is_some_and(|(holder, _)| {
                        holder == member || !is_enforced(Invariant::AcknowledgeAcquiredOnly)
                    })
                };
                let record = piece
                    .value
                    .filter(is_acquired_by_member)
                    .filter(|_| settings.allows_renewal || span.value != Acknowledgement::Renew);
                validated.push(
                    piece.with_value((
                        record.ok_or(ErrorCode::InvalidRecordState)?.delivery_state,
                        span.value,
                    )),
                );
            }
        }

        for span in validated {
            let (delivery_state @ DeliveryState { delivery_count, .. }, acknowledgement) = span.value;
            let next = match acknowledgement {
                Acknowledgement::Gap => DeliveryState { delivery_count, state: RecordState::Archived },
                Acknowledgement::Accept => DeliveryState { delivery_count, state: RecordState::Acknowledged },
                Acknowledgement::Release => state_after_release(delivery_count, settings),
                Acknowledgement::Reject => state_after_reject(delivery_count, settings),
                Acknowledgement::Renew => {
                    let lock = Some((member.clone(), now + i64::from(settings.lock_ms)));
                    self.records.set(&span.with_value(Delivery { delivery_state, lock }));
                    continue;
                }
            };
            self.transition(span.with_value(next));
        }

        self.advance_start();
        Ok(())
    }
}
