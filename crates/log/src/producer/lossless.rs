//! Encodes the producer state for a resume point, a recovery checkpoint within the active segment.
//!
//! Kafka's snapshot format would lose two things that a full recovery rebuilds: each producer's earlier
//! batches, and the completed transactions that still hold back the last stable offset.

use super::{BatchMeta, ProducerEntry, ProducerStates};
use crate::types::Offset;
use bytes::{Buf, BufMut, TryGetError};

impl ProducerStates {
    pub(crate) fn encode_lossless(&self, out: &mut Vec<u8>) {
        out.put_u64(self.len() as u64);
        for entry in self.entries() {
            encode_entry(&entry, out);
            out.put_u8(self.has_partial_history(entry.producer_id).into());
        }

        out.put_u64(self.unreplicated.iter().len() as u64);
        for (first, marker) in self.unreplicated.iter() {
            out.put_i64(first.0);
            out.put_i64(marker.0);
        }
    }

    /// Decodes the state at offset `end`, advancing `raw`. Returns `None` if `raw` is too short.
    pub(crate) fn decode_lossless(raw: &mut &[u8], end: Offset) -> Option<Self> {
        let mut states = Self::empty(end);
        for _ in 0..raw.try_get_u64().ok()? {
            let entry = decode_entry(raw).ok()?;
            if raw.try_get_u8().ok()? != 0 {
                states.from_snapshot.insert(entry.producer_id);
            }
            if let Some(first) = entry.current_txn_first_offset {
                states.ongoing.insert(Offset(first), entry.producer_id);
            }
            states.producers.insert(entry.producer_id, entry);
        }

        for _ in 0..raw.try_get_u64().ok()? {
            states.unreplicated.push(Offset(raw.try_get_i64().ok()?), Offset(raw.try_get_i64().ok()?));
        }
        Some(states)
    }
}

fn encode_entry(entry: &ProducerEntry, out: &mut Vec<u8>) {
    out.put_i64(entry.producer_id);
    out.put_i16(entry.epoch);
    out.put_i32(entry.coordinator_epoch);
    out.put_i64(entry.last_timestamp);
    out.put_i64(entry.current_txn_first_offset.unwrap_or(-1));

    out.put_u64(entry.batches().len() as u64);
    for batch in entry.batches() {
        out.put_i32(batch.last_sequence);
        out.put_i64(batch.last_offset);
        out.put_i32(batch.offset_delta);
        out.put_i64(batch.timestamp);
    }
}

fn decode_entry(raw: &mut &[u8]) -> Result<ProducerEntry, TryGetError> {
    let mut entry = ProducerEntry::new(raw.try_get_i64()?, raw.try_get_i16()?);
    entry.coordinator_epoch = raw.try_get_i32()?;
    entry.last_timestamp = raw.try_get_i64()?;
    entry.current_txn_first_offset = Some(raw.try_get_i64()?).filter(|first| *first >= 0);

    for _ in 0..raw.try_get_u64()? {
        entry.push(BatchMeta {
            last_sequence: raw.try_get_i32()?,
            last_offset: raw.try_get_i64()?,
            offset_delta: raw.try_get_i32()?,
            timestamp: raw.try_get_i64()?,
        });
    }
    Ok(entry)
}
